//! The leader's part in etcd: moves the store there when a second control node has joined, and keeps the members in step
//! with the control nodes.

use super::node::EtcdNode;
use super::plan::{self, Candidate, MemberChange};
use super::roster::{Member, MemberName, RECORD_KEY, Roster, store_url};
use super::tunnel::MemberStatus;
use crate::direct::{self, Call};
use crate::metrics::EtcdMetrics;
use crate::state::cluster_status::ClusterStatus;
use crate::state::store::objects::Node;
use crate::state::store::{EtcdConfig, EtcdMember, EtcdMembers, EtcdPlace, Leader, Store, StoreError};
use atoll_doctor::platform::{EtcdRole, EtcdSeat};
use atoll_model::{Kind, Role};
use atoll_process::Drain;
use atoll_process::clock::unix_ms;
use atoll_wire::record::EtcdCluster;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::sync::watch;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// While all is as it should be.
const LOOK_RARELY: Duration = Duration::from_secs(3);
const MOVE_AGAIN_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct EtcdUpkeep {
    pub node: EtcdNode,
    pub own: Leader,
    /// Fingerprint of the mesh CA's first root.
    pub platform: String,
    pub store: Store,
    pub status: ClusterStatus,
    pub replaced: watch::Sender<bool>,
    pub metrics: EtcdMetrics,
}

/// A control node, and why its member does not work.
type Report = (MemberName, Option<String>);

impl EtcdUpkeep {
    /// Runs until the drain starts, and lets etcd stop once the store is closed.
    pub(crate) async fn run(self, drain: Drain) {
        tokio::select! {
            () = drain.draining() => {}
            () = self.keep() => {}
        }
        self.store.close().await;
    }

    async fn keep(&self) {
        let mut members = None;
        loop {
            let reports = self.survey().await;
            let pause = match self.node.has_store() {
                true => self.keep_members(&mut members, reports).await,
                false => self.keep_file(reports).await,
            };
            tokio::time::sleep(pause).await;
        }
    }

    async fn survey(&self) -> Vec<Report> {
        let nodes = self
            .store
            .list::<Node>("")
            .into_iter()
            .filter(|node| !node.removed && node.roles.has(Role::Control));
        let names = nodes.map(|node| MemberName { node: node.name, epoch: node.epoch });
        join_all(names.map(async |name| (name.clone(), self.problem_of(&name).await))).await
    }

    async fn problem_of(&self, name: &MemberName) -> Option<String> {
        let tunnels = &self.node.tunnels;
        if *name == tunnels.own {
            return self.node.problem.borrow().clone();
        }
        if !tunnels.is_alive(&name.node) {
            return Some("the node is gone".to_owned());
        }
        let status = async { direct::read_reply(tunnels.call(&name.node, Call::EtcdStatus).await?).await };
        match status.await {
            Ok(MemberStatus { epoch, .. }) if epoch != name.epoch => {
                Some("it has an earlier identity".to_owned())
            }
            Ok(MemberStatus { problem, .. }) => problem,
            Err(error) => Some(format!("the leader can't reach it: {error}")),
        }
    }

    /// Moves the store once another control node can follow it.
    async fn keep_file(&self, mut reports: Vec<Report>) -> Duration {
        let own = &self.node.tunnels.own;
        let mut pause = LOOK_EVERY;
        if reports.len() > 1
            && let Err(error) = self.dissolve_former_cluster().await
        {
            tracing::warn!(%error, "the roster of etcd could not be emptied; trying again");
        }
        if reports.iter().any(|(name, problem)| name != own && problem.is_none()) {
            let Err(error) = self.move_store().await else { return Duration::ZERO };
            let detail =
                self.node.problem.borrow().clone().map(|problem| format!("; {problem}")).unwrap_or_default();
            self.node.roster.send_replace(None);
            tracing::error!(%error, detail, "the store could not move to etcd, and stays in its file");
            let problem = format!("the store can't move to etcd: {error}{detail}");
            reports
                .iter_mut()
                .filter(|(name, _)| name == own)
                .for_each(|report| report.1 = Some(problem.clone()));
            pause = MOVE_AGAIN_AFTER;
        }
        self.show(&Roster::default(), if reports.len() > 1 { &reports } else { &[] });
        pause
    }

    /// Publishes a roster without members. Control nodes that return after a restore could otherwise form a quorum of
    /// the former cluster, and acknowledge changes that are discarded once the store has moved.
    async fn dissolve_former_cluster(&self) -> Result<(), StoreError> {
        if self.stored_roster().is_some_and(|roster| roster.members.is_empty()) {
            return Ok(());
        }
        self.store_roster(EtcdCluster { generation: self.next_generation(), members: Vec::new() }).await
    }

    fn stored_roster(&self) -> Option<EtcdCluster> {
        self.store.desired_body(Kind::ETCD_CLUSTER, "", RECORD_KEY)
    }

