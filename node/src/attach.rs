//! The node's connection to control: control asks questions, the node answers them.
//!
//! A lost connection affects no request. The node reconnects with growing pauses for as long as it
//! runs. Questions in progress are dropped.

use crate::answers::QuestionHandlers;
use atoll_process::Drain;
use atoll_routing::Backoff;
use atoll_wire::node::control_message::Ask;
use atoll_wire::node::node_message::Answer;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use atoll_wire::node::{CacheAnswer, ControlMessage, LogLines, NodeMessage, ServeAnswer};
use futures_util::{FutureExt, StreamExt};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tonic::transport::Channel;
use tracing::{debug, info};

/// Maximum number of queued answers.
const ANSWERS_MAX: usize = 64;
/// Maximum number of questions in progress. Most read logs, which takes up to 200 KiB each.
const QUESTIONS_MAX: usize = 256;
/// Maximum number of unacknowledged answers to one question.
const WINDOW_MAX: usize = 64;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Keeps the connection open until the node drains. Tells `failed` of each failure.
/// `answers` is called for each question, because a role may start late.
pub(crate) async fn run(
    channel: Channel,
    answers: impl Fn() -> QuestionHandlers + Sync,
    failed: Arc<Notify>,
    drain: Drain,
) {
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX).after(1);
    loop {
        let ended = tokio::select! {
            ended = attach_once(channel.clone(), &answers) => ended,
            () = drain.draining() => return,
        };
        match ended {
            Ok(()) => backoff.reset(),
            Err(cause) => {
                debug!(%cause, "not connected to control");
                failed.notify_waiters();
            }
        }
        tokio::select! {
            () = tokio::time::sleep(backoff.next_wait(rand::random())) => {}
            () = drain.draining() => return,
        }
    }
}

async fn attach_once(
    channel: Channel,
    answers: &(impl Fn() -> QuestionHandlers + Sync),
) -> Result<(), tonic::Status> {
    let (send, receive) = mpsc::channel(ANSWERS_MAX);
    // The server sends its headers only after it receives the first message.
    let hello = NodeMessage { id: 0, answer: None, last: true };
    let outgoing = futures_util::stream::iter([hello])
        .chain(futures_util::stream::unfold(receive, |mut r| async move { r.recv().await.map(|m| (m, r)) }));
    let mut asks = NodePlaneClient::new(channel).attach(outgoing).await?.into_inner();
    info!("connected to control");
    let mut under_way = JoinSet::new();
    let mut handles: HashMap<u64, UnderWay> = HashMap::new();
    while let Some(ControlMessage { id, ask }) = asks.message().await? {
        while let Some(ended) = under_way.join_next().now_or_never().flatten() {
            if let Ok(id) = ended {
                handles.remove(&id);
            }
        }
        handles.retain(|_, question| !question.handle.is_finished());
        match ask {
            Some(Ask::Cancel(_)) => {
                if let Some(question) = handles.remove(&id) {
                    question.handle.abort();
                }
            }
            Some(Ask::More(more)) => {
                if let Some(question) = handles.get(&id) {
                    let room = WINDOW_MAX.saturating_sub(question.window.available_permits());
                    question.window.add_permits(room.min(more.answers as usize));
                }
            }
            Some(ask) if handles.len() < QUESTIONS_MAX => {
                let (send, answers) = (send.clone(), answers());
                let window = Arc::new(Semaphore::new(window_of(&ask)));
                let question = Question { id, answers, send, window: Arc::clone(&window) };
                let handle = under_way.spawn(async move {
                    question.answer(ask).await;
                    id
                });
                handles.insert(id, UnderWay { handle, window });
            }
            Some(_) => {
                tell(&send, id, Answer::Error("this node has too many questions under way".to_owned()), true)
                    .await
            }
            None => {
                tell(&send, id, Answer::Error("this node does not know the question".to_owned()), true).await
            }
        }
    }
    Ok(())
}

/// Returns how many answers may be sent before the first [`Ask::More`].
fn window_of(ask: &Ask) -> usize {
    match ask {
        Ask::ReadLogs(question) => (question.window as usize).clamp(1, WINDOW_MAX),
        _ => 1,
    }
}

/// A question that is being answered.
struct UnderWay {
    handle: AbortHandle,
    window: Arc<Semaphore>,
}

/// Everything that is needed to answer a question.
struct Question {
    id: u64,
    answers: QuestionHandlers,
    send: mpsc::Sender<NodeMessage>,
    /// One permit for each answer that control has room for.
    window: Arc<Semaphore>,
}

