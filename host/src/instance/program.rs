//! Starts an instance's program, and cleans up when it has ended.

use super::start_error::StartError;
use super::volume_size::SizeWatch;
use super::{INSTANCE_VARIABLE, Instance, Report, job_exit};
use crate::cgroups::{HOST_OUT_OF_MEMORY, Hierarchy, OomCause, OrgCgroups};
use crate::check::Target;
use crate::container::over_memory;
use crate::disk::DiskPressure;
use crate::family::{ProcessFamily, end_strays, kill_strays};
use crate::network::identity::NetworkIdentity;
use crate::network::write_resolv_conf;
use crate::process::first::FirstProcess;
use crate::process::{ExitInfo, Process};
use crate::sandbox::{Launcher, SandboxSpec};
use crate::state::InstanceRecord;
use crate::streams::Isolation;
use crate::supervisor::{Event, Exit, State, View};
use crate::{procfs, program};
use atoll_model::{ClusterName, Protocol, Resources};
use atoll_process::clock;
use atoll_wire::record::exit::StartFailure;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::info;

/// The program of an instance.
pub(super) struct ProgramState {
    pub(super) process: Option<Process>,
    /// What its health checks connect to.
    pub(super) target: Option<Target>,
    pub(super) isolation: Isolation,
    /// Empty in the host's network.
    pub(super) container: FirstProcess,
    /// When its processes are killed, after they were asked to end.
    pub(super) stop_until: Option<Instant>,
    /// Whether the running program has got SIGKILL.
    pub(super) is_killed: bool,
    pub(super) size_watch: Option<SizeWatch>,
    pub(super) generation_watch: Option<tokio_util::sync::DropGuard>,
}

impl ProgramState {
    /// `process` is the one that was adopted, if any.
    pub(super) fn new(
        context: &super::HostContext,
        saved: &InstanceRecord,
        process: Option<Process>,
    ) -> Self {
        let container = FirstProcess::new(
            saved.container.clone(),
            context.network_identity(saved).map(|identity| identity.address),
        );
        let target = process.as_ref().map(|process| {
            let family = ProcessFamily::new(process.pid(), INSTANCE_VARIABLE, saved.instance.as_str());
            target(saved, family, &container).reached_at(saved.ip)
        });
        Self {
            process,
            target,
            isolation: Isolation::None,
            container,
            stop_until: None,
            is_killed: false,
            size_watch: None,
            generation_watch: None,
        }
    }
}

fn target(saved: &InstanceRecord, family: ProcessFamily, first: &FirstProcess) -> Target {
    let target = Target::new(saved.port, family);
    match (&saved.spec.image, saved.is_isolated) {
        (Some(_), _) => target.in_container(first.clone()),
        (None, true) => target.in_network(first.clone()),
        (None, false) => target,
    }
}

impl Instance {
    pub(super) async fn start_program(&mut self) -> Event {
        self.output.mark = self.output.log.mark();
        self.saved.kill_at_ms = None;
        let start_ms = clock::unix_ms();
        match self.try_start_program().await {
            Ok(process) => {
                let (pid, port) = (process.pid(), self.saved.port);
                info!(instance = %self.saved.instance, cluster = %self.saved.cluster, pid, port, "program started");
                let family = ProcessFamily::new(pid, INSTANCE_VARIABLE, self.saved.instance.as_str());
                self.program.target = Some(target(&self.saved, family, &self.program.container));
                self.program.process = Some(process);
                self.find_container();
                self.watch_build();
                self.watch_volume_sizes();
                self.watch_data(start_ms);
                self.watch_volume_generation();
                Event::Started { pid, port, at_ms: clock::unix_ms() }
            }
            Err(message) => self.start_failed(StartError { code: StartFailure::Program, message }),
        }
    }

