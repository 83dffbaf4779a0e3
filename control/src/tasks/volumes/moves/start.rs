//! The part of a move after its commit: the instance starts on the target, or the target gives its copy up again.

use super::MoveTask;
use super::stream::{MoveError, command};
use crate::apps::volume_moves::MoveEvent;
use crate::state::store::objects::VolumeMove;
use crate::state::world::{InstanceState, ObservedInstance};
use atoll_wire::node::volume_command::Kind;
use std::time::Duration;
use tokio::time::{Instant, sleep};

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
        while let Some(instance) = self.instance_on_target(now) {
            if let Err(error) = self.moves.check_member(&now.to.host) {
                return MoveEvent::TargetLost(error.to_string());
            }
            let world = self.moves.world.borrow().clone();
            let seen = world.instances.get(&instance.instance).filter(|_| world.is_alive(&now.to.host));
            match seen.and_then(|seen| verdict(seen, began.elapsed())) {
                Some(Ok(())) => break,
                Some(Err(why)) => {
                    return MoveEvent::StartFailed(format!(
                        "the program does not start on host {}: {why}",
                        now.to.host
                    ));
                }
                None => sleep(LOOK_EVERY).await,
            }
        }
        MoveEvent::Serves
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
fn verdict(seen: &ObservedInstance, waited: Duration) -> Option<Result<(), String>> {
    if seen.state == InstanceState::Healthy {
        return Some(Ok(()));
    }
    let exit = seen.facts.last_exit.as_ref();
    let output = exit.and_then(|exit| exit.output_tail.lines().next_back()).map(|line| format!(" ({line})"));
    let has_failed =
        (seen.facts.restarts >= RESTARTS_MAX && seen.state == InstanceState::Exited) || waited > START_WITHIN;
    has_failed.then(|| Err(format!("{}{}", seen.facts.detail, output.unwrap_or_default())))
}
