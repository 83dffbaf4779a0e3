//! Connections to nodes: control asks over the stream that each node holds open, and the node answers.

mod health;
mod liveness;
mod pools;
mod streams;
mod volumes;

pub(crate) use pools::{PoolExhausted, RequestPool};
pub(crate) use streams::Link;

use atoll_model::{NodeName, ObjectId, OrgName};
use atoll_process::fair_share::{FairPermit, FairSemaphore};
use atoll_wire::node::{
    ArchiveAnswer, ArchiveLog, AskCache, BackUpVolumes, CanServe, Cancel, CertificatesAnswer,
    CheckCertificates, ControlMessage, KeptBackup, More, NodeMessage, PurgeApplied, ReadLogs, ReadStats,
    RemoveVolumes, RestoreVolumes, Stats, control_message::Ask, node_message::Answer,
};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::Status;

/// Queue capacity for messages to a node.
const TO_NODE_MAX: usize = 64;
/// Queue capacity for answers. An ask whose reader falls further behind is cancelled.
const ANSWERS_MAX: usize = 256;
/// Maximum connections of one node that are kept besides its newest.
const DISPLACED_MAX: usize = 4;
/// Maximum open asks at one node.
const ASKS_MAX: usize = 256;
/// The part of those that users' log streams may take. Deploys and backups need the rest.
const LOG_READS_MAX: usize = 192;
/// Flow control for logs: answers that a host may send ahead, each about 16 KiB. Every answer that is read lets the
/// host send another, so a slow reader holds up its hosts instead of filling control's memory.
const LOG_WINDOW: u32 = 4;
/// What earlier versions answer to any question that they don't know.
const UNKNOWN: &str = "this node does not know the question";
/// Maximum size of an edge's answer about its cache.
const CACHE_ANSWER_BYTES_MAX: usize = 512 * 1024;

/// The connections of all attached nodes. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct AttachedNodes(Arc<Mutex<NodeConnections>>);

#[derive(Debug, Default)]
struct NodeConnections {
    lines: BTreeMap<NodeName, Arc<NodeConnection>>,
    /// Connections that are still open although a newer one has their node's name, oldest first: a copy of the node may
    /// have displaced the original, which has no reason to reconnect when the copy stops.
    displaced: BTreeMap<NodeName, Vec<Arc<NodeConnection>>>,
    next: u64,
    pools: pools::RequestPools,
    /// Streams that hosts were asked to open, by their tickets.
    expected: BTreeMap<u64, streams::ExpectedStream>,
}

#[derive(Debug)]
struct NodeConnection {
    number: u64,
    to_node: mpsc::Sender<Result<ControlMessage, Status>>,
    asks: Mutex<PendingQuestions>,
    log_reads: FairSemaphore,
    liveness: Mutex<liveness::Liveness>,
}

#[derive(Debug, Default)]
struct PendingQuestions {
    open: BTreeMap<u64, mpsc::Sender<NodeMessage>>,
    next: u64,
}

/// Why a node gave no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AskError {
    #[error("node {0} is not connected to control")]
    NotAttached(NodeName),
    /// The node has [`ASKS_MAX`] open asks.
    #[error("node {0} has too many questions open")]
    Busy(NodeName),
    #[error("the node did not answer in time")]
    Timeout,
    /// The connection broke, or the node closed its answer early.
    #[error("the node went away before it had answered")]
    Gone,
    /// The error that the node reported.
    #[error("{0}")]
    Node(String),
    /// The node does not know the question.
    #[error("node {0} runs an earlier version of Atoll, which can't do this: update it")]
    TooOld(NodeName),
}

impl AskError {
    /// What a node has answered instead.
    fn said(node: &NodeName, error: String) -> Self {
        if error == UNKNOWN { Self::TooOld(node.clone()) } else { Self::Node(error) }
    }

    /// Tells a node that does not know the question from one that refuses it.
    fn of_node(self, node: &NodeName) -> Self {
        if let Self::Node(error) = self { Self::said(node, error) } else { self }
    }
}

/// Control's end of a node's connection, held by the task that serves its stream.
#[derive(Debug)]
pub(crate) struct LineEnd {
    attached: AttachedNodes,
    node: NodeName,
    line: Arc<NodeConnection>,
}