    async fn try_start_program(&mut self) -> Result<Process, String> {
        let instance = self.saved.instance.clone();
        let recorder = self.exit_recorder();
        if self.has_container() {
            let (mut command, output) = (self.carrier()?, self.output.log.path().to_owned());
            if let Some(recorder) = recorder {
                command = recorder.wrap(&command);
            }
            let start = move || Process::start(&mut command, &output);
            let started = tokio::task::spawn_blocking(start).await.map_err(|cause| cause.to_string())?;
            return started.map_err(|cause| format!("the host can't start its container: {cause}"));
        }
        if self.has_port() {
            self.saved.port = match self.saved.spec.port {
                None => {
                    self.context.runtime.ports.take(instance.as_str()).map_err(|cause| cause.to_string())?
                }
                Some(port) if self.saved.is_isolated => port,
                Some(port) => {
                    return Err(format!(
                        "`port = {port}` needs a network of its own, and programs share that of this host: listen on $PORT, or \
                     set `host.network = \"isolated\"` (`atoll dev --isolate`). `atoll doctor` says why it is off"
                    ));
                }
            };
        }
        let identity = self.context.network_identity(&self.saved);
        if !self.saved.spec.ports.is_empty()
            && self.context.runtime.sandboxes.uses_vms()
            && identity.is_none()
        {
            return Err(
                "a microVM without a network identity has one port: run `atoll convert`, or remove `ports`"
                    .to_owned(),
            );
        }
        let environment = self.environment();
        let (spec, folder, output) =
            (self.saved.spec.clone(), self.working_dir(), self.output.log.path().to_owned());
        let (builder, sandbox) = (self.builder().await?, self.sandbox_maker());
        // In a virtual machine, the program's output is a console.
        let relay = self
            .context
            .reporting
            .janitor
            .relay_program()
            .filter(|_| !self.context.runtime.sandboxes.uses_vms());
        let network = self.network_launcher();
        let (own_folder, app) = (self.folder.clone(), self.saved.cluster.app.clone());
        let start = move || {
            kill_strays(INSTANCE_VARIABLE, instance.as_str());
            let door = sandbox()?;
            let lookup = if door.is_some() { program::Lookup::Sandbox } else { program::Lookup::Host };
            let mut command = match builder {
                Some(builder) => builder,
                None => program::command(&spec, &folder, &environment, lookup)
                    .map_err(|cause| cause.to_string())?,
            };
            if let Some(door) = &door {
                command = door.of_program(&command);
            }
            if let Some(recorder) = recorder {
                command = recorder.wrap(&command);
            }
            let program = PathBuf::from(command.get_program());
            let (mut input, mut launcher) = (Stdio::null(), None);
            if let Some(network) = network {
                let pair = write_resolv_conf(&own_folder, &app)
                    .and_then(|_| {
                        identity.iter().try_for_each(|identity| identity.write_hostname(&own_folder))
                    })
                    .and_then(|()| UnixStream::pair());
                let (ours, theirs) = pair.map_err(|cause| format!("its network can't be set up: {cause}"))?;
                (command, input, launcher) =
                    (network.create(&command), OwnedFd::from(theirs).into(), Some(ours));
            }
            let process = Process::start_with(&mut command, input, &output, relay.as_deref());
            let process =
                process.map_err(|cause| program::start_fault(Path::new(command.get_program()), &cause))?;
            Ok((process, door, launcher.zip(Some(program))))
        };
        let started: Result<_, String> =
            tokio::task::spawn_blocking(start).await.map_err(|cause| cause.to_string())?;
        let (process, door, launcher) = started?;
        self.saved.separated =
            door.as_ref().map(|_| self.context.runtime.sandboxes.kind().to_owned()).unwrap_or_default();
        self.program.isolation = door.map_or(Isolation::None, Isolation::Sandbox);
        match launcher {
            Some((launcher, program)) => self.finish_launch(process, launcher, &program).await,
            None => Ok(process),
        }
    }

    /// Makes the program's sandbox, if the host may. Blocks.
    fn sandbox_maker(&self) -> impl FnOnce() -> Result<Option<Launcher>, String> + Send + use<> {
        let (sandboxes, occupant) = (Arc::clone(&self.context.runtime.sandboxes), self.occupant());
        // The builder of an image needs a range of users, and isolates itself.
        let makes_image = self.saved.build.as_ref().is_some_and(|order| order.recipe.makes_image);
        move || if makes_image { Ok(None) } else { sandboxes.prepare(&occupant) }
    }

    pub(super) fn cgroups(&self) -> OrgCgroups {
        self.context.runtime.sandboxes.cgroups.of_org(&self.saved.cluster.org)
    }

