//! Manages all instances of a host. Each has a task of its own, which follows its placement.

use crate::family::kill_strays;
use crate::instance::{
    HostContext, INSTANCE_VARIABLE, Instance, Report, SIDECAR_VARIABLE, adopt_program, remove_folder,
};
use crate::process::{SavedProcess, signal_group};
use crate::procfs;
use crate::state::{self, InstanceRecord, SavedCall};
use crate::supervisor::{DesiredState, Event};
use atoll_model::build::BuildOrder;
use atoll_model::{ClusterName, InstanceId, Kind, ObjectId, RegionName, ServiceSpec};
use atoll_process::{Drain, clock};
use atoll_wire::record;
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tracing::{error, info, warn};

/// How long the end of all instances may take beyond their programs' grace time.
const HALT_SLACK: Duration = Duration::from_secs(3);

/// Whether an operator has removed the node. Its instances are replaced then, and a singleton must not run twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RemovalState {
    /// Control is being asked.
    #[default]
    Unknown,
    /// Control knows the node, or does not answer.
    Member,
    /// The host stops its instances, and starts none.
    Removed,
}

/// An order for one instance on this host, from its placement.
#[derive(Debug, Clone)]
pub(crate) enum InstanceCommand {
    /// Run or drain the instance.
    Place(Box<Assignment>),
    /// Remove the instance: its placement was deleted. Its state was told in records of this kind.
    Remove(Kind, InstanceId),
}

/// A valid placement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Assignment {
    pub instance: InstanceId,
    pub cluster: ClusterName,
    pub revision: String,
    pub want: DesiredState,
    /// The specification, or why this host can't run it.
    pub spec: Result<ServiceSpec, String>,
    /// The services that it calls, without ports.
    pub calls: Vec<SavedCall>,
    /// Whether it is a job, which runs once to its end.
    pub is_job: bool,
    /// Set if it is a job that builds its bundle.
    pub build: Option<BuildOrder>,
    /// The folders that it gets of its service's volumes.
    pub volumes: Option<ObjectId>,
    /// Whether they have data already, so that the host must find them instead of creating them.
    pub volumes_exist: bool,
    /// Whether its new volumes may wait for the files of a previous instance.
    pub adopts_files: bool,
    /// Whether the platform's instances get networks of their own, unless their host says otherwise.
    pub isolate_by_default: bool,
    /// Whether it has its service's address.
    pub has_service_address: bool,
    /// The id of the volumes that its own continue, if it is named after those.
    pub inherited_hostname: Option<ObjectId>,
    /// If its volumes have moved here: the region that stays in its hostname.
    pub hostname_region: Option<RegionName>,
}

/// The host's instances and their tasks.
pub(crate) struct Fleet {
    context: Arc<HostContext>,
    members: BTreeMap<InstanceId, mpsc::Sender<Event>>,
    tasks: JoinSet<InstanceId>,
    /// Instances from an earlier run without a live process. They wait for their placements.
    dormant: BTreeMap<InstanceId, InstanceRecord>,
    /// Adopted instances whose placements are still unknown.
    unplaced: BTreeSet<InstanceId>,
    /// Instances that were placed again during their removal.
    again: BTreeMap<InstanceId, Box<Assignment>>,
    removal: watch::Receiver<RemovalState>,
}

impl Fleet {
    /// Takes over the instances of an earlier run. `known` holds the placements known so far; instances with one follow
    /// it at once.
    pub(crate) fn open(
        context: Arc<HostContext>,
        known: Vec<InstanceCommand>,
        removal: watch::Receiver<RemovalState>,
    ) -> io::Result<Self> {
        let (saved, unreadable) = state::load(&context.storage.data_dir)?;
        context.storage.volumes.attach_all();
        context.storage.volumes.upgrade();
        for folder in unreadable {
            clear_unreadable(&folder);
        }
        let mut fleet = Self {
            context,
            members: BTreeMap::new(),
            tasks: JoinSet::new(),
            dormant: BTreeMap::new(),
            unplaced: BTreeSet::new(),
            again: BTreeMap::new(),
            removal,
        };
        fleet.dormant = saved.into_iter().map(|saved| (saved.instance.clone(), saved)).collect();
        for saved in fleet.dormant.values().filter(|saved| saved.program.is_some()) {
            match &saved.volumes {
                // What has outlived the program's first process must not run beside a successor.
                _ if adopt_program(saved).is_none() => {
                    kill_strays(INSTANCE_VARIABLE, saved.instance.as_str());
                }
                Some(set) => fleet.context.storage.volumes.reserve(&saved.instance, set),
                None => {}
            }
        }
        for order in known {
            fleet.obey(order);
        }
        let left = std::mem::take(&mut fleet.dormant);
        for (instance, saved) in left {
            fleet.unplaced.insert(instance.clone());
            if adopt_program(&saved).is_some() {
                info!(%instance, cluster = %saved.cluster, "taken over before its placement is known");
                fleet.start(saved, DesiredState::Run);
            } else {
                fleet.dormant.insert(instance, saved);
            }
        }
        Ok(fleet)
    }