/// The answers to one ask. Dropping it tells the node to stop.
#[derive(Debug)]
pub(crate) struct Answers {
    id: u64,
    line: Arc<NodeConnection>,
    receiver: mpsc::Receiver<NodeMessage>,
    /// Whether the node waits for [`More`] before it sends further answers.
    windowed: bool,
    /// Whether an answer was read that the node has not been told about yet.
    read: bool,
    ended: bool,
    _permit: Option<FairPermit>,
}

impl AttachedNodes {
    /// Registers a node's new connection. Its previous one gets no more questions while this one is open.
    #[must_use]
    pub(crate) fn attach(&self, node: NodeName) -> (LineEnd, mpsc::Receiver<Result<ControlMessage, Status>>) {
        let (to_node, receiver) = mpsc::channel(TO_NODE_MAX);
        let mut lines = lock(&self.0);
        lines.next += 1;
        let line = Arc::new(NodeConnection {
            number: lines.next,
            to_node,
            asks: Mutex::default(),
            log_reads: FairSemaphore::new("log-reads", LOG_READS_MAX),
            liveness: Mutex::default(),
        });
        if let Some(before) = lines.lines.insert(node.clone(), line.clone()) {
            lock(&before.asks).open.clear();
            let displaced = lines.displaced.entry(node.clone()).or_default();
            displaced.push(before);
            if displaced.len() > DISPLACED_MAX {
                displaced.remove(0).close(Status::aborted("the node has too many connections"));
            }
        }
        (LineEnd { attached: self.clone(), node, line }, receiver)
    }

    /// Whether the node is connected.
    #[must_use]
    pub(crate) fn is_attached(&self, node: &NodeName) -> bool {
        lock(&self.0).lines.contains_key(node)
    }

