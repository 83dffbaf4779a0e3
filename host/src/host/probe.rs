//! Builds and runs a tiny image, so that the host announces only what it has seen work.

use crate::builder::{BuildProgram, BuilderTask, WORK_FOLDER};
use crate::cgroups::Hierarchy;
use crate::container::Containers;
use crate::instance::HostContext;
use atoll_bundle::{Digest, remove_tree};
use atoll_model::InstanceId;
use atoll_model::build::{BuildOrder, BuildRecipe, DOCKERFILE, SOURCE_FOLDER, SYSTEM_TOOLS};
use atoll_process::clock::unix_ms;
use atoll_process::files::private_dir;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The probe's files, in the data folder.
const FOLDER: &str = "probe";
const TIMEOUT: Duration = Duration::from_secs(180);
const LOOK_EVERY: Duration = Duration::from_secs(1);
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(300);
/// How often a working engine is asked whether it still answers.
const PING_EVERY: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(15);
/// Failed starts cause at most one probe in this time, since any tenant can make them.
const SUSPICION_EVERY: Duration = Duration::from_secs(300);
const ERROR_LINES_MAX: usize = 3;

/// The state of one ability of the host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProbeResult {
    /// The probe has not ended yet.
    #[default]
    Pending,
    /// It is not installed, or turned off.
    Absent,
    Passed,
    /// With the cause.
    Failed(String),
}

impl ProbeResult {
    /// The cause of a failure.
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        if let Self::Failed(error) = self { Some(error) } else { None }
    }

    async fn of(is_installed: bool, probe: impl Future<Output = Result<(), String>>) -> Self {
        if !is_installed {
            return Self::Absent;
        }
        let result = timeout(TIMEOUT, probe)
            .await
            .unwrap_or_else(|_| Err(format!("no result within {} s", TIMEOUT.as_secs())));
        result.map_or_else(Self::Failed, |()| Self::Passed)
    }
}

/// The host's abilities that depend on other programs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageSupport {
    /// Whether it builds Dockerfiles.
    pub builds: ProbeResult,
    /// Whether it runs containers.
    pub containers: ProbeResult,
    /// Whether its engine can't give each service user ids of its own, as Docker and rootless podman can't.
    #[serde(default)]
    pub shares_user_ids: bool,
}

impl ImageSupport {
    /// Whether a result is still missing.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        [&self.builds, &self.containers].contains(&&ProbeResult::Pending)
    }
}

/// The builder that the host may use, and whether it has an engine.
fn installed(context: &HostContext) -> (Option<BuildProgram>, bool) {
    let may_build = context.config.builds.enabled
        && context.runtime.network.isolates(true)
        && rustix::process::geteuid().is_root();
    (may_build.then(BuildProgram::find).flatten(), context.config.engine_socket().is_some())
}

/// The state in which only the abilities that are not installed are known.
pub(super) fn before_probe(context: &HostContext) -> ImageSupport {
    let (builder, has_engine) = installed(context);
    let state = |is_installed| if is_installed { ProbeResult::Pending } else { ProbeResult::Absent };
    ImageSupport { builds: state(builder.is_some()), containers: state(has_engine), shares_user_ids: false }
}

/// Probes at the start, after a failure, when the engine seems broken, and when it or the builder comes or goes.
/// Never returns.
pub(super) async fn run(context: &HostContext, support: &watch::Sender<ImageSupport>) {
    if installed(context).0.is_some()
        && context.config.builds.resources().memory_bytes.is_some()
        && !Hierarchy::find().limits_memory()
    {
        tracing::warn!(
            "`host.builds.memory_bytes` has no effect, because this machine has no memory controller for control groups"
        );
    }
    let (mut backoff, mut trusted_until) = (RETRY_MIN, Instant::now());
    loop {
        let (builder, has_engine) = installed(context);
        let result = probe(context, builder.is_some(), has_engine).await;
        let error = result.builds.error().or_else(|| result.containers.error());
        if error.is_some() && *support.borrow() != result {
            tracing::warn!(error, "this host could not build and run a test image");
        }
        let retry_at = error.map(|_| Instant::now() + backoff);
        backoff = if error.is_some() { RETRY_MAX.min(backoff * 2) } else { RETRY_MIN };
        let runs_containers = result.containers == ProbeResult::Passed;
        support.send_replace(result);
        let changed = async {
            while retry_at.is_none_or(|time| Instant::now() < time) {
                sleep(LOOK_EVERY).await;
                if installed(context) != (builder, has_engine) {
                    support.send_replace(before_probe(context));
                    break;
                }
            }
        };
        tokio::select! {
            () = changed => {}
            () = engine_is_suspect(context, support, &mut trusted_until), if runs_containers => {}
        }
    }
}

