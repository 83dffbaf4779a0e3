//! Starts an instance's program, and cleans up when it has ended.

use super::container::GuestContainer;
use super::data_watch::FinalSearch;
use super::start_error::StartError;
use super::udp_ports::UdpPorts;
use super::volume_size::SizeWatch;
use super::{INSTANCE_VARIABLE, Instance, Report, driver, exit_record};
use crate::backups::pause::PauseEnd;
use crate::cgroups::{HOST_OUT_OF_MEMORY, OomCause};
use crate::check::Target;
use crate::container::over_memory;
use crate::disk::DiskPressure;
use crate::family::{ProcessFamily, end_strays, kill_strays};
use crate::network::identity::NetworkIdentity;
use crate::process::first::FirstProcess;
use crate::process::{ExitInfo, Process};
use crate::procfs;
use crate::state::InstanceRecord;
use crate::streams::Isolation;
use crate::supervisor::{Event, Exit, State, View, describe};
use crate::systemd;
use atoll_model::{ClusterName, Protocol};
use atoll_process::clock;
use atoll_wire::record::exit::StartFailure;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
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
    /// The container that the next microVM runs.
    pub(super) guest: Option<GuestContainer>,
    /// When its processes are killed, after they were asked to end.
    pub(super) stop_until: Option<Instant>,
    /// Whether the running program has got SIGKILL.
    pub(super) is_killed: bool,
    /// Whether it ended while the machine shut down. That exit was not its own, so it runs again after the boot.
    pub(super) ended_in_shutdown: bool,
    pub(super) udp_ports: UdpPorts,
    pub(super) pause_end: PauseEnd,
    pub(super) size_watch: Option<SizeWatch>,
    pub(super) volume_watch: Option<tokio_util::sync::DropGuard>,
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
            guest: None,
            stop_until: None,
            is_killed: false,
            ended_in_shutdown: false,
            udp_ports: UdpPorts::default(),
            pause_end: PauseEnd::default(),
            size_watch: None,
            volume_watch: None,
        }
    }
}

fn target(saved: &InstanceRecord, family: ProcessFamily, first: &FirstProcess) -> Target {
    driver::of(saved.runtime_class()).check_target(Target::new(saved.port, family), first, saved.is_isolated)
}

impl Instance {
    pub(super) async fn start_program(&mut self) -> Event {
        self.output.mark = self.output.log.mark();
        self.saved.kill_at_ms = None;
        if let Err(cause) = self.clear_exit_record().await {
            let message = format!("the record of its last exit can't be removed: {cause}");
            return self.start_failed(StartError { code: StartFailure::Other, message });
        }
        let start_ms = clock::unix_ms();
        match driver::of(self.next_class()).start(self).await {
            Ok(process) => {
                let (pid, port) = (process.pid(), self.saved.port);
                info!(instance = %self.saved.instance, cluster = %self.saved.cluster, pid, port, "program started");
                let family = ProcessFamily::new(pid, INSTANCE_VARIABLE, self.saved.instance.as_str());
                self.program.target = Some(target(&self.saved, family, &self.program.container));
                self.program.process = Some(process);
                self.choose_checks();
                self.find_container();
                self.watch_build();
                self.watch_volume_sizes();
                self.watch_data(start_ms);
                self.watch_volume_generation();
                self.begin_volume_trial();
                self.share_volumes();
                Event::Started { pid, port, at_ms: clock::unix_ms() }
            }
            Err(message) => self.start_failed(StartError { code: StartFailure::Program, message }),
        }
    }

    pub(super) fn has_port(&self) -> bool {
        self.saved.spec.protocol != Protocol::None
    }

    /// The program's environment: the clean base, then the service's variables, then the platform's, which take
    /// precedence.
    pub(super) fn environment(&self) -> BTreeMap<String, String> {
        let mut environment = self.context.runtime.base_environment.clone();
        let home = self.context.runtime.sandboxes.stable_working_dir(&self.saved.spec);
        let home = home.unwrap_or_else(|| self.working_dir());
        if self.context.runtime.sandboxes.is_on || matches!(self.program.isolation, Isolation::Sandbox(_)) {
            // Those of the host's user are out of reach.
            environment.insert("HOME".to_owned(), home.display().to_string());
            environment.insert("TMPDIR".to_owned(), "/tmp".to_owned());
        }
        environment
            .extend(self.context.network_identity(&self.saved).map(|_| NetworkIdentity::trusted_proxies()));
        environment.extend(self.saved.spec.env.clone());
        environment.extend(self.inputs.secrets.clone());
        environment.extend(self.template_values());
        environment.extend(self.own_variables());
        if let Some((built, path)) = self.saved.spec.built.as_ref().zip(environment.get_mut("PATH")) {
            let runtime = std::path::Path::new(atoll_bundle::RUNTIME_FOLDER).join("bin");
            let runtime = self.working_dir().join(&runtime).is_dir().then(|| home.join(runtime));
            let folders = built.path.iter().map(|folder| home.join(folder)).chain(runtime);
            let folders = folders.map(|folder| format!("{}:", folder.display()));
            path.insert_str(0, &folders.collect::<String>());
        }
        environment
    }