    /// Follows `orders` until the drain. `leaving` has started by then if no other process runs the host next.
    pub(crate) async fn run(
        mut self,
        mut orders: mpsc::Receiver<InstanceCommand>,
        drain: Drain,
        leaving: Drain,
    ) {
        let orphans_due = tokio::time::sleep(Duration::from_millis(self.context.config.orphan_grace_ms));
        tokio::pin!(orphans_due);
        let mut orphans_left = true;
        self.removal.mark_changed();
        loop {
            tokio::select! {
                () = drain.draining() => break,
                Some(order) = orders.recv() => self.obey(order),
                Ok(()) = self.removal.changed() => self.follow_removal(),
                Some(ended) = self.tasks.join_next() => self.task_ended(ended),
                () = &mut orphans_due, if orphans_left => {
                    orphans_left = false;
                    self.drop_orphans();
                }
                else => break,
            }
        }
        if self.context.config.stop_instances_on_exit && leaving.is_draining() {
            self.halt().await;
        }
        // Dropping the tasks leaves the processes running, for the next run to adopt.
    }

    fn is_removed(&self) -> bool {
        *self.removal.borrow() == RemovalState::Removed
    }

    /// Stops all instances of a removed node. Their volumes stay.
    fn follow_removal(&mut self) {
        if self.is_removed() {
            let all: Vec<InstanceId> = self.members.keys().chain(self.dormant.keys()).cloned().collect();
            for instance in &all {
                self.remove(Kind::INSTANCE, instance);
            }
        }
    }

    fn obey(&mut self, order: InstanceCommand) {
        match order {
            InstanceCommand::Place(_) if self.is_removed() => {}
            InstanceCommand::Place(assignment) => self.place(assignment),
            InstanceCommand::Remove(kind, instance) => self.remove(kind, &instance),
        }
    }

    fn place(&mut self, assignment: Box<Assignment>) {
        let (instance, want) = (assignment.instance.clone(), assignment.want);
        self.unplaced.remove(&instance);
        if let Some(member) = self.members.get(&instance) {
            if member.is_closed() {
                self.again.insert(instance, assignment);
            } else {
                tell(member, Event::DesiredState(assignment.want));
            }
            return;
        }
        let saved = match (self.dormant.remove(&instance), assignment.spec) {
            (Some(saved), _) => InstanceRecord {
                has_new_volumes: saved.has_new_volumes && !assignment.volumes_exist,
                ..saved
            },
            (None, spec) => {
                let why = spec.as_ref().err().cloned();
                let inherited_hostname = assignment.inherited_hostname.clone();
                let Assignment { cluster, revision, calls, is_job, build, volumes, volumes_exist, .. } =
                    *assignment;
                let new = InstanceRecord::new(instance, cluster, revision, spec.unwrap_or_default(), calls);
                let has_new_volumes = volumes.is_some() && !volumes_exist;
                // The steps of a Dockerfile are root in the network of their job.
                let makes_image = build.as_ref().is_some_and(|order| order.recipe.makes_image);
                let is_isolated =
                    makes_image || self.context.runtime.network.isolates(assignment.isolate_by_default);
                let saved = InstanceRecord {
                    is_job,
                    build,
                    is_isolated,
                    has_service_address: assignment.has_service_address,
                    inherited_hostname,
                    hostname_region: assignment.hostname_region,
                    adopts_files: assignment.adopts_files,
                    volumes,
                    has_new_volumes,
                    takes_over: volumes_exist,
                    ..new
                };
                if let Some(why) = why {
                    self.refuse(&saved, why);
                    return;
                }
                saved
            }
        };
        self.start(saved, want);
    }

    fn remove(&mut self, kind: Kind, instance: &InstanceId) {
        self.again.remove(instance);
        self.unplaced.remove(instance);
        if let Some(member) = self.members.get(instance) {
            tell(member, Event::DesiredState(DesiredState::Gone));
        } else if let Some(saved) = self.dormant.remove(instance) {
            // The program has ended, but its sidecar may still run.
            self.start(saved, DesiredState::Gone);
        } else {
            // The placement was rejected before: withdraw the report about it.
            (self.context.reporting.reporter)(Report::Withdraw(kind, instance.clone()));
        }
    }

    fn start(&mut self, saved: InstanceRecord, want: DesiredState) {
        if self.members.len() >= self.context.config.instances_max {
            let why = format!("this host has {} instances, which is its limit", self.members.len());
            self.refuse(&saved, why);
            return;
        }
        match Instance::new(Arc::clone(&self.context), saved.clone(), want) {
            Ok((member, events)) => {
                self.members.insert(saved.instance, events);
                self.tasks.spawn(member.run());
            }
            Err(cause) => {
                self.refuse(&saved, format!("the host can't make the instance's folder: {cause}"));
            }
        }
    }

