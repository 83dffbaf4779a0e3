//! What the roles of a node answer when control asks.

use crate::certificates::Certificates;
use crate::health::HealthReader;
use atoll_edge::Inspector;
use atoll_host::HostView;
use atoll_routing::sample::SampleRequest;
use atoll_wire::node::ask_cache::What;
use atoll_wire::node::control_message::Ask;
use atoll_wire::node::node_message::Answer;
use atoll_wire::node::{
    AskCache, CanServe, LogLines, OpenStream, PurgeApplied, ReadLogs, ReadStats, RemoveVolumes, Stats,
};
use atoll_wire::node::{BackupAnswer, CacheField, ProcessStats, ServeAnswer};
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt};
use std::fmt;
use std::sync::Arc;

/// Reads an instance's log.
pub(crate) type ReadLog = dyn Fn(ReadLogs) -> BoxStream<'static, Result<LogLines, String>> + Send + Sync;

/// Checks whether the edge serves a domain.
pub(crate) type DomainCheck = dyn Fn(&CanServe) -> Result<(), String> + Send + Sync;

/// Checks whether the edge has applied a purge.
pub(crate) type PurgeCheck = dyn Fn(&PurgeApplied) -> Result<(), String> + Send + Sync;

/// Removes volumes, which can take some time.
pub(crate) type RemoveData = dyn Fn(&RemoveVolumes) -> Result<(), String> + Send + Sync;

/// Backs volumes up, or restores them, and answers.
pub(crate) type BackupHandler = dyn Fn(Ask) -> BoxFuture<'static, Answer> + Send + Sync;

/// Inspects the edge's cache. Returns JSON.
pub(crate) type LookIntoCache = dyn Fn(&AskCache) -> Result<String, String> + Send + Sync;

/// Reads the node's counters. May read files.
pub(crate) type ReadCounts = dyn Fn(&ReadStats) -> Stats + Send + Sync;

/// Opens a stream to an instance.
pub(crate) type StreamOpener = dyn Fn(OpenStream) -> BoxFuture<'static, Result<(), String>> + Send + Sync;

/// Says why the container engine does not answer.
pub(crate) type EngineCheck = dyn Fn() -> BoxFuture<'static, Result<(), String>> + Send + Sync;

/// The questions that this node can answer.
#[derive(Clone, Default)]
pub(crate) struct QuestionHandlers {
    /// Logs of the role host.
    pub read_log: Option<Arc<ReadLog>>,
    /// Volumes of the role host.
    pub remove_volumes: Option<Arc<RemoveData>>,
    /// Backups of the role host's volumes.
    pub backup: Option<Arc<BackupHandler>>,
    /// Domains of the role edge.
    pub serves: Option<Arc<DomainCheck>>,
    /// Purges of the role edge.
    pub purged: Option<Arc<PurgeCheck>>,
    /// Cache of the role edge.
    pub cache: Option<Arc<LookIntoCache>>,
    /// Counters of a node that has a role other than control.
    pub counts: Option<Arc<ReadCounts>>,
    /// Streams to instances of the role host.
    pub open_stream: Option<Arc<StreamOpener>>,
    /// Container engine of the role host.
    pub engine: Option<Arc<EngineCheck>>,
    /// Mesh certificates, of any node.
    pub certificates: Option<Arc<Certificates>>,
    /// The machine and the tunnels, of any node.
    pub health: Option<Arc<HealthReader>>,
}

impl fmt::Debug for QuestionHandlers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Answers")
            .field("read_log", &self.read_log.is_some())
            .field("remove_volumes", &self.remove_volumes.is_some())
            .field("backup", &self.backup.is_some())
            .field("serves", &self.serves.is_some())
            .field("purged", &self.purged.is_some())
            .field("cache", &self.cache.is_some())
            .field("counts", &self.counts.is_some())
            .field("open_stream", &self.open_stream.is_some())
            .field("engine", &self.engine.is_some())
            .field("certificates", &self.certificates.is_some())
            .field("health", &self.health.is_some())
            .finish()
    }
}

