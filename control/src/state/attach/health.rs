//! Asks a node for the state of its machine and its network.

use super::{AskError, AttachedNodes};
use atoll_model::NodeName;
use atoll_wire::Message as _;
use atoll_wire::node::{
    Health, PathResults, PathTarget, ProbePaths, ReadHealth, control_message::Ask, node_message::Answer,
};
use std::time::Duration;

/// The answers of all nodes are in memory at once.
const ANSWER_BYTES_MAX: usize = 16 * 1024;

impl AttachedNodes {
    pub(crate) async fn read_health(&self, node: &NodeName, within: Duration) -> Result<Health, AskError> {
        let mut answers = self.ask(node, Ask::ReadHealth(ReadHealth {}))?;
        let message = tokio::time::timeout(within, answers.next()).await.map_err(|_| AskError::Timeout)?;
        let message = message.ok_or(AskError::Gone)?;
        if message.encoded_len() > ANSWER_BYTES_MAX {
            return Err(AskError::Node("the node's answer is too long".to_owned()));
        }
        match message.answer {
            Some(Answer::Health(health)) => Ok(health),
            Some(Answer::Error(error)) => Err(AskError::said(node, error)),
            _ => Err(AskError::Gone),
        }
    }

    /// Has a node connect to ports of others.
    pub(crate) async fn probe_paths(
        &self,
        node: &NodeName,
        targets: Vec<PathTarget>,
        within: Duration,
    ) -> Result<PathResults, AskError> {
        let mut answers = self.ask(node, Ask::ProbePaths(ProbePaths { targets }))?;
        let message = tokio::time::timeout(within, answers.next()).await.map_err(|_| AskError::Timeout)?;
        match message.and_then(|message| message.answer) {
            Some(Answer::Paths(results)) => Ok(results),
            Some(Answer::Error(error)) => Err(AskError::said(node, error)),
            _ => Err(AskError::Gone),
        }
    }
}