impl Question {
    async fn answer(self, ask: Ask) {
        let Self { id, answers, send, window } = self;
        match (ask, &answers.read_log, &answers.serves, answers.counts.clone()) {
            (Ask::CanServe(question), _, Some(serves), _) => {
                tell(&send, id, serve_answer(serves(&question).err()), true).await;
            }
            (Ask::PurgeApplied(question), ..) if answers.purged.is_some() => {
                let purged = answers.purged.as_ref().map(|purged| purged(&question));
                let why_not = purged.and_then(Result::err);
                tell(&send, id, serve_answer(why_not), true).await;
            }
            (Ask::RemoveVolumes(question), ..) if answers.remove_volumes.is_some() => {
                let remove = move || answers.remove_volumes.map(|remove| remove(&question));
                let removed = tokio::task::spawn_blocking(remove).await;
                let why_not =
                    removed.map_or_else(|cause| Some(cause.to_string()), |done| done.and_then(Result::err));
                tell(&send, id, serve_answer(why_not), true).await;
            }
            (
                ask @ (Ask::BackUpVolumes(_)
                | Ask::ArchiveLog(_)
                | Ask::RestoreVolumes(_)
                | Ask::ListVolumes(_)
                | Ask::ListRetainedData(_)),
                ..,
            ) if answers.backup.is_some() => {
                let Some(backup) = &answers.backup else { return };
                tell(&send, id, backup(ask).await, true).await;
            }
            (Ask::AskCache(question), ..) if answers.cache.is_some() => {
                let Some(look) = answers.cache.clone() else { return };
                // The trial of a filter compiles and runs it.
                let looked = tokio::task::spawn_blocking(move || look(&question)).await;
                let answer = match looked.unwrap_or_else(|_| Err("the edge has failed to answer".to_owned()))
                {
                    Ok(json) => Answer::Cache(CacheAnswer { json }),
                    Err(why) => Answer::Error(why),
                };
                tell(&send, id, answer, true).await;
            }
            (Ask::OpenStream(question), ..) if answers.open_stream.is_some() => {
                let Some(open) = &answers.open_stream else { return };
                let why_not = open(question).await.err();
                tell(&send, id, serve_answer(why_not), true).await;
            }
            (Ask::CheckEngine(_), ..) if answers.engine.is_some() => {
                let Some(check) = &answers.engine else { return };
                tell(&send, id, serve_answer(check().await.err()), true).await;
            }
            (Ask::CheckCertificates(wanted), ..) if answers.certificates.is_some() => {
                let Some(certificates) = &answers.certificates else { return };
                tell(&send, id, Answer::Certificates(certificates.check(&wanted).await), true).await;
            }
            (Ask::ReadHealth(_), ..) if answers.health.is_some() => {
                let Some(health) = &answers.health else { return };
                tell(&send, id, Answer::Health(health.read().await), true).await;
            }
            (Ask::ProbePaths(question), ..) => {
                tell(&send, id, Answer::Paths(crate::probe::paths(question).await), true).await;
            }
            (Ask::ReadLogs(question), Some(read_log), _, _) => {
                let mut lines = read_log(question);
                while let Some(answer) = lines.next().await {
                    match answer {
                        Ok(answer) => {
                            // The output stays in its file until control has read what was sent.
                            let Ok(permit) = window.acquire().await else { return };
                            permit.forget();
                            tell(&send, id, Answer::LogLines(answer), false).await;
                        }
                        Err(why) => return tell(&send, id, Answer::Error(why), true).await,
                    }
                }
                tell(&send, id, Answer::LogLines(LogLines::default()), true).await;
            }
            (Ask::ReadStats(question), _, _, Some(counts)) => {
                // `/proc` is fast, but not for hundreds of instances.
                let answer = match tokio::task::spawn_blocking(move || counts(&question)).await {
                    Ok(stats) => Answer::Stats(stats),
                    Err(cause) => Answer::Error(cause.to_string()),
                };
                tell(&send, id, answer, true).await;
            }
            _ => {
                tell(&send, id, Answer::Error("this node does not have the role for that".to_owned()), true)
                    .await;
            }
        }
    }
}

fn serve_answer(why_not: Option<String>) -> Answer {
    Answer::Serve(ServeAnswer { serves: why_not.is_none(), why_not: why_not.unwrap_or_default() })
}

async fn tell(send: &mpsc::Sender<NodeMessage>, id: u64, answer: Answer, last: bool) {
    // An error means that the connection is lost, which control notices too.
    let _line_gone = send.send(NodeMessage { id, answer: Some(answer), last }).await;
}
