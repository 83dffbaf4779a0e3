//! Reads the output of jobs that have ended, before their host removes it.

use crate::state::attach::AttachedNodes;
use crate::state::store::objects::{Job, JobEnd, KeptLine};
use crate::tasks::reconciler::read_output;
use atoll_model::InstanceId;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// How long a host is asked. After a restart of control, gossip tells of a job's end before its host has connected.
const RETRY_WITHIN: Duration = Duration::from_secs(45);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Maximum wait for one answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// A job with its last lines, and its end unless that is stored already.
pub(super) type JobWithOutput = (Job, Option<JobEnd>, Vec<KeptLine>);

/// The reads that are under way.
#[derive(Debug, Default)]
pub(super) struct OutputReads {
    pub(super) of: BTreeSet<InstanceId>,
    pub(super) tasks: JoinSet<JobWithOutput>,
}

impl OutputReads {
    pub(super) fn start(&mut self, attached: &AttachedNodes, job: &Job, end: Option<JobEnd>) {
        let (attached, job) = (attached.clone(), job.clone());
        self.of.insert(job.id.clone());
        self.tasks.spawn(async move {
            let output = read(&attached, &job, end.as_ref()).await;
            (job, end, output)
        });
    }
}

/// A job that was stopped is asked for once: later jobs wait for it, and most of its output is stored already.
async fn read(attached: &AttachedNodes, job: &Job, end: Option<&JobEnd>) -> Vec<KeptLine> {
    let Some(place) = &job.place else { return Vec::new() };
    let deadline = Instant::now() + RETRY_WITHIN;
    loop {
        match (read_output(attached, &place.host, &job.id, ANSWER_WITHIN).await, end) {
            (Ok(lines), _) => return lines,
            (Err(_), None) => return Vec::new(),
            (Err(mut lines), Some(end)) if Instant::now() >= deadline => {
                let line = format!("atoll: host {} did not send the job's output", place.host);
                lines.push(KeptLine { at_ms: end.at_ms, line });
                return lines;
            }
            (Err(_), Some(_)) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}
