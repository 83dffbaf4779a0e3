//! One sync of a source.

use super::SourceSyncer;
use super::output::SyncOutput;
use crate::artifacts::git::credentials::DeployKey;
use crate::artifacts::git::fetch::{FetchError, ProcessGroup, Remote, SyncFolder};
use crate::artifacts::git::url::UrlError;
use crate::state::store::StoreError;
use crate::state::store::objects::{ApiToken, AppSource, ClientKind, SyncTrigger, TokenRole};
use crate::state::tokens::{hash, new_token};
use atoll_api_types::sources::{SourceSync, SyncOptions, SyncTask};
use atoll_process::clock::unix_ms;
use std::io;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// Maximum time for the builds and the deploy of a sync, and the lifetime of its token.
const DEPLOY_TIMEOUT: Duration = Duration::from_secs(2 * 3_600);

const FETCH_RETRY_PAUSES: [Duration; 3] =
    [Duration::from_secs(5), Duration::from_secs(20), Duration::from_secs(60)];

#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("the source was removed")]
    Removed,
    #[error("the deploy has not ended within {} hours; `atoll status` shows its state", DEPLOY_TIMEOUT.as_secs() / 3_600)]
    Timeout,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("control could not run the deploy: {0}")]
    Io(#[from] io::Error),
}

#[derive(Debug, Default)]
pub(super) struct Report {
    /// `None` if the branch has no new commit.
    pub result: Option<SourceSync>,
    pub host_key: String,
}

pub(super) async fn run(syncer: &SourceSyncer, source: &AppSource, output: &SyncOutput) -> Report {
    let mut host_key = String::new();
    let mut result = attempt(syncer, source, output, &mut host_key).await;
    // Nobody waits for a webhook's sync, and providers don't deliver it again.
    for pause in FETCH_RETRY_PAUSES.iter().filter(|_| source.running == Some(SyncTrigger::Webhook)) {
        let Err(SyncError::Fetch(error @ (FetchError::Git { .. } | FetchError::Resolve { .. }))) = &result
        else {
            break;
        };
        output.append(&format!("{error}\ntrying again in {} s", pause.as_secs()));
        tokio::time::sleep(*pause).await;
        result = attempt(syncer, source, output, &mut host_key).await;
    }
    let has_succeeded = result.unwrap_or_else(|error| {
        if let SyncError::Fetch(FetchError::Git { output: lines, .. }) = &error {
            output.append(lines);
        }
        output.append(&format!("error: {error}"));
        Some(false)
    });
    let ended = |has_succeeded| SourceSync { has_succeeded, ended_ms: Some(unix_ms()), ..output.snapshot() };
    Report { result: has_succeeded.map(ended), host_key }
}

/// Returns whether the deploy has succeeded; `None` if there is nothing to deploy.
async fn attempt(
    syncer: &SourceSyncer,
    source: &AppSource,
    output: &SyncOutput,
    host_key: &mut String,
) -> Result<Option<bool>, SyncError> {
    let folder = SyncFolder::create(&syncer.repositories)?;
    if let Some(url) = &source.spec.url {
        let branch = (url.parse()?, source.spec.branch.as_deref());
        let remote =
            Remote::resolve(&syncer.repositories, &folder, branch, &syncer.config.git_servers).await?;
        remote.authenticate(&DeployKey::of(&syncer.sealer, source), &source.host_key)?;
        let head = remote.head().await?;
        *host_key = remote.host_key();
        // A webhook also comes for other branches, and again after a timeout. It must not undo a rollback.
        if source.running == Some(SyncTrigger::Webhook) && source.commit.as_ref() == Some(&head) {
            return Ok(None);
        }
        output.append(&format!("fetching {url}"));
        let commit = remote.fetch().await?;
        output.append(&format!("deploying commit {commit}"));
        output.lock().commit = Some(commit);
    }
    let deployed = tokio::time::timeout(DEPLOY_TIMEOUT, deploy(syncer, source, &folder, output)).await;
    deployed.map_err(|_elapsed| SyncError::Timeout)?.map(Some)
}

async fn deploy(
    syncer: &SourceSyncer,
    source: &AppSource,
    folder: &SyncFolder,
    output: &SyncOutput,
) -> Result<bool, SyncError> {
    let (app, spec, commit) = (source.app.clone(), source.spec.clone(), output.lock().commit.clone());
    let options =
        if let Some(SyncTrigger::User(options)) = source.running { options } else { SyncOptions::default() };
    let task = SyncTask { app, spec, options, commit, zone: syncer.config.zone.clone() };
    let mut command = syncer.repositories.sync_command(&issue_token(syncer, source).await?);
    command.current_dir(folder.path()).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = ProcessGroup::spawn(&mut command)?;
    if let Some(mut input) = process.0.stdin.take() {
        input.write_all(&serde_json::to_vec(&task).map_err(io::Error::other)?).await?;
    }
    let (stdout, stderr) = (process.0.stdout.take(), process.0.stderr.take());
    let ((), (), status) = tokio::try_join!(output.follow(stdout), output.follow(stderr), process.0.wait())?;
    Ok(status.success())
}

/// Creates a token that can deploy only this app.
async fn issue_token(syncer: &SourceSyncer, source: &AppSource) -> Result<String, SyncError> {
    let (text, now_ms) = (new_token(&source.org)?, unix_ms());
    let token = ApiToken {
        org: source.org.clone(),
        hash: hash(text.as_bytes()),
        name: source.token_name(),
        role: TokenRole::Deploy,
        created_ms: now_ms,
        by: source.by.clone(),
        expires_ms: Some(now_ms + DEPLOY_TIMEOUT.as_secs() * 1_000),
        used_ms: None,
        apps: vec![source.app.clone()],
        is_of_job: true,
        session: None,
        client: ClientKind::Program,
    };
    let (tail, id) = (AppSource::tail(&source.org, &source.app), source.id.clone());
    let issued = syncer.store.change(move |change| {
        change.get::<AppSource>(&tail).filter(|stored| stored.id == id).ok_or(SyncError::Removed)?;
        Ok::<_, SyncError>(change.put(&token)?)
    });
    issued.await.map(|_| text)
}
