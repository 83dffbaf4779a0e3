//! The commands.

mod access;
mod add;
mod addresses;
mod alerts;
mod app_selection;
mod backups;
mod build;
mod bundles;
mod ca;
mod cache;
mod capacity;
mod ci;
mod completions;
mod connect;
mod context;
mod convert;
mod dashboard;
mod db;
mod delete;
mod deploy;
mod dns;
mod doctor;
mod domains;
mod download;
mod drain;
mod endpoints;
mod env;
mod events;
mod exec;
mod explain;
mod external;
mod forward;
mod gossip;
mod graph;
mod help;
mod history;
mod host_files;
mod ids;
mod import;
mod init;
mod jobs;
mod json_output;
mod launch;
mod lists;
mod login;
mod logs;
mod mcp;
mod members;
mod moments;
#[cfg_attr(not(feature = "node"), path = "commands/client_only.rs")]
mod node;
mod nodes;
mod open;
mod past;
mod plan;
mod platform;
mod policy;
mod protection;
mod quotas;
mod regions;
mod release;
mod remote;
mod remote_command;
mod remote_database;
mod restart;
mod retained_data;
mod rollback;
mod rollout;
mod routes;
mod scaffold;
mod scale;
mod secrets;
mod service_selection;
mod source;
mod status;
mod support;
pub(crate) mod suspension;
mod tokens;
mod top;
mod undeployed;
mod upload;
mod usage;
mod volumes;
mod warnings;

pub(crate) use completions::complete;

use crate::api::Api;
use crate::args::{Cli, Command, Global};
use crate::contexts::{ContextSelection, Contexts, ContextsFile, SelectedContext};
use crate::failure::{Exit, Failure, Outcome};
use crate::out;
use atoll_os::text;
use std::future::Future;
use std::path::Path;
use std::process::ExitCode;

/// Maximum size of a CA file.
const PEM_BYTES_MAX: u64 = 256 * 1024;

/// Runs the command, prints its failure, and returns the exit code.
pub(crate) fn run(cli: Outcome<Cli>) -> ExitCode {
    let done = cli.and_then(execute).and_then(|code| match out::stdout_failure() {
        // A script must not mistake incomplete output for the whole.
        Some(error) => Err(Failure::failed(format!("cannot write to stdout: {error}"))),
        None => Ok(code),
    });
    match done {
        Ok(code) => code,
        Err(failure) => {
            failure.print();
            ExitCode::from(failure.exit as u8)
        }
    }
}

/// Applies the global options around the command.
fn execute(Cli { mut global, mut command }: Cli) -> Outcome<ExitCode> {
    out::choose_color(global.color);
    global.output = out::choose_format(json_output::format(&command, &global)?);
    let is_json = global.output == out::Format::Json;
    app_selection::apply(&mut command, &global, out::is_terminal() && !is_json, support::app_of_this_folder)?;
    install_crypto();
    let needs_document = is_json && json_output::may_be_silent(&command);
    let code = dispatch(command, &global)?;
    if needs_document && !out::has_printed() {
        out::data("{}");
    }
    Ok(code)
}