    /// The platform's own variables.
    pub(super) fn own_variables(&self) -> BTreeMap<String, String> {
        let (saved, context) = (&self.saved, &self.context);
        let mut environment = BTreeMap::new();
        if self.has_port() && !saved.spec.omits_port_variable {
            environment.insert("PORT".to_owned(), saved.port.to_string());
        }
        let ClusterName { app, service, .. } = &saved.cluster;
        let region = saved.hostname_region.as_ref().unwrap_or(&context.location.region);
        let hostname = format!("{}.{region}.{service}.{app}.internal", saved.hostname());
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
        let reported_oom = self.driver().finish(self, &process, ended).await;
        let has_sandbox = self.saved.runtime_class().has_sandbox();
        let (log, mark, port, instance) =
            (Arc::clone(&self.output.log), self.output.mark, self.saved.port, self.saved.instance.clone());
        // In its own network, nobody else can have the port.
        let was_well = self.supervisor.checks_pass() || self.has_own_network();
        let (context, storage) = (Arc::clone(&self.context), self.ephemeral_storage());
        let (cgroups, limit) = (self.cgroups(), self.resources().memory_bytes);
        let limit = limit.filter(|_| has_sandbox);
        let family = self.program.target.take().map(|target| target.family().clone());
        let stop_until = self.program.stop_until.take();
        let is_overdue = || stop_until.is_some_and(|until| until <= Instant::now());
        let is_killed = std::mem::take(&mut self.program.is_killed) || is_overdue();
        let grace =
            stop_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(Instant::now()));
        let search = self.final_search();
        let look = move || {
            let known = family.map_or(0, |family| end_strays(&family, grace));
            let strays = known + kill_strays(INSTANCE_VARIABLE, instance.as_str());
            let mut tail = log.tail_since(mark);
            let oom_cause = cgroups.oom_cause(&instance);
            let exceeded = limit.filter(|_| oom_cause == Some(OomCause::OwnLimit));
            let mut oom_kill = reported_oom.unwrap_or_default();
            if let Some(cause) = oom_cause {
                oom_kill = match (cause, exceeded) {
                    (_, Some(limit)) => over_memory("", limit),
                    // Only a microVM has a limit that its manifest does not name.
                    (OomCause::OwnLimit, None) => driver::MICROVM_OUT_OF_MEMORY.to_owned(),
                    (OomCause::Host, None) => HOST_OUT_OF_MEMORY.to_owned(),
                };
                tail.push_str(&format!("it was killed: {oom_kill}"));
            }
            cgroups.remove(&instance);
            let retained = search.map(FinalSearch::run).unwrap_or_default();
            let is_tight = context.config.hard_disk_limits
                && DiskPressure::at(&context.storage.data_dir) > DiskPressure::None;
            let eviction = context.storage.disk.program_ended(&instance, &storage, is_tight);
            (tail, !was_well && procfs::is_taken(port), strays, exceeded, oom_kill, eviction, retained)
        };
        let (mut tail, port_taken, strays, exceeded_memory, mut oom_kill, eviction, retained) =
            tokio::task::spawn_blocking(look).await.unwrap_or_default();
        self.program.volume_watch = None;
        self.context.remove_container(&self.saved).await;
        self.note_retention(retained).await;
        if let Some(full) = self.program.size_watch.take().and_then(|mut watch| watch.try_recv().ok()) {
            tail.push_str(&format!("\natoll: {full}\n"));
        }
        if !oom_kill.is_empty() && has_sandbox {
            self.append_output(format!("atoll: a process was killed: {oom_kill}\n")).await;
        }
        if let Some(cause) = &eviction {
            self.context.storage.disk.end_eviction();
            oom_kill.clear();
            tail.push_str(&format!("\natoll: {cause}\n"));
            self.append_output(format!("atoll: {cause}\n")).await;
        }
        self.release_preallocation().await;
        if is_killed || (strays > 0 && is_overdue()) {
            self.note_kill().await;
        }
        let dump_failure = self.remove_unscrubbed_dump().await.err();
        if self.saved.is_job && self.saved.build.is_none() {
            // Nothing follows: who reads the output is told so.
            self.output.log.close();
        }
        info!(
            instance = %self.saved.instance, cluster = %self.saved.cluster, pid = process.pid(),
            status = ended.status, signal = ended.signal, strays, port_taken, "program ended"
        );
        let exit = Exit {
            status: ended.status,
            signal: ended.signal,
            tail,
            oom_kill,
            eviction: eviction.unwrap_or_default(),
            at_ms: clock::unix_ms(),
            ..Exit::default()
        };
        if self.saved.build.is_some() {
            return self.finish_build(exit, exceeded_memory);
        }
        if let Some(cause) = dump_failure {
            let start_error = format!("the restored dump, which is not scrubbed, can't be removed: {cause}");
            return Event::Exited { exit: Exit { status: -1, start_error, ..exit }, port_taken };
        }
        let exit = self.recorded_exit(exit).await;
        if stop_until.is_none() && !self.saved.is_job {
            self.append_output(format!("atoll: the program {}\n", describe(&exit))).await;
        }
        Event::Exited { exit, port_taken }
    }

    /// Completes an exit with what its recorder has seen, if the program has one.
    async fn recorded_exit(&mut self, exit: Exit) -> Exit {
        if self.exit_recorder().is_none() {
            return exit;
        }
        self.program.ended_in_shutdown = !self.saved.is_job && systemd::is_shutting_down().await;
        let (folder, unrecorded) = (self.folder.clone(), exit.clone());
        let recorded = tokio::task::spawn_blocking(move || exit_record::as_recorded(&folder, exit)).await;
        recorded.unwrap_or(unrecorded)
    }
}