    fn refuse(&self, saved: &InstanceRecord, why: String) {
        self.context.reporting.metrics.bad_placements.inc();
        error!(instance = %saved.instance, cluster = %saved.cluster, %why, "placement refused");
        let last_exit = record::Exit {
            status: -1,
            at_ms: clock::unix_ms(),
            start_error: why.clone(),
            ..Default::default()
        };
        let state = record::Instance {
            instance: saved.instance.to_string(),
            cluster: saved.cluster.to_string(),
            revision: saved.revision.clone(),
            state: record::instance::State::Exited.into(),
            last_exit: Some(last_exit),
            detail: why,
            ..Default::default()
        };
        (self.context.reporting.reporter)(Report::Instance(saved.report_kind(), Box::new(state)));
    }

    fn task_ended(&mut self, ended: Result<InstanceId, tokio::task::JoinError>) {
        match ended {
            Ok(instance) => {
                self.members.remove(&instance);
                if let Some(assignment) = self.again.remove(&instance) {
                    self.place(assignment);
                }
            }
            Err(cause) => {
                error!(%cause, "an instance's task failed; its processes go on and are taken over again");
                self.take_over_failed();
            }
        }
    }

    /// Restarts instances whose task panicked, from their saved state.
    fn take_over_failed(&mut self) {
        let failed: Vec<InstanceId> = self
            .members
            .iter()
            .filter(|(_, events)| events.is_closed())
            .map(|(instance, _)| instance.clone())
            .collect();
        let Ok((saved, _)) = state::load(&self.context.storage.data_dir) else { return };
        for saved in saved.into_iter().filter(|saved| failed.contains(&saved.instance)) {
            self.members.remove(&saved.instance);
            self.start(saved, DesiredState::Run);
        }
    }

    fn drop_orphans(&mut self) {
        for instance in std::mem::take(&mut self.unplaced) {
            warn!(%instance, "it runs here and is not placed here: stopped");
            let kind = self.dormant.get(&instance).map_or(Kind::INSTANCE, InstanceRecord::report_kind);
            self.remove(kind, &instance);
        }
    }

    async fn halt(mut self) {
        let grace_ms = self.context.config.exit_grace_ms;
        for member in self.members.values() {
            tell(member, Event::Halt { grace_ms });
        }
        let all = async { while self.tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(Duration::from_millis(grace_ms) + HALT_SLACK, all).await.is_err() {
            error!("not every instance ended in time; killing what is left");
            self.tasks.shutdown().await;
            let data_dir = self.context.storage.data_dir.clone();
            let _killed = tokio::task::spawn_blocking(move || kill_leftovers(&data_dir)).await;
        }
    }
}

fn is_running(process: Option<&SavedProcess>) -> bool {
    process.is_some_and(|process| procfs::is_alive(process.pid, process.start_time))
}

/// Whether no process of an earlier run is left, as after a boot.
pub(crate) fn has_booted(data_dir: &Path) -> io::Result<bool> {
    let (saved, _) = state::load(data_dir)?;
    Ok(!saved.iter().any(|saved| is_running(saved.program.as_ref()) || is_running(saved.sidecar.as_ref())))
}

/// Sends an event without waiting. If the instance's inbox is full, a task delivers it later.
fn tell(member: &mpsc::Sender<Event>, event: Event) {
    if let Err(mpsc::error::TrySendError::Full(event)) = member.try_send(event) {
        let member = member.clone();
        tokio::spawn(async move {
            let _ended = member.send(event).await;
        });
    }
}

/// Cleans up a folder whose state is damaged. Its name identifies the processes to end.
fn clear_unreadable(folder: &Path) {
    let Some(instance) = folder.file_name().and_then(|name| name.to_str()?.parse::<InstanceId>().ok()) else {
        return;
    };
    warn!(%instance, "its state cannot be read; what it left is ended");
    kill_strays(INSTANCE_VARIABLE, instance.as_str());
    kill_strays(SIDECAR_VARIABLE, instance.as_str());
    remove_folder(folder);
}

/// Kills every instance and sidecar that a host on `data_dir` left running, with their process groups. Returns the
/// number of processes. For `atoll dev`, after it was itself killed. The host must not be running.
pub fn kill_leftovers(data_dir: &Path) -> io::Result<usize> {
    let (saved, _) = state::load(data_dir)?;
    let mut killed = 0;
    for saved in saved {
        for process in [&saved.program, &saved.sidecar].into_iter().flatten() {
            if procfs::is_alive(process.pid, process.start_time) {
                signal_group(process.pid, Signal::KILL);
                killed += 1;
            }
        }
        killed += kill_strays(INSTANCE_VARIABLE, saved.instance.as_str());
        killed += kill_strays(SIDECAR_VARIABLE, saved.instance.as_str());
    }
    Ok(killed)
}

#[cfg(test)]
mod tests;