fn dispatch(command: Command, global: &Global) -> Outcome<ExitCode> {
    let done = |()| ExitCode::SUCCESS;
    match command {
        Command::OnNode(command) => node::run(command, global),
        Command::Help { topic, below } => {
            help::run(topic.as_deref(), below.as_deref(), global.output).map(done)
        }
        Command::Context(command) => block_on(context::run(command, global)).map(done),
        Command::Deploy(args) => block_on(deploy::run(args, global)).map(done),
        Command::Plan(args) => block_on(deploy::plan(args, global)).map(done),
        Command::Delete(args) => block_on(delete::run(args, global)).map(done),
        Command::Launch(args) => block_on(launch::run(args, global)).map(done),
        Command::Init(args) => block_on(init::run(args, global)).map(done),
        Command::Convert(args) => convert::run(&args, global).map(done),
        Command::Import(args) => block_on(import::run(args, global)).map(done),
        Command::Open(args) => block_on(open::run(args, global)).map(done),
        Command::Dashboard(args) => block_on(dashboard::run(args, global)).map(done),
        Command::Rollback(args) => block_on(rollback::run(args, global)).map(done),
        Command::Status(args) => block_on(status::run(args, global)).map(done),
        Command::Apps(args) => block_on(lists::run(lists::apps(args.all_orgs), None, global)).map(done),
        Command::Services(args) => block_on(lists::run(&lists::SERVICES, args.app, global)).map(done),
        Command::Instances(args) => block_on(lists::run(&lists::INSTANCES, args.app, global)).map(done),
        Command::Revisions(args) => block_on(lists::run(&lists::REVISIONS, args.app, global)).map(done),
        Command::Release(command) => block_on(release::run(command, global)).map(done),
        Command::Restart(args) => block_on(restart::run(args, global)).map(done),
        Command::Scale(args) => block_on(scale::run(args, global)).map(done),
        Command::Domains(args) => block_on(domains::run(args, global)).map(done),
        Command::Dns(args) => block_on(dns::run(args, global)).map(done),
        Command::Routes(args) => block_on(routes::run(args, global)).map(done),
        Command::Graph(args) => block_on(graph::run(args, global)).map(done),
        Command::Policy(command) => block_on(policy::run(command, global)).map(done),
        Command::Endpoints(args) => block_on(endpoints::run(args, global)).map(done),
        Command::Explain(args) => block_on(explain::run(args, global)).map(done),
        Command::Certs(args) => block_on(domains::certificates(args.app, global)).map(done),
        Command::Nodes(args) => block_on(nodes::run(args, global)).map(done),
        Command::Regions(_) => block_on(regions::run(global)).map(done),
        Command::Sites(_) => block_on(lists::run(&lists::SITES, None, global)).map(done),
        Command::Rebalance(args) => block_on(capacity::rebalance(args, global)).map(done),
        Command::Drain(args) => block_on(drain::run(args, global)).map(done),
        Command::Cache(args) => block_on(cache::run(args, global)).map(done),
        Command::Addresses(args) => block_on(addresses::run(args, global)).map(done),
        Command::Protection(args) => block_on(protection::run(args, global)).map(done),
        Command::Gossip(args) => block_on(gossip::run(args, global)).map(done),
        Command::Doctor(args) => block_on(doctor::run(args, global)).map(done),
        Command::Platform(args) => block_on(platform::run(args, global)).map(done),
        Command::Alerts(args) => block_on(alerts::run(args, global)).map(done),
        Command::Held(args) => block_on(nodes::held(args, global)).map(done),
        Command::Logs(args) => block_on(logs::run(args, global)).map(done),
        Command::Events(args) => block_on(events::run(args, global)).map(done),
        Command::History(args) => block_on(history::run(args, global)).map(done),
        Command::Top(args) => block_on(top::run(args, global)).map(done),
        Command::Usage(args) => block_on(usage::run(args, global)).map(done),
        Command::Mcp { allow_write } => block_on(mcp::serve(allow_write, global)).map(done),
        Command::Schema => {
            out::raw(include_str!("../../docs/reference/atoll.schema.json"));
            Ok(ExitCode::SUCCESS)
        }
        Command::Version => {
            version(global.output);
            Ok(ExitCode::SUCCESS)
        }
        Command::Completions { shell } => {
            completions::run(shell);
            Ok(ExitCode::SUCCESS)
        }
        Command::Ca(command) => block_on(ca::run(command, global)).map(done),
        Command::Tokens(command) => block_on(tokens::tokens(command, global)).map(done),
        Command::Run(args) => block_on(jobs::run(args, global)),
        Command::Exec(args) => block_on(exec::run(args, global)),
        Command::Add(args) => block_on(add::run(args, global)).map(done),
        Command::Connect(args) => block_on(connect::run(args, global)),
        Command::Forward(args) => block_on(forward::run(args, global)).map(done),
        Command::Remote(args) => remote::run(args, global).map(done),
        Command::Source(args) => block_on(source::run(args, global)).map(done),
        Command::Credential { operation } => block_on(remote::credential(&operation, global)).map(done),
        Command::Jobs(args) => block_on(jobs::jobs(args, global)).map(done),
        Command::Db(command) => block_on(db::run(command, global)).map(done),
        Command::Backups(args) => block_on(backups::run(args, global)).map(done),
        Command::Volumes(args) => block_on(volumes::run(args, global)).map(done),
        Command::Env(args) => block_on(env::run(args, global)).map(done),
        Command::Secrets(args) => block_on(secrets::run(args, global)).map(done),
        Command::Ci(command) => block_on(ci::run(command, global)).map(done),
        Command::Orgs(command) => block_on(access::orgs(command, global)).map(done),
        Command::Login(args) => block_on(login::login(args, global)).map(done),
        Command::Logout => block_on(login::logout(global)).map(done),
        Command::Invite(args) => block_on(members::invite(args, global)).map(done),
        Command::Members(args) => block_on(members::run(args, global)).map(done),
        Command::Whoami => block_on(access::whoami(global)).map(done),
        Command::Audit(args) => block_on(access::audit(args, global)).map(done),
    }
}