    /// The number of connected nodes.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        lock(&self.0).lines.len()
    }

    /// The connected nodes.
    #[must_use]
    pub(crate) fn names(&self) -> Vec<NodeName> {
        lock(&self.0).lines.keys().cloned().collect()
    }

    /// Closes a node's connection.
    pub(crate) fn detach(&self, node: &NodeName) {
        let mut lines = lock(&self.0);
        let displaced = lines.displaced.remove(node).unwrap_or_default();
        for line in lines.lines.remove(node).into_iter().chain(displaced) {
            line.close(Status::permission_denied("removed"));
        }
    }

    /// Sends a question to a node.
    pub(crate) fn ask(&self, node: &NodeName, question: Ask) -> Result<Answers, AskError> {
        let line = lock(&self.0).lines.get(node).cloned();
        let line = line.ok_or_else(|| AskError::NotAttached(node.clone()))?;
        let (sender, receiver) = mpsc::channel(ANSWERS_MAX);
        let id = {
            let mut asks = lock(&line.asks);
            if asks.open.len() >= ASKS_MAX {
                return Err(AskError::Busy(node.clone()));
            }
            asks.next += 1;
            let id = asks.next;
            asks.open.insert(id, sender);
            id
        };
        let windowed = matches!(question, Ask::ReadLogs(_));
        let answers = Answers { id, line, receiver, windowed, read: false, ended: false, _permit: None };
        let message = ControlMessage { id, ask: Some(question) };
        match answers.line.to_node.try_send(Ok(message)) {
            Ok(()) => Ok(answers),
            Err(mpsc::error::TrySendError::Full(_)) => Err(AskError::Busy(node.clone())),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(AskError::NotAttached(node.clone())),
        }
    }

    /// Whether an edge can serve a domain from desired state of at least this version. The error says why not.
    #[cfg(test)]
    pub(crate) async fn can_serve(
        &self,
        edge: &NodeName,
        domain: &str,
        version: u64,
        within: Duration,
    ) -> Result<(), AskError> {
        let question = CanServe { domain: domain.to_owned(), version, ..CanServe::default() };
        self.ask_whether_it_serves(edge, question, within).await
    }

    /// Whether an edge can serve a domain. The service may have no instances: see [`CanServe`].
    pub(crate) async fn ask_whether_it_serves(
        &self,
        edge: &NodeName,
        question: CanServe,
        within: Duration,
    ) -> Result<(), AskError> {
        serve_answer(self.ask(edge, Ask::CanServe(question))?, within).await
    }

    /// Whether an edge has applied an app's purges up to `seq`. The error says why that is unknown.
    pub(crate) async fn has_purged(
        &self,
        edge: &NodeName,
        app: &str,
        seq: u64,
        within: Duration,
    ) -> Result<(), AskError> {
        let question = PurgeApplied { app: app.to_owned(), seq };
        serve_answer(self.ask(edge, Ask::PurgeApplied(question))?, within).await
    }

    /// Asks a host to remove an instance's volumes, with their data.
    pub(crate) async fn remove_volumes(
        &self,
        host: &NodeName,
        set: &ObjectId,
        within: Duration,
    ) -> Result<(), AskError> {
        let question = RemoveVolumes { set: set.to_string() };
        serve_answer(self.ask(host, Ask::RemoveVolumes(question))?, within).await
    }

    /// Has a host back up an instance's volumes. Returns the backups that are kept.
    pub(crate) async fn back_up_volumes(
        &self,
        host: &NodeName,
        question: BackUpVolumes,
        within: Duration,
    ) -> Result<Vec<KeptBackup>, AskError> {
        let mut answers = self.ask(host, Ask::BackUpVolumes(question))?;
        let message = tokio::time::timeout(within, answers.next()).await.map_err(|_| AskError::Timeout)?;
        match message.and_then(|message| message.answer) {
            Some(Answer::Backup(answer)) => Ok(answer.kept),
            Some(Answer::Error(error)) => Err(AskError::said(host, error)),
            _ => Err(AskError::Gone),
        }
    }

    /// Has a host move the files of a log to the backup storage.
    pub(crate) async fn archive_log(
        &self,
        host: &NodeName,
        question: ArchiveLog,
        within: Duration,
    ) -> Result<ArchiveAnswer, AskError> {
        let mut answers = self.ask(host, Ask::ArchiveLog(question))?;
        let message = tokio::time::timeout(within, answers.next()).await.map_err(|_| AskError::Timeout)?;
        match message.and_then(|message| message.answer) {
            Some(Answer::Archive(answer)) => Ok(answer),
            Some(Answer::Error(error)) => Err(AskError::said(host, error)),
            _ => Err(AskError::Gone),
        }
    }

    /// Has a host write the files of a backup into new volumes.
    pub(crate) async fn restore_volumes(
        &self,
        host: &NodeName,
        question: RestoreVolumes,
        within: Duration,
    ) -> Result<(), AskError> {
        serve_answer(self.ask(host, Ask::RestoreVolumes(question))?, within)
            .await
            .map_err(|error| error.of_node(host))
    }

    /// Asks an edge about its cache. Returns the answer's JSON unparsed.
    pub(crate) async fn ask_cache(
        &self,
        edge: &NodeName,
        question: AskCache,
        within: Duration,
    ) -> Result<String, AskError> {
        let mut answers = self.ask(edge, Ask::AskCache(question))?;
        let message = tokio::time::timeout(within, answers.next()).await.map_err(|_| AskError::Timeout)?;
        match message.and_then(|message| message.answer) {
            Some(Answer::Cache(answer)) if answer.json.len() > CACHE_ANSWER_BYTES_MAX => {
                Err(AskError::Node("the edge's answer is too long".to_owned()))
            }
            Some(Answer::Cache(answer)) => Ok(answer.json),
            Some(Answer::Error(error)) => Err(AskError::Node(error)),
            _ => Err(AskError::Gone),
        }
    }

    /// Has a node bring its mesh certificates up to date, and try them.
    pub(crate) async fn check_certificates(
        &self,
        node: &NodeName,
        question: CheckCertificates,
        within: Duration,
    ) -> Result<CertificatesAnswer, AskError> {
        let mut answers = self.ask(node, Ask::CheckCertificates(question))?;
        let message = tokio::time::timeout(within, answers.next()).await.map_err(|_| AskError::Timeout)?;
        match message.and_then(|message| message.answer) {
            Some(Answer::Certificates(answer)) => Ok(answer),
            Some(Answer::Error(error)) => Err(AskError::said(node, error)),
            _ => Err(AskError::Gone),
        }
    }

    /// Asks a host for the output of an instance.
    pub(crate) fn read_logs(&self, host: &NodeName, logs: ReadLogs) -> Result<Answers, AskError> {
        self.ask(host, Ask::ReadLogs(ReadLogs { window: LOG_WINDOW, ..logs }))
    }

    /// The same for a user's stream, within the organization's share of that host.
    pub(crate) fn stream_logs(
        &self,
        host: &NodeName,
        org: &OrgName,
        logs: ReadLogs,
    ) -> Result<Answers, AskError> {
        let line =
            lock(&self.0).lines.get(host).cloned().ok_or_else(|| AskError::NotAttached(host.clone()))?;
        let permit = line.log_reads.try_acquire(org.as_str()).ok_or_else(|| AskError::Busy(host.clone()))?;
        let mut answers = self.read_logs(host, logs)?;
        answers._permit = Some(permit);
        Ok(answers)
    }

    /// Takes a permit for a costly request, unless the organization has its share of the pool.
    pub(crate) fn admit(&self, pool: RequestPool, org: &OrgName) -> Result<FairPermit, PoolExhausted> {
        lock(&self.0).pools.admit(pool, org)
    }

    /// Asks a node for its statistics.
    pub(crate) async fn read_stats(
        &self,
        node: &NodeName,
        prefix: &str,
        within: Duration,
    ) -> Result<Stats, AskError> {
        let mut answers = self.ask(node, Ask::ReadStats(ReadStats { prefix: prefix.to_owned() }))?;
        let message = tokio::time::timeout(within, answers.next()).await.map_err(|_| AskError::Timeout)?;
        match message.and_then(|message| message.answer) {
            Some(Answer::Stats(stats)) => Ok(stats),
            Some(Answer::Error(error)) => Err(AskError::Node(error)),
            _ => Err(AskError::Gone),
        }
    }
}

