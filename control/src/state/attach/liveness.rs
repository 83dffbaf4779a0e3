//! Finds out sooner than the connection's keep-alive whether a node, or its container engine, still answers.

use super::{AskError, AttachedNodes, lock, serve_answer};
use atoll_model::NodeName;
use atoll_wire::node::{CheckEngine, ControlMessage, control_message::Ask};
use std::time::{Duration, Instant};

/// How long a ping may go unanswered, and the longest time for which a message proves that its node answers.
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// Longer than the host's own wait for its engine.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(20);

/// The last signs of life on one connection.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    heard_at: Option<Instant>,
    /// When the ping was sent that no message has followed yet.
    pinged_at: Option<Instant>,
    engine_heard_at: Option<Instant>,
    is_checking_engine: bool,
}

impl Liveness {
    pub(super) const fn note_message(&mut self, now: Instant) {
        (self.heard_at, self.pinged_at) = (Some(now), None);
    }

    fn is_silent(&self, now: Instant) -> bool {
        self.pinged_at.is_some_and(|at| now - at >= PING_TIMEOUT)
    }
}

fn is_recent(heard_at: Option<Instant>, within: Duration) -> bool {
    heard_at.is_some_and(|at| at.elapsed() < within.min(PING_TIMEOUT))
}

impl AttachedNodes {
    /// Whether the node is connected, and has left no ping unanswered.
    pub(crate) fn is_responsive(&self, node: &NodeName) -> bool {
        let line = lock(&self.0).lines.get(node).cloned();
        line.is_some_and(|line| !lock(&line.liveness).is_silent(Instant::now()))
    }

    /// Whether a connected node has not answered `within` the last moments. It is then pinged for a later call.
    pub(crate) fn awaits_ping(&self, node: &NodeName, within: Duration) -> bool {
        let Some(line) = lock(&self.0).lines.get(node).cloned() else { return false };
        let (mut liveness, now) = (lock(&line.liveness), Instant::now());
        if is_recent(liveness.heard_at, within) {
            return false;
        }
        if liveness.pinged_at.is_none() {
            liveness.pinged_at = Some(now);
            // Nodes of every version answer an empty question. A full queue has questions that they answer, too.
            let _full = line.to_node.try_send(Ok(ControlMessage { id: 0, ask: None })).is_err();
        }
        true
    }

    /// The same for a host's container engine. A host whose engine fails the check stops announcing it.
    pub(crate) fn awaits_engine(&self, host: &NodeName, within: Duration) -> bool {
        let Some(line) = lock(&self.0).lines.get(host).cloned() else { return false };
        let mut liveness = lock(&line.liveness);
        if is_recent(liveness.engine_heard_at, within) {
            return false;
        }
        if !std::mem::replace(&mut liveness.is_checking_engine, true) {
            drop(liveness);
            let (answers, host) = (self.ask(host, Ask::CheckEngine(CheckEngine {})), host.clone());
            tokio::spawn(async move {
                let result = async { serve_answer(answers?, ENGINE_TIMEOUT).await }.await;
                let is_confirmed = match result.map_err(|error| error.of_node(&host)) {
                    // COMPAT(3a0bc0ae): its hosts don't know the question.
                    Ok(()) | Err(AskError::TooOld(_)) => true,
                    Err(error) => {
                        tracing::warn!(%host, %error, "the container engine does not answer, so no container is stopped");
                        false
                    }
                };
                let mut liveness = lock(&line.liveness);
                (liveness.engine_heard_at, liveness.is_checking_engine) =
                    (is_confirmed.then(Instant::now), false);
            });
        }
        true
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_wire::node::NodeMessage;

    #[test]
    fn a_node_is_pinged_once_and_is_silent_until_it_answers() {
        let (attached, name) = (AttachedNodes::default(), "cdg1-host".parse::<NodeName>().unwrap());
        let (end, mut questions) = attached.attach(name.clone());
        assert!((0..2).all(|_| attached.awaits_ping(&name, Duration::MAX)));
        assert!(questions.try_recv().is_ok() && questions.try_recv().is_err());
        let is_silent_later = || lock(&end.line.liveness).is_silent(Instant::now() + PING_TIMEOUT);
        assert!(is_silent_later());
        end.deliver(NodeMessage { id: 0, answer: None, last: true });
        assert!(!is_silent_later() && attached.is_responsive(&name));
        assert!(
            attached.awaits_ping(&name, Duration::ZERO),
            "an answer from before the deploy proves nothing"
        );
    }
}