/// Pings the engine, and withdraws a passed probe if it does not answer.
pub(super) async fn check_engine(
    engine: &Containers,
    support: &watch::Sender<ImageSupport>,
) -> Result<(), String> {
    let late = |_| Err(format!("the container engine has not answered within {} s", PING_TIMEOUT.as_secs()));
    let result = timeout(PING_TIMEOUT, engine.ping()).await.unwrap_or_else(late);
    if result.is_err() && support.borrow().containers == ProbeResult::Passed {
        support.send_modify(|support| support.containers = ProbeResult::Pending);
    }
    result
}

/// Waits until the engine has failed a check, or a container's start has failed in a way that may be its fault.
async fn engine_is_suspect(
    context: &HostContext,
    support: &watch::Sender<ImageSupport>,
    trusted_until: &mut Instant,
) {
    let (engine, mut results) = (&context.runtime.containers, support.subscribe());
    while results.borrow_and_update().containers == ProbeResult::Passed {
        tokio::select! {
            () = engine.suspicion.notified(), if Instant::now() >= *trusted_until => {
                *trusted_until = Instant::now() + SUSPICION_EVERY;
                return;
            }
            () = sleep(PING_EVERY) => drop(check_engine(engine, support).await),
            _ = results.changed() => {}
        }
    }
}

async fn probe(context: &HostContext, has_builder: bool, has_engine: bool) -> ImageSupport {
    let (folder, job) =
        (context.storage.data_dir.join(FOLDER), InstanceId::from_parts(unix_ms(), rand::random()));
    let building = async { build(context, &folder, &job).await.map_err(|error| error.to_string()) };
    let builds = ProbeResult::of(has_builder, building).await;
    let running = async {
        // Several hosts may share an engine. A fixed name replaces the container of an interrupted probe.
        let name =
            format!("atoll-probe-{:.12}", Digest::of(folder.as_os_str().as_encoded_bytes()).to_string());
        let (engine, layout) = (&context.runtime.containers, folder.join("cache").join(WORK_FOLDER));
        match builds {
            ProbeResult::Passed => engine.probe(&name, &layout, &folder.join("volume")).await,
            _ => engine.ping().await,
        }
    };
    let containers = ProbeResult::of(has_engine, running).await;
    let cgroups = context.runtime.sandboxes.cgroups.of_org(&atoll_model::OrgName::default_org());
    let clean_up = move || {
        cgroups.remove(&job);
        remove_tree(&folder)
    };
    let _next_probe_reports_it = tokio::task::spawn_blocking(clean_up).await;
    let shares_user_ids = containers == ProbeResult::Passed
        && matches!(
            timeout(PING_TIMEOUT, context.runtime.containers.has_user_namespaces()).await,
            Ok(Ok(false))
        );
    ImageSupport { builds, containers, shares_user_ids }
}

async fn build(context: &HostContext, folder: &Path, job: &InstanceId) -> io::Result<()> {
    let recipe = BuildRecipe { makes_image: true, ..BuildRecipe::default() };
    let task = BuilderTask {
        job: job.to_string(),
        order: BuildOrder { recipe, ..BuildOrder::default() },
        source: folder.join("files"),
        secrets: folder.join("secrets"),
        cache: folder.join("cache"),
        data_dir: Some(context.storage.data_dir.clone()),
        first_user_id: None,
        environment: Default::default(),
        conda_channel: String::new(),
        resources: context.config.builds.resources(),
        cgroups: Some(context.runtime.sandboxes.cgroups.of_org(&atoll_model::OrgName::default_org())),
        is_probe: true,
    };
    let command = task.command(&context.runtime.launcher, &context.runtime.base_environment)?;
    let folder = folder.to_owned();
    let write_source = move || {
        remove_tree(&folder)?;
        [&folder, &task.cache, &task.source, &task.source.join(SOURCE_FOLDER)]
            .into_iter()
            .try_for_each(|folder| private_dir(folder))?;
        fs::write(
            task.source.join(DOCKERFILE),
            format!("FROM scratch\nCOPY --from={SYSTEM_TOOLS} / /\nWORKDIR /tmp\nRUN echo >built\n"),
        )
    };
    tokio::task::spawn_blocking(write_source).await??;
    let output = tokio::process::Command::from(command).kill_on_drop(true).output().await?;
    if output.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> =
        text.lines().filter(|line| !line.contains("level=warning")).take(ERROR_LINES_MAX).collect();
    Err(io::Error::other(format!("{} ({})", lines.join("; "), output.status)))
}
