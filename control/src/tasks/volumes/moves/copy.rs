//! The part of a move before its commit: passes while the service runs, and the last one after it has stopped.

use super::MoveTask;
use super::stream::{MoveError, VolumeStream, command};
use crate::apps::volume_moves::MoveEvent;
use crate::apps::volumes::users;
use crate::state::store::objects::{MovePhase, Placement, PlacementState, VolumeMove};
use crate::state::world::InstanceState;
use atoll_wire::node::VolumeCommand;
use atoll_wire::node::volume_command::Kind;
use atoll_wire::record::instance::Volumes;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A pass this short leaves little for the pause.
const SHORT_PASS: Duration = Duration::from_secs(1);
/// Maximum passes before the switch, for a service that writes nearly as fast as it is copied.
const PASSES_MAX: u32 = 8;
/// The writes of this long can be left to the last pass.
const BACKLOG_MAX: Duration = Duration::from_secs(10);
/// How long the switch waits: for a deploy that replaces the instance, and for the successor's files and image.
const PREPARE_WITHIN: Duration = Duration::from_secs(600);
/// The longest that the service may be stopped for the last pass, with the time that it takes to stop.
const LAST_PASS_WITHIN: Duration = Duration::from_secs(1_800);
const PROGRESS_EVERY: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The streams to both hosts.
struct Transfer<'a> {
    source: VolumeStream,
    target: VolumeStream,
    keeps_owners: bool,
    progress: &'a Progress,
    task: &'a MoveTask,
}

#[derive(Default)]
struct Progress {
    sent_bytes: AtomicU64,
    total_bytes: AtomicU64,
}

impl Progress {
    fn event(&self) -> MoveEvent {
        MoveEvent::Progress {
            sent_bytes: self.sent_bytes.load(Relaxed),
            total_bytes: self.total_bytes.load(Relaxed),
        }
    }
}

impl MoveTask {
    /// Ends with the commit, or with the move undone.
    pub(super) async fn copy(&self, now: &VolumeMove) -> Result<(), MoveError> {
        if self.note(MoveEvent::Began).await? != MovePhase::Copying {
            return Ok(());
        }
        let progress = Progress::default();
        let copied = tokio::select! {
            copied = self.copy_and_stop(now, &progress) => copied,
            error = self.report(&progress) => Err(error),
            why = self.given_up() => Err(MoveError::Switch(why.to_owned())),
        };
        self.note(progress.event()).await?;
        self.note(copied.map_or_else(|error| MoveEvent::Aborted(error.to_string()), |()| MoveEvent::Verified))
            .await
            .map(drop)
    }

    async fn copy_and_stop(&self, now: &VolumeMove, progress: &Progress) -> Result<(), MoveError> {
        let open = |host| VolumeStream::open(&self.moves.attached, host, &self.set.id);
        let (mut source, mut target) = tokio::try_join!(open(&now.from.host), open(&now.to.host))?;
        let identity_json = source.ask(command(Kind::Describe)).await?.identity_json;
        let keeps_owners =
            target.ask(VolumeCommand { identity_json, ..command(Kind::Prepare) }).await?.keeps_owners;
        let mut transfer = Transfer { source, target, keeps_owners, progress, task: self };
        transfer.catch_up().await?;
        let caught_up = Instant::now();
        transfer.watching(self.prepare_successor(now)).await?;
        // Edges that are nearer to the successor's region already let their requests wait there.
        if now.from.region == now.to.region || caught_up.elapsed() > BACKLOG_MAX {
            transfer.catch_up().await?;
        }
        if self.note(MoveEvent::SuccessorPrepared).await? != MovePhase::Switching {
            return Err(MoveError::Switch("it was cancelled".to_owned()));
        }
        let late =
            || MoveError::Switch(format!("the last pass took more than {} s", LAST_PASS_WITHIN.as_secs()));
        tokio::time::timeout(LAST_PASS_WITHIN, transfer.pass(true)).await.map_err(|_| late())?
    }

