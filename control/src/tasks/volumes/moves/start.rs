//! The part of a move after its commit: the instance starts on the target, or the target gives its copy up again.

use super::MoveTask;
use super::stream::{MoveError, command};
use crate::apps::volume_moves::MoveEvent;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Revision, VolumeMove};
use crate::state::world::{InstanceState, ObservedInstance};
use atoll_wire::node::volume_command::Kind;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long the program has to become healthy. A database may have a log to replay.
const START_WITHIN: Duration = Duration::from_secs(600);
/// A program that has been restarted so often is given up.
const RESTARTS_MAX: u32 = 3;
const LOOK_EVERY: Duration = Duration::from_millis(50);

impl MoveTask {
    pub(super) async fn start(&self, now: &VolumeMove) -> Result<(), MoveError> {
        let event = match self.moves.ask(&now.to.host, &self.set.id, command(Kind::Activate)).await {
            Ok(()) => self.watch_start(now).await,
            Err(error @ (MoveError::Missing(_) | MoveError::Removed(_))) => {
                MoveEvent::TargetLost(error.to_string())
            }
            Err(MoveError::Host(why)) => MoveEvent::StartFailed(why),
            // The command may have arrived, so the target has to be heard.
            Err(error) => return Err(error),
        };
        self.note(event).await.map(drop)
    }

    async fn watch_start(&self, now: &VolumeMove) -> MoveEvent {
        let began = Instant::now();
        let revision =
            now.instance.as_ref().map(|instance| RevisionKey(&self.set.cluster, &instance.revision));
        let own_ms = revision.and_then(|key| self.moves.store.get::<Revision>(key)?.spec.min_healthy_ms);
        let min_healthy_ms = own_ms.unwrap_or(self.moves.min_healthy_ms);
        while let Some(instance) = self.instance_on_target(now) {
            if let Err(error) = self.moves.check_member(&now.to.host) {
                return MoveEvent::TargetLost(error.to_string());
            }
            let world = self.moves.world.borrow().clone();
            let seen = world.instances.get(&instance.instance).filter(|_| world.is_alive(&now.to.host));
            match seen.and_then(|seen| verdict(seen, min_healthy_ms, began, Instant::now())) {
                Some(Ok(())) => return MoveEvent::Serves(min_healthy_ms),
                Some(Err(why)) => {
                    return MoveEvent::StartFailed(format!(
                        "the program does not start on host {}: {why}",
                        now.to.host
                    ));
                }
                None => sleep(LOOK_EVERY).await,
            }
        }
        MoveEvent::Serves(0)
    }

    pub(super) async fn recall(&self, now: &VolumeMove) -> Result<(), MoveError> {
        let event = match self.moves.ask(&now.to.host, &self.set.id, command(Kind::Recall)).await {
            Ok(()) => MoveEvent::Recalled,
            Err(MoveError::HasServed) => MoveEvent::RecallRefused,
            Err(error @ (MoveError::Missing(_) | MoveError::Removed(_))) => {
                MoveEvent::TargetLost(error.to_string())
            }
            Err(error) => return Err(error),
        };
        self.note(event).await.map(drop)
    }
}

/// `None` while the start is under way.
fn verdict(
    seen: &ObservedInstance,
    min_healthy_ms: u64,
    began: Instant,
    now: Instant,
) -> Option<Result<(), String>> {
    if seen.state == InstanceState::Healthy {
        return seen.is_available(min_healthy_ms, now).then_some(Ok(()));
    }
    let exit = seen.facts.last_exit.as_ref();
    let output = exit.and_then(|exit| exit.output_tail.lines().next_back()).map(|line| format!(" ({line})"));
    let has_failed = (seen.facts.restarts >= RESTARTS_MAX && seen.state == InstanceState::Exited)
        || seen.has_failed_permanently()
        || now - began > START_WITHIN;
    has_failed.then(|| Err(format!("{}{}", seen.facts.detail, output.unwrap_or_default())))
}
