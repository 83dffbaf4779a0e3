//! The session of a context in which a person has signed in. It has a file of its own, `sessions/CONTEXT.json` with
//! mode 0600: earlier versions refuse unknown keys in the contexts file, and a refresh holds its lock for seconds.

use super::ContextsFile;
use crate::failure::{self, Failure, Outcome};
use atoll_api_types::people::SessionTokens;
use atoll_os::{files, text};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::{Duration, Instant};

const FILE_BYTES_MAX: u64 = 64 * 1024;
/// Longer than a refresh takes that fails.
const LOCK_WAIT: Duration = Duration::from_secs(60);
const LOCK_PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredSession {
    /// The context's addresses. The tokens go to no other platform that gets the context's name.
    pub api: String,
    pub name: String,
    pub org: String,
    pub access_token: String,
    pub refresh_token: String,
    /// By this machine's clock, which may differ from control's.
    pub refresh_at_ms: u64,
    pub expires_ms: u64,
}

impl std::fmt::Debug for StoredSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StoredSession").field("name", &self.name).finish_non_exhaustive()
    }
}

impl StoredSession {
    /// `asked_ms` is when the tokens were requested.
    pub(crate) fn new(api: &str, tokens: SessionTokens, asked_ms: u64) -> Outcome<Self> {
        let SessionTokens { access_token, refresh_token, expires_in_ms, name, org, .. } = tokens;
        if access_token.is_empty() || refresh_token.is_empty() {
            return Err(Failure::failed("the API's response has no tokens"));
        }
        // The last third is for attempts while control or the provider is away.
        let refresh_at_ms = asked_ms.saturating_add(expires_in_ms / 3 * 2);
        let expires_ms = asked_ms.saturating_add(expires_in_ms);
        Ok(Self { api: api.to_owned(), name, org, access_token, refresh_token, refresh_at_ms, expires_ms })
    }
}

/// Whether two lists of addresses are of one platform, whose control nodes may have changed.
pub(crate) fn is_same_platform(one: &str, other: &str) -> bool {
    let urls = |list: &str| -> Vec<String> {
        list.split(',').map(|url| url.trim().trim_end_matches('/').to_owned()).collect()
    };
    let known = urls(other);
    urls(one).iter().any(|url| known.contains(url))
}

#[derive(Debug, Clone)]
pub(crate) struct SessionFile {
    folder: PathBuf,
    path: PathBuf,
}

impl ContextsFile {
    pub(crate) fn session(&self, context: &str) -> SessionFile {
        let folder = self.folder().join("sessions");
        SessionFile { path: folder.join(format!("{}.json", context.replace('/', "%2F"))), folder }
    }
}

impl SessionFile {
    /// Reads the session, if there is one for the platform at these addresses.
    pub(crate) fn read(&self, api: &str) -> Outcome<Option<StoredSession>> {
        let text = match text::read_file(&self.path, FILE_BYTES_MAX) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failure::io(format!("cannot read {}", self.path.display()), &error)),
        };
        let session: StoredSession = serde_json::from_str(&text).map_err(|_| {
            let failure = Failure::failed("the session's file is not valid");
            failure.place(self.path.display().to_string()).fix("sign in again with `atoll login`")
        })?;
        Ok(is_same_platform(&session.api, api).then_some(session))
    }

    pub(crate) fn write(&self, session: &StoredSession) -> Outcome {
        let text = serde_json::to_vec(session).map_err(|error| Failure::failed(error.to_string()))?;
        files::write_atomic(&self.path, &text, 0o600)
            .map_err(|error| failure::io(format!("cannot write {}", self.path.display()), &error))
    }

    pub(crate) fn remove(&self) -> Outcome {
        match std::fs::remove_file(&self.path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(failure::io(format!("cannot remove {}", self.path.display()), &error))
            }
            _ => Ok(()),
        }
    }

    /// Waits until no other command changes the session.
    pub(crate) async fn lock(&self) -> Outcome<files::FileLock> {
        files::private_dir(&self.folder)
            .map_err(|error| failure::io(format!("cannot create {}", self.folder.display()), &error))?;
        let (path, until) = (self.path.with_extension("lock"), Instant::now() + LOCK_WAIT);
        loop {
            match files::lock(&path) {
                Ok(lock) => return Ok(lock),
                Err(files::LockError::Held { .. }) if Instant::now() < until => {
                    tokio::time::sleep(LOCK_PAUSE).await
                }
                Err(error) => return Err(Failure::failed(format!("cannot change the session: {error}"))),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[tokio::test]
    async fn a_session_is_private_and_only_for_its_platform() {
        let folder = tempfile::tempdir().unwrap();
        let file = ContextsFile::at(folder.path().join("contexts.toml")).session("prod");
        let tokens =
            SessionTokens { access_token: "a".into(), refresh_token: "r".into(), ..Default::default() };
        let session = StoredSession::new("https://a:7400,https://b:7400", tokens, 0).unwrap();
        let _lock = file.lock().await.unwrap();
        file.write(&session).unwrap();
        assert_eq!(std::fs::metadata(&file.path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(file.read("https://b:7400/, https://c:7400").unwrap(), Some(session));
        assert_eq!(file.read("https://c:7400").unwrap(), None);
    }
}
