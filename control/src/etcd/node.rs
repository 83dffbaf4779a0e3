//! One control node's part in etcd: follows the roster, and keeps its member and its tunnels running.

use super::process::{DATA, EtcdProcess, Start, check_program, remove_folder};
use super::roster::{FOLDER, Member, MemberName, Roster};
use super::tunnel::{MemberStatus, Tunnels};
use crate::direct::DirectCall;
use atoll_gossip::Gossip;
use atoll_identity::Identity;
use atoll_model::{Kind, NodeName};
use atoll_process::files::private_dir;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

const LOOK_EVERY: Duration = Duration::from_millis(250);
const RESTART_AFTER: Duration = Duration::from_secs(2);
/// An etcd that has run for this long has got over why the last one ended.
const STABLE_AFTER: Duration = Duration::from_secs(3);
const CALLS_MAX: usize = 1024;

/// The handle. etcd stops when it is dropped.
#[derive(Debug)]
pub(crate) struct EtcdNode {
    pub(super) data_dir: PathBuf,
    pub(super) tunnels: Arc<Tunnels>,
    /// `None` while the store is a file.
    pub(super) roster: watch::Sender<Option<Roster>>,
    pub(super) problem: watch::Receiver<Option<String>>,
    _stop: DropGuard,
}

impl EtcdNode {
    /// Starts nothing but a task while the store is a file.
    pub(crate) fn start(
        data_dir: &Path,
        name: NodeName,
        identity: Identity,
        gossip: Gossip,
        calls: mpsc::Receiver<DirectCall>,
    ) -> io::Result<Self> {
        let own = MemberName { node: name, epoch: identity.own().epoch.unwrap_or(0) };
        let roster = watch::Sender::new(Roster::load(data_dir)?);
        let folder = data_dir.join(FOLDER);
        let tunnels = Arc::new(Tunnels { own, identity, gossip, folder, roster: roster.subscribe() });
        let (stop, (problem_in, problem)) = (CancellationToken::new(), watch::channel(None));
        let keeper = MemberKeeper {
            data_dir: data_dir.to_owned(),
            tunnels: Arc::clone(&tunnels),
            roster: roster.clone(),
            problem: problem_in,
            process: None,
            next_start: Instant::now(),
            clients: None,
            peers: BTreeMap::new(),
        };
        tokio::spawn(keeper.run(calls, stop.clone()));
        Ok(Self { data_dir: data_dir.to_owned(), tunnels, roster, problem, _stop: stop.drop_guard() })
    }

    /// Whether the store is in etcd.
    pub(crate) fn has_store(&self) -> bool {
        self.roster.borrow().is_some()
    }

    /// Begins an empty cluster of this node alone. The store is not in it before the roster is saved.
    pub(super) async fn found(&self, generation: u64) -> io::Result<Roster> {
        let Tunnels { own, folder, .. } = &*self.tunnels;
        check_program().await.map_err(io::Error::other)?;
        private_dir(folder)?;
        remove_folder(&folder.join(DATA))?;
        let roster = Roster { generation, members: vec![Member { name: own.clone(), learner: false }] };
        self.roster.send_replace(Some(roster.clone()));
        Ok(roster)
    }
}

struct MemberKeeper {
    data_dir: PathBuf,
    tunnels: Arc<Tunnels>,
    roster: watch::Sender<Option<Roster>>,
    problem: watch::Sender<Option<String>>,
    process: Option<(EtcdProcess, Instant)>,
    next_start: Instant,
    clients: Option<AbortOnDropHandle<()>>,
    peers: BTreeMap<MemberName, AbortOnDropHandle<()>>,
}