/// Installs the process's crypto provider. Must run before anything uses TLS.
fn install_crypto() {
    let _was_installed = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

fn block_on<T>(work: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    // As a trait object, so that the runtime's loop is not compiled again for each command.
    let work: std::pin::Pin<Box<dyn Future<Output = Outcome<T>>>> = Box::pin(work);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| crate::failure::io("cannot start", &error))?;
    runtime.block_on(work)
}

fn version(format: out::Format) {
    let version = env!("CARGO_PKG_VERSION");
    let optimized = atoll_os::IS_OPTIMIZED;
    match format {
        out::Format::Json => out::json(&serde_json::json!({ "version": version, "optimized": optimized })),
        out::Format::Table if !cfg!(feature = "node") => out::data(&format!("atoll {version} (client only)")),
        out::Format::Table => {
            out::data(&format!("atoll {version}"));
            // Scripts read the standard output.
            if !optimized {
                out::note(
                    "this build is not optimized; for servers and benchmarks, use `cargo build --release`",
                );
            }
        }
    }
}

/// Returns the given app, or the app in `./atoll.toml`.
fn app_or_here(app: Option<String>) -> Outcome<String> {
    app.or_else(support::app_of_this_folder).ok_or_else(|| {
        Failure::usage("which app?").fix(
            "name the app with -a APP, or run this in the folder of its atoll.toml; `atoll apps` lists apps",
        )
    })
}

/// Selects the platform from flags, environment and contexts file.
fn chosen(global: &Global) -> Outcome<SelectedContext> {
    // Secrets that were stored with `echo` end with a newline.
    let variable =
        |name| std::env::var(name).ok().map(|text| text.trim().to_owned()).filter(|text| !text.is_empty());
    let choice = ContextSelection {
        flag: global.context.clone(),
        variable: variable("ATOLL_CONTEXT"),
        api: variable("ATOLL_API"),
        token: variable("ATOLL_TOKEN"),
        ca: variable("ATOLL_CA").map(|file| pem_file(Path::new(&file))).transpose()?,
    };
    let contexts = ContextsFile::of_user().and_then(|file| file.read());
    choice.resolve(&match contexts {
        // In continuous integration, the home folder may be missing or belong to someone else.
        Err(_) if choice.is_complete() => Contexts::default(),
        contexts => contexts?,
    })
}

/// Reads the file that ATOLL_CA names.
fn pem_file(file: &Path) -> Outcome<String> {
    text::read_file(file, PEM_BYTES_MAX).map_err(|error| {
        crate::failure::io(format!("cannot read the CA in {}", file.display()), &error).fix(
            "set ATOLL_CA or --ca to the path of a PEM file with the CA that issued the API's certificate",
        )
    })
}

/// Returns a client for the selected platform.
fn api(global: &Global) -> Outcome<Api> {
    Api::new(&chosen(global)?)
}

/// Like [`api`], for commands that change something: also prints which platform they change.
fn api_to_change(global: &Global) -> Outcome<Api> {
    let chosen = chosen(global)?;
    out::note(&format!("context {} ({})", chosen.name, out::harmless(&chosen.context.api)));
    Api::new(&chosen)
}

/// The exit after Ctrl-C.
fn interrupted() -> Failure {
    Failure::silent(Exit::Interrupted)
}
