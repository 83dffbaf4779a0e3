//! Reads the last output of an instance that fails its deploy, before the instance is removed together with its output.

use crate::state::attach::{Answers, AttachedNodes};
use crate::state::store::objects::{Cause, Deploy, KeptLine};
use crate::state::world::World;
use atoll_model::{InstanceId, NodeName, ObjectId};
use atoll_wire::node::{LogLine, NodeMessage, ReadLogs, node_message::Answer};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::mpsc;

/// Maximum wait for the host. The end of the failed deploy waits as long.
const READ_WITHIN: Duration = Duration::from_secs(1);
/// How much output is kept: the last lines, within both limits.
const LINES_MAX: u32 = 100;
const BYTES_MAX: usize = 16 << 10;
/// Queue capacity for outputs on their way to the loop.
const READ_MAX: usize = 64;

/// The output for each failed deploy; `None` while it is being read.
#[derive(Debug)]
pub(super) struct Outputs {
    of: BTreeMap<ObjectId, Option<Vec<KeptLine>>>,
    sender: mpsc::Sender<(ObjectId, Vec<KeptLine>)>,
    receiver: mpsc::Receiver<(ObjectId, Vec<KeptLine>)>,
}

impl Outputs {
    pub(super) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(READ_MAX);
        Self { of: BTreeMap::new(), sender, receiver }
    }

    /// Returns the last output of the instance that failed a deploy; `None` while it is being read.
    pub(super) fn of(
        &mut self,
        attached: &AttachedNodes,
        world: &World,
        deploy: &Deploy,
        cause: &Cause,
    ) -> Option<Vec<KeptLine>> {
        if let Some(read) = self.of.get(&deploy.id) {
            return read.clone();
        }
        let instance = cause.instance.clone();
        let host = instance.as_ref().and_then(|instance| Some(world.instances.get(instance)?.host.clone()));
        // Without a host to ask, there is no output.
        let (Some(instance), Some(host)) = (instance, host) else { return Some(Vec::new()) };
        self.of.insert(deploy.id.clone(), None);
        let (sender, id, attached) = (self.sender.clone(), deploy.id.clone(), attached.clone());
        tokio::spawn(async move {
            let lines = last_output(&attached, &host, &instance).await;
            // Sending fails only after the loop has ended.
            let _gone = sender.send((id, lines)).await.is_err();
        });
        None
    }

    /// Waits for the next output and keeps it. Cancel-safe.
    pub(super) async fn next(&mut self) {
        if let Some((deploy, lines)) = self.receiver.recv().await {
            self.of.insert(deploy, Some(lines));
        }
    }

    pub(super) fn forget_all_but(&mut self, deploys: &BTreeMap<ObjectId, Deploy>) {
        self.of.retain(|id, _| deploys.contains_key(id));
    }
}

/// Reads the last output of an instance, as far as its host answers soon.
pub(crate) async fn last_output(
    attached: &AttachedNodes,
    host: &NodeName,
    instance: &InstanceId,
) -> Vec<KeptLine> {
    read_output(attached, host, instance, READ_WITHIN).await.unwrap_or_else(|incomplete| incomplete)
}

/// Reads the last output of an instance. An error has the lines that came before its host failed to answer.
pub(crate) async fn read_output(
    attached: &AttachedNodes,
    host: &NodeName,
    instance: &InstanceId,
    within: Duration,
) -> Result<Vec<KeptLine>, Vec<KeptLine>> {
    let ask = ReadLogs { instance: instance.to_string(), tail_lines: LINES_MAX, ..ReadLogs::default() };
    let Ok(answers) = attached.read_logs(host, ask) else { return Err(Vec::new()) };
    let mut lines = Vec::new();
    match tokio::time::timeout(within, read(answers, &mut lines)).await {
        Ok(true) => Ok(last(lines)),
        Ok(false) | Err(_) => Err(last(lines)),
    }
}

/// Returns whether all lines came.
async fn read(mut answers: Answers, lines: &mut Vec<LogLine>) -> bool {
    while let Some(NodeMessage { answer, last, .. }) = answers.next().await {
        match answer {
            Some(Answer::LogLines(some)) => lines.extend(some.lines),
            None if last => {}
            _ => return false,
        }
        if last {
            return true;
        }
    }
    false
}

fn last(lines: Vec<LogLine>) -> Vec<KeptLine> {
    let mut bytes = 0;
    let fits = |line: &LogLine| {
        bytes += line.text.len();
        bytes <= BYTES_MAX
    };
    let mut kept: Vec<KeptLine> = lines
        .into_iter()
        .rev()
        .take(LINES_MAX as usize)
        .take_while(fits)
        .map(|line| KeptLine { at_ms: line.at_ms, line: line.text })
        .collect();
    kept.reverse();
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_lines_are_kept_as_far_as_they_fit() {
        let line = |at_ms: u64| LogLine { text: "x".repeat(1_000), at_ms, ..LogLine::default() };
        let kept = last((0..50).map(line).collect());
        let times: Vec<u64> = kept.iter().map(|line| line.at_ms).collect();
        assert_eq!(times, (34..50).collect::<Vec<_>>());
        assert_eq!(last(vec![LogLine { text: "x".repeat(BYTES_MAX + 1), ..LogLine::default() }]), Vec::new());
    }
}
