//! The interface between an instance and its runtime. `docs/reference/runtimes.md` has the behavior that all share.

use super::Instance;
use super::container::OOM_FILE;
use crate::check::Target;
use crate::container::{self, Engine};
use crate::process::first::FirstProcess;
use crate::process::{ExitInfo, Process, SavedProcess};
use crate::runtime_class::RuntimeClass;
use crate::sandbox::vm;
use crate::state::InstanceRecord;
use crate::streams::Isolation;
use crate::supervisor::{Event, ProcessKind};
use futures_util::future::BoxFuture;
use rustix::process::Signal;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

/// How long the processes of a killed container may take to end.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const MICROVM_OUT_OF_MEMORY: &str =
    "its microVM and QEMU needed more memory than they have: set `resources.memory`";
/// The console message of `infra/vm/init` after an OOM kill.
const GUEST_OOM_MESSAGE: &str = "atoll: a process was killed, because the virtual machine had no more memory";

/// A command without input, for a health check or the length of a queue.
pub(super) enum ProbeCommand {
    Local(Box<Command>),
    InContainer { engine: Engine, name: String, words: Vec<String> },
}

/// The operations that depend on an instance's [`RuntimeClass`]. The defaults are those of a program that the host
/// starts by itself.
pub(super) trait RuntimeDriver: Sync {
    /// Starts the process that is the program, or stands for it. The error is for the app's developer.
    fn start<'a>(&self, instance: &'a mut Instance) -> BoxFuture<'a, Result<Process, String>> {
        Box::pin(instance.launch(None))
    }

    /// Leads the connections of health checks to the program.
    fn check_target(&self, target: Target, first: &FirstProcess, is_isolated: bool) -> Target {
        if is_isolated { target.in_network(first.clone()) } else { target }
    }

    /// Whether the program's UDP sockets, and no others, show in a network namespace that the host can read.
    fn sees_udp_sockets(&self, saved: &InstanceRecord) -> bool {
        saved.is_isolated
    }

    /// Where the commands of `atoll exec` and of backups run.
    fn exec_isolation(&self, instance: &Instance) -> Isolation {
        let inner = instance.program.isolation.clone();
        match (instance.network_launcher(), instance.program.container.get()) {
            (None, _) => inner,
            (Some(launcher), Some(first)) => Isolation::Network { launcher, first, inner: Box::new(inner) },
            (Some(_), None) => {
                Isolation::Lost("its program does not run, and so it has no network".to_owned())
            }
        }
    }

    /// Expands the words of a manifest into a command beside the program.
    fn probe_command(&self, instance: &Instance, words: &[String]) -> Result<ProbeCommand, String> {
        instance
            .beside(words)
            .map(|command| ProbeCommand::Local(command.into()))
            .map_err(|error| error.to_string())
    }

    /// The signal for the started process. A shim or an agent translates it into the service's own.
    fn stop_signal(&self, instance: &Instance) -> Signal {
        instance.program_stop_signal()
    }

    /// Kills a program that has not stopped in time. The supervisor repeats this until it has ended.
    fn kill(&self, instance: &mut Instance) {
        instance.send_kill(ProcessKind::Program);
    }

    /// Accounts for a process that has ended, and frees what the runtime had for it. Returns the runtime's own report
    /// of a kill for lack of memory.
    fn finish<'a>(
        &self,
        instance: &'a mut Instance,
        process: &Process,
        _exit: ExitInfo,
    ) -> BoxFuture<'a, Option<String>> {
        instance.release_process(process);
        Box::pin(async { None })
    }

    /// Whether it is certain that no process of the program is left.
    fn is_quiescent(&self, instance: &Instance) -> bool {
        instance.cgroups().existing(&instance.saved.instance).is_empty()
    }
}

pub(super) fn of(class: RuntimeClass) -> &'static dyn RuntimeDriver {
    match class {
        RuntimeClass::Process => &ProcessDriver,
        RuntimeClass::Sandbox => &SandboxDriver,
        RuntimeClass::Container => &ContainerDriver,
        RuntimeClass::MicroVm => &MicroVmDriver,
    }
}

impl Instance {
    /// The driver that has started its program.
    pub(super) fn driver(&self) -> &'static dyn RuntimeDriver {
        of(self.saved.runtime_class())
    }

    /// Accounts for a program that the host has started by itself, and frees its network.
    fn release_process(&mut self, process: &Process) {
        self.context.reporting.ended_programs.add(process.last_sample(self.saved.cluster.to_string()));
        self.leave_network();
    }

    /// The class that its program gets at its next start.
    pub(super) fn next_class(&self) -> RuntimeClass {
        self.context.runtime.sandboxes.class_of(&self.saved.spec)
    }
}

struct ProcessDriver;

impl RuntimeDriver for ProcessDriver {
    fn is_quiescent(&self, _instance: &Instance) -> bool {
        // A daemon can leave the program's group and clear its environment.
        false
    }
}

struct SandboxDriver;

impl RuntimeDriver for SandboxDriver {}

struct MicroVmDriver;