pub(crate) fn of_roles(
    edge_inspector: Option<&Inspector>,
    host: Option<&HostView>,
    gateway: Option<atoll_core_gateway::Inspector>,
) -> QuestionHandlers {
    let mut answers = QuestionHandlers::default();
    if edge_inspector.is_none() && host.is_none() && gateway.is_none() {
        // Of a node that has only the role control, only the certificates are of interest.
        return answers;
    }
    let of_host = host.cloned();
    answers.counts = Some(Arc::new(move |question| {
        let own = atoll_process::usage::of_self();
        Stats {
            clusters: gateway.as_ref().map(|gateway| gateway.counts(&question.prefix)).unwrap_or_default(),
            instances: of_host.as_ref().map(|host| host.usage(&question.prefix)).unwrap_or_default(),
            node: Some(ProcessStats { cpu_ms: own.cpu_ms, memory_bytes: own.memory_bytes }),
        }
    }));
    if let Some(edge_inspector) = edge_inspector.cloned() {
        let edge = edge_inspector.clone();
        answers.purged = Some(Arc::new(move |question| edge.has_purged(&question.app, question.seq)));
        let edge = edge_inspector.clone();
        answers.cache = Some(Arc::new(move |question: &AskCache| look_into_cache(&edge, question)));
        answers.serves = Some(Arc::new(move |question: &CanServe| {
            edge_inspector.can_serve(&question.domain, question.version, question.placed_nowhere)?;
            match question.fingerprint.as_str() {
                "" => Ok(()),
                wanted => edge_inspector.has_certificate(&question.domain, wanted),
            }
        }));
    }
    if let Some(host) = host.cloned() {
        let volumes = host.clone();
        answers.remove_volumes = Some(Arc::new(move |question| volumes.remove_volumes(&question.set)));
        let backups = host.clone();
        answers.backup = Some(Arc::new(move |ask| {
            let host = backups.clone();
            async move {
                match ask {
                    Ask::BackUpVolumes(question) => match host.back_up_volumes(question).await {
                        Ok(kept) => Answer::Backup(BackupAnswer { kept }),
                        Err(why) => Answer::Error(why),
                    },
                    Ask::ArchiveLog(question) => {
                        host.archive_log(question).await.map_or_else(Answer::Error, Answer::Archive)
                    }
                    Ask::RestoreVolumes(question) => {
                        let why_not = host.restore_volumes(question).await.err();
                        let (serves, why_not) = (why_not.is_none(), why_not.unwrap_or_default());
                        Answer::Serve(ServeAnswer { serves, why_not })
                    }
                    Ask::ListVolumes(_) => match host.list_volumes().await {
                        Ok(sets) => Answer::Volumes(atoll_wire::node::VolumesAnswer { sets }),
                        Err(why) => Answer::Error(why),
                    },
                    Ask::ListRetainedData(question) => {
                        let archives = host.list_retained_data(&question.prefix).await;
                        Answer::RetainedData(atoll_wire::node::RetainedDataAnswer { archives })
                    }
                    _ => Answer::Error("this is about no backup".to_owned()),
                }
            }
            .boxed()
        }));
        let engine = host.clone();
        answers.engine = Some(Arc::new(move || {
            let host = engine.clone();
            async move { host.check_engine().await }.boxed()
        }));
        let streams = host.clone();
        answers.open_stream = Some(Arc::new(move |question| {
            let host = streams.clone();
            async move { host.open_stream(question).await }.boxed()
        }));
        answers.read_log = Some(Arc::new(move |question| {
            let why = format!("the instance {} is not on this host", question.instance);
            match host.read_logs(question) {
                Some(answers) => answers.map(|answer| answer.map_err(|cause| cause.to_string())).boxed(),
                None => futures_util::stream::iter([Err(why)]).boxed(),
            }
        }));
    }
    answers
}

fn look_into_cache(edge: &Inspector, question: &AskCache) -> Result<String, String> {
    let said = match &question.what {
        Some(What::Stats(of)) => {
            let app = (!of.app.is_empty()).then_some(of.app.as_str());
            edge.cache_stats(&of.org, app)
        }
        Some(What::Explain(asked)) => {
            let fields = asked.fields.iter().map(|field| (field.name.clone(), field.value.clone()));
            serde_json::json!(edge.cache_explain(
                &asked.app,
                &asked.host,
                &asked.target,
                &fields.collect::<Vec<_>>()
            ))
        }
        Some(What::Recent(asked)) => serde_json::json!(edge.recent(asked)),
        Some(What::Filter(trial)) => serde_json::json!({ "error": Inspector::try_filter(trial).err() }),
        Some(What::Protection(asked)) => edge.protection(&asked.app),
        Some(What::Request(asked)) => {
            let request = SampleRequest::get(&asked.host, &asked.target).map_err(|why| why.to_string())?;
            let request = SampleRequest { method: asked.method.clone(), ..request };
            let add =
                |request: SampleRequest, field: &CacheField| request.with_header(&field.name, &field.value);
            let request = asked.fields.iter().fold(request, add);
            let client = asked.client.parse().unwrap_or(request.client);
            serde_json::json!(edge.explain_of(&asked.app, &asked.host, SampleRequest { client, ..request }))
        }
        None => return Err("this node does not know the question".to_owned()),
    };
    Ok(said.to_string())
}