impl LineEnd {
    /// Passes an answer on to the reader that asked.
    pub(crate) fn deliver(&self, message: NodeMessage) {
        lock(&self.line.liveness).note_message(std::time::Instant::now());
        let (id, last) = (message.id, message.last);
        let mut asks = lock(&self.line.asks);
        let Some(sender) = asks.open.get(&id) else { return };
        let lost = sender.try_send(message).is_err();
        if lost || last {
            asks.open.remove(&id);
        }
        if lost && !last {
            drop(asks);
            self.line.cancel(id);
        }
    }
}

impl NodeConnection {
    fn close(&self, why: Status) {
        lock(&self.asks).open.clear();
        let _full = self.to_node.try_send(Err(why)).is_err();
    }

    fn cancel(&self, id: u64) {
        let message = ControlMessage { id, ask: Some(Ask::Cancel(Cancel {})) };
        // This fails only if the node has stopped reading. Its connection ends soon, and the ask with it.
        let _full = self.to_node.try_send(Ok(message)).is_err();
    }

    async fn more(&self, id: u64) {
        let message = ControlMessage { id, ask: Some(Ask::More(More { answers: 1 })) };
        // If the connection is gone, the ask has ended too.
        let _line_gone = self.to_node.send(Ok(message)).await.is_err();
    }
}

impl Drop for LineEnd {
    fn drop(&mut self) {
        lock(&self.line.asks).open.clear();
        let mut lines = lock(&self.attached.0);
        let mut displaced = lines.displaced.remove(&self.node).unwrap_or_default();
        displaced.retain(|line| line.number != self.line.number);
        if lines.lines.get(&self.node).is_some_and(|line| line.number == self.line.number) {
            lines.lines.remove(&self.node);
            lines.lines.extend(displaced.pop().map(|line| (self.node.clone(), line)));
        }
        if !displaced.is_empty() {
            lines.displaced.insert(self.node.clone(), displaced);
        }
    }
}

impl Answers {
    /// Returns the next answer; `None` after the last one, or when the connection breaks. The call also confirms that
    /// the previous answer has been processed. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<NodeMessage> {
        if self.windowed && self.read {
            self.line.more(self.id).await;
        }
        self.read = false;
        let message = self.receiver.recv().await;
        self.read = true;
        self.ended |= message.as_ref().is_none_or(|message| message.last);
        message
    }
}