impl RuntimeDriver for MicroVmDriver {
    fn start<'a>(&self, instance: &'a mut Instance) -> BoxFuture<'a, Result<Process, String>> {
        let (spec, guest) = (&instance.saved.spec, instance.program.guest.take());
        let obstacle = match instance.context.network_identity(&instance.saved) {
            _ if spec.microvm && !instance.context.runtime.sandboxes.offers_vms => {
                "it needs a microVM, and its host can't start any: the host's log says why"
            }
            _ if !spec.shared_volumes.is_empty() => {
                "its host runs programs in microVMs, which share no volumes"
            }
            None if spec.image.is_some() => {
                "an image in a microVM needs `host.network = \"isolated\"`: ask the operator"
            }
            None if !spec.ports.is_empty() => {
                "a microVM without a network identity has one port: run `atoll convert`, or remove `ports`"
            }
            _ => return Box::pin(instance.launch(guest)),
        };
        Box::pin(async move { Err(obstacle.to_owned()) })
    }

    fn sees_udp_sockets(&self, saved: &InstanceRecord) -> bool {
        saved.is_isolated && saved.spec.network_identity
    }

    fn stop_signal(&self, _instance: &Instance) -> Signal {
        Signal::TERM
    }

    fn kill(&self, instance: &mut Instance) {
        let process = instance.program.process.as_ref().filter(|_| !instance.program.is_killed);
        let Some(process) = process else { return };
        let runner = SavedProcess { pid: process.pid(), start_time: process.start_time() };
        instance.context.reporting.metrics.kills.inc();
        instance.tasks.spawn(async move {
            vm::kill(&runner).await;
            Event::Tick
        });
    }

    fn finish<'a>(
        &self,
        instance: &'a mut Instance,
        process: &Process,
        exit: ExitInfo,
    ) -> BoxFuture<'a, Option<String>> {
        instance.release_process(process);
        let (log, mark) = (Arc::clone(&instance.output.log), instance.output.mark);
        let limit = instance.resources().memory_bytes;
        Box::pin(async move {
            // The guest's kernel kills unseen by the host's, so only its console tells.
            let tail = tokio::task::spawn_blocking(move || log.tail_since(mark)).await.ok()?;
            (exit.status != 0 && tail.contains(GUEST_OOM_MESSAGE)).then(|| match limit {
                Some(limit) => container::over_memory("", limit),
                None => MICROVM_OUT_OF_MEMORY.to_owned(),
            })
        })
    }
}

struct ContainerDriver;

impl RuntimeDriver for ContainerDriver {
    fn start<'a>(&self, instance: &'a mut Instance) -> BoxFuture<'a, Result<Process, String>> {
        Box::pin(async move {
            let (mut command, output) = (instance.carrier()?, instance.output.log.path().to_owned());
            if let Some(recorder) = instance.exit_recorder() {
                command = recorder.wrap(&command);
            }
            let start = move || Process::start(&mut command, &output);
            let started = tokio::task::spawn_blocking(start).await.map_err(|cause| cause.to_string())?;
            started.map_err(|cause| format!("the host can't start its container: {cause}"))
        })
    }

    fn check_target(&self, target: Target, first: &FirstProcess, _is_isolated: bool) -> Target {
        target.in_container(first.clone())
    }

    fn sees_udp_sockets(&self, _saved: &InstanceRecord) -> bool {
        true
    }

    fn exec_isolation(&self, instance: &Instance) -> Isolation {
        match instance.context.runtime.containers.socket() {
            Ok(socket) => Isolation::Container { socket, name: container::name(&instance.saved.instance) },
            Err(error) => Isolation::Lost(error.to_string()),
        }
    }

    fn probe_command(&self, instance: &Instance, words: &[String]) -> Result<ProbeCommand, String> {
        Ok(ProbeCommand::InContainer {
            engine: instance.context.runtime.containers.engine().map_err(|error| error.to_string())?,
            name: container::name(&instance.saved.instance),
            words: instance.words_in_container(words)?,
        })
    }

    fn stop_signal(&self, _instance: &Instance) -> Signal {
        Signal::TERM
    }

    fn finish<'a>(
        &self,
        instance: &'a mut Instance,
        _shim: &Process,
        exit: ExitInfo,
    ) -> BoxFuture<'a, Option<String>> {
        if exit.status == i32::from(container::NOT_STARTED) {
            instance.context.runtime.containers.suspicion.notify_one();
        }
        let file = instance.folder.join(OOM_FILE);
        let first =
            instance.program.container.get().and_then(|first| Process::adopt(first.pid, first.start_time));
        Box::pin(async move {
            // A container outlives a shim that was killed, and must not write while its files are retained.
            if let Some(first) = first {
                first.signal(Signal::KILL);
                let _is_stuck = tokio::time::timeout(KILL_TIMEOUT, first.leader_ended()).await;
            }
            let report = tokio::fs::read_to_string(&file).await.ok()?;
            tokio::fs::remove_file(&file).await.ok().map(|()| report)
        })
    }

    fn is_quiescent(&self, instance: &Instance) -> bool {
        instance
            .saved
            .root_process()
            .is_some_and(|first| Process::adopt(first.pid, first.start_time).is_none())
    }
}