    async fn store_roster(&self, record: EtcdCluster) -> Result<(), StoreError> {
        let stored = self.store.change(move |change| {
            Ok::<_, StoreError>(change.desire(Kind::ETCD_CLUSTER, "", RECORD_KEY, &record))
        });
        stored.await.map(drop)
    }

    /// A restored store has the roster of the cluster that the next one replaces.
    fn next_generation(&self) -> u64 {
        unix_ms().max(self.stored_roster().map_or(0, |earlier| earlier.generation + 1))
    }

    async fn move_store(&self) -> Result<(), StoreError> {
        let founded = self.node.found(self.next_generation()).await;
        let roster = founded.map_err(|error| StoreError::Broken(error.to_string()))?;
        let (data_dir, url) = (self.node.data_dir.clone(), store_url(&self.node.data_dir));
        let place = EtcdPlace { store: &url, config: &EtcdConfig::default(), platform: &self.platform };
        let switch = move || {
            // If only the folder's sync fails, the next start finds the roster all the same.
            roster
                .save(&data_dir)
                .or_else(|error| if super::has_store(&data_dir) { Ok(()) } else { Err(error) })?;
            // COMPAT(bc98f79): the roster decides. This only keeps an earlier version from using the outdated file.
            let file = data_dir.join("control.redb");
            let _stays = std::fs::rename(&file, file.with_added_extension("moved"));
            Ok(())
        };
        let mut lost = self.store.move_to_etcd(&place, &self.own, switch).await?;
        tracing::info!("the store has moved to etcd");
        let replaced = self.replaced.clone();
        tokio::spawn(async move {
            if lost.wait_for(|lost| *lost).await.is_ok() {
                replaced.send_replace(true);
            }
        });
        Ok(())
    }

    async fn keep_members(&self, members: &mut Option<EtcdMembers>, reports: Vec<Report>) -> Duration {
        let changed = async {
            let members = match members {
                Some(members) => members,
                None => members.insert(EtcdMembers::new(&store_url(&self.node.data_dir))?),
            };
            self.change_members(members, &reports).await
        };
        self.show(&self.node.roster.borrow().clone().unwrap_or_default(), &reports);
        match changed.await {
            Ok(true) => Duration::ZERO,
            Ok(false) => LOOK_RARELY,
            Err(error) => {
                // etcd refuses changes for some seconds after the last one, and until a learner has caught up.
                tracing::info!(%error, "etcd's members were not changed; trying again");
                LOOK_EVERY
            }
        }
    }

    /// Publishes the members, and makes one change if one is due. Returns whether it has.
    async fn change_members(
        &self,
        members: &mut EtcdMembers,
        reports: &[Report],
    ) -> Result<bool, StoreError> {
        let member = |found: &EtcdMember| {
            let name = MemberName::of_peer_url(found.peer_urls.first()?)?;
            Some((Member { name, learner: found.is_learner }, found.id))
        };
        let mut listed: Vec<(Member, u64)> = members.list().await?.iter().filter_map(member).collect();
        listed.sort();
        let generation = self.node.roster.borrow().as_ref().map_or(0, |roster| roster.generation);
        let roster =
            Roster { generation, members: listed.iter().map(|(member, _)| member.clone()).collect() };
        let record = roster.to_record();
        if self.stored_roster().as_ref() != Some(&record) {
            self.store_roster(record).await?;
        }
        self.show(&roster, reports);
        let candidate =
            |(name, problem): &Report| Candidate { name: name.clone(), is_ready: problem.is_none() };
        let staying = reports.iter().filter(|(name, _)| !self.status.is_leaving(&name.node));
        let Some(change) = plan::next(&roster.members, &Vec::from_iter(staying.map(candidate))) else {
            return Ok(false);
        };
        let id = |name: &MemberName| {
            listed.iter().find(|(member, _)| member.name == *name).map_or(0, |(_, id)| *id)
        };
        match &change {
            MemberChange::AddLearner(name) => members.add_learner(name.peer_url()).await?,
            MemberChange::Promote(name) => members.promote(id(name)).await?,
            MemberChange::Remove(name) => members.remove(id(name)).await?,
        }
        tracing::info!(?change, "etcd's members have changed");
        Ok(true)
    }

    fn show(&self, roster: &Roster, reports: &[Report]) {
        let seat = |(name, problem): &Report| EtcdSeat {
            node: name.node.to_string(),
            role: match roster.find(name) {
                Some(Member { learner: false, .. }) => EtcdRole::Voter,
                Some(Member { learner: true, .. }) => EtcdRole::Learner,
                None => EtcdRole::Waiting,
            },
            problem: problem.clone(),
        };
        let seats: Vec<EtcdSeat> = reports.iter().map(seat).collect();
        self.metrics.voters.set(roster.members.iter().filter(|member| !member.learner).count() as i64);
        self.metrics.failing.set(seats.iter().filter(|seat| seat.problem.is_some()).count() as i64);
        self.status.set(seats);
        let voters = roster.members.iter().filter(|member| !member.learner);
        self.status.quorum.send_replace(voters.map(|member| member.name.node.clone()).collect());
    }
}
