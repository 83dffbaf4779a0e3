//! The commands that run or install a node. They need Linux; without the feature `node`, `client_only.rs` takes this
//! module's place.

mod control;
mod git_hook;
mod manual;
mod servers;
mod session;
mod source_sync;

pub(super) use servers::add as add_server;

use super::block_on;
use crate::args::{ContainerArgs, Global, NodeArgs, NodeCommand, SidecarArgs};
use crate::failure::{Failure, Outcome};
use crate::{dev, out};
use atoll_allocator as _;
use atoll_os::text::chain;
use std::process::ExitCode;

pub(super) fn run(command: NodeCommand, global: &Global) -> Outcome<ExitCode> {
    let done = |()| ExitCode::SUCCESS;
    match command {
        NodeCommand::Node(args) => node(args),
        NodeCommand::Setup(args) => block_on(servers::setup(*args, global)).map(done),
        NodeCommand::Join(args) => block_on(servers::join(args, global)).map(done),
        NodeCommand::Upgrade(args) => block_on(servers::upgrade(args, global)).map(done),
        NodeCommand::Uninstall(args) => servers::uninstall(&args, global).map(done),
        NodeCommand::RefreshUnit => servers::refresh_unit().map(done),
        NodeCommand::Control(command) => control::run(command, global).map(done),
        NodeCommand::Anycast(args) => {
            atoll_node::anycast::announce(&args.config).map(done).map_err(Failure::failed)
        }
        NodeCommand::Sidecar(args) => sidecar(args),
        NodeCommand::Container(args) => container(args),
        NodeCommand::Builder => atoll_host::run_builder()
            .map(|has_result| if has_result { ExitCode::SUCCESS } else { ExitCode::FAILURE })
            .map_err(|error| Failure::failed(format!("cannot build: {error}"))),
        NodeCommand::Sandbox { described, command } => {
            atoll_host::enter_sandbox(&described, &command).map(ExitCode::from).map_err(Failure::failed)
        }
        NodeCommand::VmAgent { config } => atoll_host::run_vm_agent(&config)
            .map(ExitCode::from)
            .map_err(|error| Failure::failed(error.to_string())),
        NodeCommand::DemoShop { args } => dev::demo::serve(args).map(done),
        NodeCommand::ProbeInstance { listen } => block_on(dev::probe::serve(listen)).map(done),
        NodeCommand::Dev(args) => block_on(dev::run(args)).map(done),
        NodeCommand::ManualPages { folder } => manual::write(&folder).map(done),
        NodeCommand::Received => block_on(git_hook::run(global)).map(done),
        NodeCommand::SyncSource => block_on(source_sync::run(global)).map(done),
        NodeCommand::Session { command } => session::run(&command),
    }
}

fn check_node(args: &NodeArgs) -> Outcome {
    let config =
        atoll_node::config::NodeConfig::load(&args.config).map_err(|error| Failure::usage(chain(&error)))?;
    let path = args.config.display();
    let problems = if args.file_only { Vec::new() } else { atoll_node::check::problems(&config) };
    if !problems.is_empty() {
        return Err(Failure::usage(format!("the node of {path} would not start completely"))
            .details(problems)
            .fix("change the keys named above; for a file of another machine, add --file-only"));
    }
    out::note(&format!("{path} is valid"));
    Ok(())
}

fn node(args: NodeArgs) -> Outcome<ExitCode> {
    if args.check {
        return block_on(async { check_node(&args) }).map(|()| ExitCode::SUCCESS);
    }
    let run = match args.hot_restart {
        true => atoll_node::main_process::run(&args.config),
        false => atoll_node::run(atoll_node::NodeArgs {
            config: args.config,
            supervised: args.supervised,
            ends_with_parent: args.ends_with_parent,
        }),
    };
    match run {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error) => Err(Failure::failed(format!("{error:#}"))),
    }
}

fn sidecar(args: SidecarArgs) -> Outcome<ExitCode> {
    atoll_process::logging::init(atoll_process::logging::Format::Auto);
    let instance = args.instance.parse().map_err(|_| Failure::usage("`--instance` is not an instance id"))?;
    let config =
        atoll_sidecar::Config { listen: args.listen, ..atoll_sidecar::Config::new(args.socket, instance) };
    atoll_sidecar::run_process(config)
        .map(|()| ExitCode::SUCCESS)
        .map_err(|error| Failure::failed(chain(&error)))
}

fn container(args: ContainerArgs) -> Outcome<ExitCode> {
    let config = atoll_host::CarrierConfig {
        engine: args.engine,
        container: args.name,
        memory_bytes: args.memory_bytes,
        disk_bytes: args.disk_bytes,
        stop_signal: args.stop_signal,
        oom_file: args.oom_file,
    };
    let ended = atoll_host::carry_container(&config);
    ended.map(ExitCode::from).map_err(|error| crate::failure::io("cannot stand for a container", &error))
}