    /// Who its sandbox is for.
    pub(super) fn occupant(&self) -> SandboxSpec {
        let saved = &self.saved;
        let cache = saved.build.as_ref().map(|order| self.context.storage.builds.caches.folder(order));
        SandboxSpec {
            cluster: saved.cluster.clone(),
            instance: saved.instance.clone(),
            folder: self.folder.clone(),
            working_dir: self.working_dir(),
            has_bundle: saved.spec.bundle.is_some(),
            temporary: self.ephemeral_storage().temporary(),
            program: saved.spec.run.first().map(PathBuf::from).filter(|program| program.is_absolute()),
            volumes: saved
                .spec
                .volumes
                .iter()
                .map(|volume| self.volume_folder(volume))
                .chain(cache)
                .collect(),
            tool: saved.build.as_ref().map(|_| self.context.runtime.launcher.clone()),
            resources: self.resources(),
            port: if self.has_port() { saved.port } else { 0 },
            calls: self.listener_ports().collect(),
            is_udp: saved.spec.protocol == Protocol::Udp,
            address: self.context.network_identity(saved).map(|identity| identity.address),
            stop_signal: self.program_stop_signal().as_raw(),
        }
    }

    /// What its sandbox limits. The host decides that for a build.
    fn resources(&self) -> Resources {
        match self.saved.build.is_some() && !self.context.runtime.sandboxes.kind().is_empty() {
            // Its programs and image builds run without limits too.
            true if !Hierarchy::find().limits_memory() => Resources::default(),
            true => self.context.config.builds.resources(),
            false => self.saved.spec.resources,
        }
    }

    fn has_port(&self) -> bool {
        self.saved.spec.protocol != Protocol::None
    }

    /// The program's environment: the clean base, then the service's variables, then the platform's, which take
    /// precedence.
    pub(super) fn environment(&self) -> BTreeMap<String, String> {
        let mut environment = self.context.runtime.base_environment.clone();
        if !self.context.runtime.sandboxes.kind().is_empty()
            || matches!(self.program.isolation, Isolation::Sandbox(_))
        {
            // Those of the host's user are out of reach.
            environment.insert("HOME".to_owned(), self.working_dir().display().to_string());
            environment.insert("TMPDIR".to_owned(), "/tmp".to_owned());
        }
        environment
            .extend(self.context.network_identity(&self.saved).map(|_| NetworkIdentity::trusted_proxies()));
        environment.extend(self.saved.spec.env.clone());
        environment.extend(self.inputs.secrets.clone());
        environment.extend(self.template_values());
        environment.extend(self.own_variables());
        if let Some((built, path)) = self.saved.spec.built.as_ref().zip(environment.get_mut("PATH")) {
            let folders =
                built.path.iter().map(|folder| format!("{}:", self.working_dir().join(folder).display()));
            path.insert_str(0, &folders.collect::<String>());
        }
        environment
    }

    /// The platform's own variables.
    pub(super) fn own_variables(&self) -> BTreeMap<String, String> {
        let (saved, context) = (&self.saved, &self.context);
        let mut environment = BTreeMap::new();
        if self.has_port() {
            environment.insert("PORT".to_owned(), saved.port.to_string());
        }
        let ClusterName { app, service, .. } = &saved.cluster;
        let hostname = format!("{}.{}.{service}.{app}.internal", saved.hostname(), context.location.region);
        let own = [
            ("ATOLL_APP", saved.cluster.app.to_string()),
            ("ATOLL_SERVICE", saved.cluster.service.to_string()),
            ("ATOLL_REGION", context.location.region.to_string()),
            ("ATOLL_SITE", context.location.site.to_string()),
            (INSTANCE_VARIABLE, saved.instance.to_string()),
            ("ATOLL_HOSTNAME", hostname),
            (
                "ATOLL_ADDRESS",
                context
                    .network_identity(saved)
                    .map_or(Ipv4Addr::LOCALHOST, |identity| identity.address)
                    .to_string(),
            ),
            ("ATOLL_REVISION", saved.revision.clone()),
        ];
        environment.extend(own.map(|(name, value)| (name.to_owned(), value)));
        environment.extend(self.call_variables());
        environment.extend(self.volume_variables());
        environment.extend(crate::inspection::variables(&saved.spec, &self.folder));
        environment
    }

    /// Stops reporting a program as healthy that has ended by itself. The report of its exit follows the search for its
    /// other processes, which takes seconds on a busy machine, and a deploy could succeed meanwhile.
    fn withdraw_health(&self) {
        let view = self.view();
        if view.state == State::Healthy
            && !view.asleep
            && !self.saved.is_job
            && self.program.stop_until.is_none()
        {
            let view = View { state: State::Starting, detail: "its program has ended".to_owned(), ..view };
            (self.context.reporting.reporter)(Report::Instance(
                self.saved.report_kind(),
                Box::new(self.record(&view)),
            ));
        }
    }