    /// Places the successor, and waits until gateways know that requests can wait there.
    async fn prepare_successor(&self, now: &VolumeMove) -> Result<(), MoveError> {
        let deadline = Instant::now() + PREPARE_WITHIN;
        while self.note(MoveEvent::CaughtUp).await? != MovePhase::Switching {
            if Instant::now() > deadline {
                return Err(MoveError::Switch(
                    "its instance, or another member of its cluster, was being replaced or starting all the time".to_owned(),
                ));
            }
            sleep(SHORT_PASS).await;
        }
        while let Some(successor) = self.instance_on_target(now) {
            let world = self.moves.world.borrow().clone();
            let seen = world.instances.get(&successor.instance);
            if seen.is_some_and(|seen| seen.facts.volumes() == Volumes::Prepared && seen.facts.holding) {
                sleep(self.moves.settle).await;
                break;
            }
            if Instant::now() > deadline
                || seen.is_some_and(|seen| {
                    matches!(seen.state, InstanceState::Exited | InstanceState::Unhealthy)
                })
            {
                let detail = seen.map_or("its host does not report it", |seen| &seen.facts.detail);
                return Err(MoveError::Switch(format!(
                    "the instance can't start on host {}: {detail}",
                    now.to.host
                )));
            }
            sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    pub(super) fn instance_on_target(&self, now: &VolumeMove) -> Option<Placement> {
        let users = users(self.moves.store.list(&format!("{}/", self.set.cluster)), &self.set.id);
        users.into_iter().find(|user| user.host == now.to.host && user.state == PlacementState::Run)
    }

    async fn report(&self, progress: &Progress) -> MoveError {
        loop {
            sleep(PROGRESS_EVERY).await;
            if let Err(error) = self.note(progress.event()).await {
                return error;
            }
        }
    }

    /// Returns once somebody has cancelled the move, or removes the volumes.
    async fn given_up(&self) -> &'static str {
        let mut revisions = self.moves.store.revisions();
        loop {
            match self
                .current()
                .filter(|set| set.active_move().is_some_and(|now| now.phase.is_before_commit()))
            {
                Some(set) if set.removing => return "the volumes are being removed",
                Some(_) if revisions.changed().await.is_ok() => {}
                _ => return "it was cancelled",
            }
        }
    }
}

impl Transfer<'_> {
    async fn catch_up(&mut self) -> Result<(), MoveError> {
        let mut before = None;
        for number in 1.. {
            let began = Instant::now();
            self.pass(false).await?;
            if has_caught_up(number, before.replace(began.elapsed()), began.elapsed()) {
                break;
            }
        }
        Ok(())
    }

    async fn pass(&mut self, is_last: bool) -> Result<(), MoveError> {
        let pass = VolumeCommand { is_last, keeps_owners: self.keeps_owners, ..VolumeCommand::default() };
        let (progress, task, began) = (self.progress, self.task, Instant::now());
        let count = |bytes| {
            progress.sent_bytes.fetch_add(bytes, Relaxed);
            task.moves.metrics.relayed_bytes.inc_by(bytes);
        };
        let reply = self.source.send_pass(&mut self.target, pass, &count).await?;
        progress.total_bytes.store(reply.total_bytes, Relaxed);
        tracing::info!(volumes = %task.set.id, is_last, sent_bytes = reply.sent_bytes, took = ?began.elapsed(), "a pass is verified");
        Ok(())
    }

    /// Waits for something, unless a host goes away first.
    async fn watching(&mut self, wait: impl Future<Output = Result<(), MoveError>>) -> Result<(), MoveError> {
        tokio::select! {
            done = wait => done,
            error = self.source.lost() => Err(error),
            error = self.target.lost() => Err(error),
        }
    }
}

/// Each pass sends what was written during the one before. Another one is of use while they get clearly shorter.
fn has_caught_up(passes: u32, before: Option<Duration>, last: Duration) -> bool {
    last <= SHORT_PASS || passes >= PASSES_MAX || before.is_some_and(|before| last > before * 3 / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_go_on_while_they_get_shorter() {
        let seconds = Duration::from_secs;
        for (passes, before, last, expected) in [
            (1, None, 0, true),
            (1, None, 60, false),
            (2, Some(60), 9, false),
            (3, Some(9), 8, true),
            (PASSES_MAX, Some(9), 2, true),
        ] {
            assert_eq!(
                has_caught_up(passes, before.map(seconds), seconds(last)),
                expected,
                "{before:?} {last}"
            );
        }
    }
}