impl Drop for Answers {
    fn drop(&mut self) {
        if !self.ended {
            lock(&self.line.asks).open.remove(&self.id);
            self.line.cancel(self.id);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Reads a yes-or-no answer. The error says why not.
async fn serve_answer(mut answers: Answers, within: Duration) -> Result<(), AskError> {
    match tokio::time::timeout(within, answers.next()).await {
        Err(_elapsed) => Err(AskError::Timeout),
        Ok(None) => Err(AskError::Gone),
        Ok(Some(message)) => match message.answer {
            Some(Answer::Serve(serve)) if serve.serves => Ok(()),
            Some(Answer::Serve(serve)) => Err(AskError::Node(serve.why_not)),
            Some(Answer::Error(error)) => Err(AskError::Node(error)),
            _ => Err(AskError::Gone),
        },
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_wire::node::ServeAnswer;

    fn answer(id: u64, serves: bool) -> NodeMessage {
        let serve = ServeAnswer { serves, why_not: "no certificate".into() };
        NodeMessage { id, answer: Some(Answer::Serve(serve)), last: true }
    }

    #[tokio::test]
    async fn answers_find_who_asked_and_a_lost_line_is_told() {
        let attached = AttachedNodes::default();
        let node: NodeName = "fra1-edge".parse().unwrap();
        let wait = Duration::from_secs(5);
        let unknown = attached.can_serve(&node, "a", 1, wait).await;
        assert_eq!(unknown, Err(AskError::NotAttached(node.clone())));
        let (end, mut asked) = attached.attach(node.clone());
        let asking = async {
            tokio::join!(attached.can_serve(&node, "a", 1, wait), attached.can_serve(&node, "b", 1, wait))
        };
        let answering = async {
            let first = asked.recv().await.unwrap().unwrap();
            let second = asked.recv().await.unwrap().unwrap();
            end.deliver(answer(second.id, false));
            end.deliver(answer(first.id, true));
        };
        let ((first, second), ()) = tokio::join!(asking, answering);
        assert_eq!(first, Ok(()));
        assert_eq!(second, Err(AskError::Node("no certificate".into())));
        let mut open = attached.read_logs(&node, ReadLogs::default()).unwrap();
        drop(end);
        assert!(open.next().await.is_none());
        assert!(!attached.is_attached(&node));
    }

    #[tokio::test]
    async fn log_streams_leave_a_host_to_other_organizations_and_to_control() {
        let (attached, host) = (AttachedNodes::default(), "cdg1-host".parse::<NodeName>().unwrap());
        let (_end, mut to_host) = attached.attach(host.clone());
        let mut stream = |org: &str| {
            let answers = attached.stream_logs(&host, &org.parse().unwrap(), ReadLogs::default()).ok()?;
            to_host.try_recv().ok().map(|_| answers)
        };
        let streams = ["a", "b", "c", "d", "e"].map(|org| Vec::from_iter(std::iter::from_fn(|| stream(org))));
        assert_eq!(streams.each_ref().map(Vec::len), [172, 18, 1, 1, 0]);
        assert!(attached.read_logs(&host, ReadLogs::default()).is_ok());
    }

    #[tokio::test]
    async fn a_newer_line_takes_over_and_dropping_the_older_leaves_it() {
        let attached = AttachedNodes::default();
        let node: NodeName = "fra1-edge".parse().unwrap();
        let (old, _old_asked) = attached.attach(node.clone());
        let (_new, mut asked) = attached.attach(node.clone());
        drop(old);
        drop(attached.read_logs(&node, ReadLogs::default()).unwrap());
        assert!(matches!(asked.recv().await.unwrap().unwrap().ask, Some(Ask::ReadLogs(_))));
        assert!(matches!(asked.recv().await.unwrap().unwrap().ask, Some(Ask::Cancel(_))));
    }

    #[tokio::test]
    async fn a_node_is_attached_again_when_its_copy_stops() {
        let attached = AttachedNodes::default();
        let node: NodeName = "fra1-host".parse().unwrap();
        let (original, mut asked) = attached.attach(node.clone());
        drop(attached.attach(node.clone()));
        let _answers = attached.read_logs(&node, ReadLogs::default()).unwrap();
        assert!(matches!(asked.recv().await.unwrap().unwrap().ask, Some(Ask::ReadLogs(_))));
        let copies: Vec<_> = (0..=DISPLACED_MAX).map(|_| attached.attach(node.clone())).collect();
        assert!(asked.recv().await.unwrap().is_err(), "the oldest is told to reconnect");
        drop((original, copies));
        assert!(!attached.is_attached(&node) && lock(&attached.0).displaced.is_empty());
    }
}