    pub(super) async fn program_ended(&mut self, ended: ExitInfo) -> Event {
        let Some(process) = self.program.process.take() else { return Event::Tick };
        self.withdraw_health();
        if self.saved.spec.image.is_none() {
            self.context.reporting.ended_programs.add(process.last_sample(self.saved.cluster.to_string()));
        }
        let (log, mark, port, instance) =
            (Arc::clone(&self.output.log), self.output.mark, self.saved.port, self.saved.instance.clone());
        self.leave_network();
        // In its own network, nobody else can have the port.
        let was_well = self.supervisor.checks_pass() || self.has_own_network();
        let (context, storage) = (Arc::clone(&self.context), self.ephemeral_storage());
        let (cgroups, limit) = (self.cgroups(), self.resources().memory_bytes);
        let limit = limit.filter(|_| !self.saved.separated.is_empty());
        let family = self.program.target.take().map(|target| target.family().clone());
        let stop_until = self.program.stop_until.take();
        let is_overdue = || stop_until.is_some_and(|until| until <= Instant::now());
        let is_killed = std::mem::take(&mut self.program.is_killed) || is_overdue();
        let grace =
            stop_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(Instant::now()));
        let oom_file = self.has_container().then(|| self.folder.join(super::container::OOM_FILE));
        let look = move || {
            let known = family.map_or(0, |family| end_strays(&family, grace));
            let strays = known + kill_strays(INSTANCE_VARIABLE, instance.as_str());
            let mut tail = log.tail_since(mark);
            let oom_cause = cgroups.oom_cause(&instance);
            let exceeded = limit.filter(|_| oom_cause == Some(OomCause::OwnLimit));
            let take = |file: PathBuf| {
                std::fs::read_to_string(&file).and_then(|text| std::fs::remove_file(&file).map(|()| text))
            };
            let mut oom_kill = oom_file.and_then(|file| take(file).ok()).unwrap_or_default();
            if oom_cause.is_some() {
                oom_kill =
                    exceeded.map_or_else(|| HOST_OUT_OF_MEMORY.to_owned(), |limit| over_memory("", limit));
                tail.push_str(&format!("it was killed: {oom_kill}"));
            }
            cgroups.remove(&instance);
            let is_tight = context.config.hard_disk_limits
                && DiskPressure::at(&context.storage.data_dir) > DiskPressure::None;
            let eviction = context.storage.disk.program_ended(&instance, &storage, is_tight);
            (tail, !was_well && procfs::is_taken(port), strays, exceeded, oom_kill, eviction)
        };
        let (mut tail, port_taken, strays, exceeded_memory, mut oom_kill, eviction) =
            tokio::task::spawn_blocking(look).await.unwrap_or_default();
        self.program.generation_watch = None;
        if let Some(full) = self.program.size_watch.take().and_then(|mut watch| watch.try_recv().ok()) {
            tail.push_str(&format!("\natoll: {full}\n"));
        }
        if !oom_kill.is_empty() && !self.has_container() {
            self.append_output(format!("atoll: a process was killed: {oom_kill}\n")).await;
        }
        if let Some(cause) = eviction {
            oom_kill.clear();
            tail.push_str(&format!("\natoll: {cause}\n"));
            self.append_output(format!("atoll: {cause}\n")).await;
        }
        self.release_preallocation().await;
        if is_killed || (strays > 0 && is_overdue()) {
            self.note_kill().await;
        }
        if self.saved.is_job && self.saved.build.is_none() {
            // Nothing follows: who reads the output is told so.
            self.output.log.close();
        }
        info!(
            instance = %self.saved.instance, cluster = %self.saved.cluster, pid = process.pid(),
            status = ended.status, signal = ended.signal, strays, port_taken, "program ended"
        );
        if self.has_container() && ended.status == i32::from(crate::container::NOT_STARTED) {
            self.context.runtime.containers.suspicion.notify_one();
        }
        let exit = Exit {
            status: ended.status,
            signal: ended.signal,
            tail,
            oom_kill,
            at_ms: clock::unix_ms(),
            ..Exit::default()
        };
        if self.saved.build.is_some() {
            return self.finish_build(exit, exceeded_memory);
        }
        if !self.saved.is_job {
            return Event::Exited { exit, port_taken };
        }
        let (folder, unrecorded) = (self.folder.clone(), exit.clone());
        let recorded = tokio::task::spawn_blocking(move || job_exit::as_recorded(&folder, exit)).await;
        Event::Exited { exit: recorded.unwrap_or(unrecorded), port_taken }
    }
}