impl MemberKeeper {
    async fn run(mut self, mut calls: mpsc::Receiver<DirectCall>, stop: CancellationToken) {
        let (mut served, mut ticks) = (JoinSet::new(), tokio::time::interval(LOOK_EVERY));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                Some(call) = calls.recv(), if served.len() < CALLS_MAX => {
                    served.spawn(Arc::clone(&self.tunnels).serve(call, self.status()));
                }
                Some(_) = served.join_next() => {}
                _ = ticks.tick() => if let Err(error) = self.keep().await {
                    self.report(Some(error.to_string()));
                },
            }
        }
        // While the tunnels are still open, so that it can hand its leadership over.
        self.stop_process().await;
    }

    fn status(&self) -> MemberStatus {
        MemberStatus { epoch: self.tunnels.own.epoch, problem: self.problem.borrow().clone() }
    }

    fn report(&self, problem: Option<String>) {
        if self.problem.send_replace(problem.clone()) != problem
            && let Some(problem) = problem
        {
            tracing::error!(problem, "this node's member of etcd does not run; trying again");
        }
    }

    async fn stop_process(&mut self) {
        if let Some((process, _)) = self.process.take() {
            process.stop().await;
        }
    }

    async fn keep(&mut self) -> io::Result<()> {
        let Some(known) = self.roster.borrow().clone() else {
            self.clients = None;
            self.stop_process().await;
            return Ok(());
        };
        let is_saved = super::has_store(&self.data_dir);
        let roster = if is_saved { self.follow(known).await? } else { known };
        if self.clients.is_none() {
            self.clients = Some(self.tunnels.listen_for_clients()?);
        }
        self.keep_peers(&roster)?;
        self.keep_process(&roster, if is_saved { Start::Member } else { Start::NewCluster }).await
    }

    /// Takes the roster that the leader has published, unless it is of an earlier cluster.
    async fn follow(&mut self, known: Roster) -> io::Result<Roster> {
        let entries = self.tunnels.gossip.published(Kind::ETCD_CLUSTER);
        let published = entries.first().and_then(|entry| entry.decode().ok()).map(Roster::of_record);
        let Some(roster) =
            published.filter(|roster| roster.generation >= known.generation && *roster != known)
        else {
            return Ok(known);
        };
        let own = &self.tunnels.own;
        // Control was restored at another node, or this one was taken out as a learner, and may be added again.
        let was_taken_out =
            known.find(own).is_some_and(|member| member.learner) && roster.find(own).is_none();
        if roster.generation > known.generation || was_taken_out {
            self.stop_process().await;
            self.clients = None;
            self.set_aside_data()?;
        }
        roster.save(&self.data_dir)?;
        self.roster.send_replace(Some(roster.clone()));
        Ok(roster)
    }

    fn keep_peers(&mut self, roster: &Roster) -> io::Result<()> {
        for (gone, _listener) in self.peers.extract_if(.., |name, _| roster.find(name).is_none()) {
            let _is_harmless = std::fs::remove_file(self.tunnels.folder.join(gone.peer_socket()));
        }
        for Member { name, .. } in roster.members.iter().filter(|member| member.name != self.tunnels.own) {
            if !self.peers.contains_key(name) {
                self.peers.insert(name.clone(), self.tunnels.listen_for_peer(name)?);
            }
        }
        Ok(())
    }

    async fn keep_process(&mut self, roster: &Roster, start: Start) -> io::Result<()> {
        if let Some((process, started)) = &mut self.process {
            if let Some(why) = process.end() {
                (self.process, self.next_start) = (None, Instant::now() + RESTART_AFTER);
                return Err(io::Error::other(why));
            }
            if started.elapsed() > STABLE_AFTER {
                self.report(None);
            }
            return Ok(());
        }
        if Instant::now() < self.next_start {
            return Ok(());
        }
        let tunnels = Arc::clone(&self.tunnels);
        if roster.find(&tunnels.own).is_none() {
            self.next_start = Instant::now() + RESTART_AFTER;
            check_program().await.map_err(io::Error::other)?;
            self.report(None);
            return Ok(());
        }
        self.process =
            Some((EtcdProcess::start(&tunnels.folder, &tunnels.own, roster, start).await?, Instant::now()));
        Ok(())
    }

    /// Keeps the latest such folder, for an operator who needs what was in it.
    fn set_aside_data(&self) -> io::Result<()> {
        let data = self.tunnels.folder.join(DATA);
        if !data.exists() {
            return Ok(());
        }
        let aside = data.with_extension("replaced");
        tracing::warn!(aside = %aside.display(), "this node is no member of the current etcd; its data is set aside");
        remove_folder(&aside)?;
        std::fs::rename(&data, aside)
    }
}
