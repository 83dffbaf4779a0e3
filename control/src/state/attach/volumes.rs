//! Asks a host which volumes and retained data it has.

use super::{AskError, AttachedNodes};
use atoll_model::NodeName;
use atoll_wire::node::{
    HostVolumes, ListRetainedData, ListVolumes, RetainedData, control_message::Ask, node_message::Answer,
};
use std::time::Duration;

impl AttachedNodes {
    pub(crate) async fn list_volumes(
        &self,
        host: &NodeName,
        within: Duration,
    ) -> Result<Vec<HostVolumes>, AskError> {
        let mut answers = self.ask(host, Ask::ListVolumes(ListVolumes {}))?;
        let message = tokio::time::timeout(within, answers.next()).await.map_err(|_| AskError::Timeout)?;
        match message.and_then(|message| message.answer) {
            Some(Answer::Volumes(answer)) => Ok(answer.sets),
            Some(Answer::Error(error)) => Err(AskError::said(host, error)),
            _ => Err(AskError::Gone),
        }
    }

    /// `prefix` is `org/app/`.
    pub(crate) async fn list_retained_data(
        &self,
        host: &NodeName,
        prefix: &str,
        within: Duration,
    ) -> Result<Vec<RetainedData>, AskError> {
        let mut answers =
            self.ask(host, Ask::ListRetainedData(ListRetainedData { prefix: prefix.to_owned() }))?;
        let message = tokio::time::timeout(within, answers.next()).await.map_err(|_| AskError::Timeout)?;
        match message.and_then(|message| message.answer) {
            Some(Answer::RetainedData(answer)) => Ok(answer.archives),
            Some(Answer::Error(error)) => Err(AskError::said(host, error)),
            _ => Err(AskError::Gone),
        }
    }
}
