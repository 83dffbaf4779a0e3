//! The admin token, with which the root of a control node can always use the API.
//!
//! Each control node has it in a file, but the store says which one is valid. Otherwise a revoked token would return
//! whenever a node with an earlier file becomes the leader.

use super::audit::{NodeAuditEvent, record_node_event};
use super::store::objects::{AdminTokenHistory, ApiToken, ClientKind, TokenRole};
use super::store::seal::Sealer;
use super::store::{Change, Store, StoreError};
use super::tokens::{hash, new_token};
use atoll_model::OrgName;
use atoll_process::files::write_atomic;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

/// The file with the first token, in the data folder; mode 0600.
pub const ADMIN_TOKEN_FILE: &str = "admin-token";
const NAME: &str = "admin";
const SEAL_PURPOSE: &str = "admin token";
/// Files with still earlier tokens are recognized by their age.
const REVOKED_MAX: usize = 100;

pub(crate) fn is_admin(token: &ApiToken) -> bool {
    token.org == OrgName::default_org() && token.name == NAME && token.session.is_none() && !token.is_of_job
}

/// This node's copy of the token.
#[derive(Debug, Clone)]
pub(crate) struct AdminTokenFile {
    path: PathBuf,
    sealer: Sealer,
}

/// A token that is to take the place of the current one.
pub(crate) struct Replacement {
    hash: String,
    sealed: String,
}

impl AdminTokenFile {
    pub(crate) fn new(data_dir: &Path, sealer: Sealer) -> Self {
        Self { path: data_dir.join(ADMIN_TOKEN_FILE), sealer }
    }

    /// Makes the file and the store agree when `node` becomes the leader, and returns the file's token. A file that the
    /// operator has removed or rewritten replaces the store's token.
    pub(crate) async fn reconcile(&self, store: &Store, node: &str, now_ms: u64) -> io::Result<String> {
        let current =
            store.list::<ApiToken>(&format!("{}/", OrgName::default_org())).into_iter().find(is_admin);
        let history: AdminTokenHistory = store.get(AdminTokenHistory::TAIL).unwrap_or_default();
        let is_current =
            |text: &String| current.as_ref().is_some_and(|token| token.hash == hash(text.as_bytes()));
        let text = match self.read()? {
            None => new_token(&OrgName::default_org())?,
            // COMPAT(3a0bc0ae): a leader of an earlier version may have made it the current one again.
            Some(text) if history.revoked.contains(&hash(text.as_bytes())) => self.unseal(&history)?,
            Some(text) if is_current(&text) => return Ok(text),
            Some(text) if current.as_ref().is_some_and(|token| self.is_older_than(token, &history)) => {
                let Some(text) = self.unseal(&history).ok().filter(is_current) else {
                    tracing::warn!(path = %self.path.display(), "another control node has replaced this admin token; copy its file");
                    return Ok(text);
                };
                text
            }
            Some(text) => text,
        };
        self.write(&text)?;
        if !is_current(&text) {
            let (replacement, node) = (self.seal(&text)?, node.to_owned());
            let commit = store.change(move |change| {
                replacement.apply(change, now_ms)?;
                let Some(revoked) = current else { return Ok(()) };
                let detail = format!("its file replaces the admin token {}", revoked.id());
                record_node_event(
                    change,
                    NodeAuditEvent { node: &node, call: "admin-token", token: "", detail },
                    now_ms,
                )
            });
            commit.await.map_err(|error: StoreError| io::Error::other(error))?;
        }
        Ok(text)
    }

    /// Replaces the token as soon as the operator removes the file, until the drain starts. After a restart, another node
    /// may lead, whose file still has the old token.
    pub(crate) async fn watch(self, store: Store, node: String, drain: atoll_process::Drain) {
        let mut is_last = false;
        while !is_last {
            is_last = tokio::time::timeout(Duration::from_millis(250), drain.draining()).await.is_ok();
            // Without the node's identity, it is the whole data folder that has gone.
            let is_removed = self.path.try_exists().is_ok_and(|exists| !exists)
                && self.path.with_file_name("identity").exists();
            if is_removed
                && let Err(error) = self.reconcile(&store, &node, atoll_process::clock::unix_ms()).await
            {
                tracing::error!(%error, "the admin token was not replaced: revoke it with `atoll tokens api revoke`");
                return drain.draining().await;
            }
        }
    }

    /// Creates a token. Once it is committed, [`Self::refresh`] puts it into the file.
    pub(crate) fn replacement(&self) -> io::Result<Replacement> {
        self.seal(&new_token(&OrgName::default_org())?)
    }

    /// Writes the token of the last replacement into the file, if that token is still valid.
    pub(crate) fn refresh(&self, store: &Store) -> io::Result<()> {
        let Some(history) = store.get::<AdminTokenHistory>(AdminTokenHistory::TAIL) else { return Ok(()) };
        let text = self.unseal(&history)?;
        let key = format!("{}/{}", OrgName::default_org(), hash(text.as_bytes()));
        store.get::<ApiToken>(&key).map_or(Ok(()), |_| self.write(&text))
    }

    /// COMPAT(3a0bc0ae): earlier versions kept no history, so only the file's age shows that they have
    /// replaced its token.
    fn is_older_than(&self, token: &ApiToken, history: &AdminTokenHistory) -> bool {
        let created = UNIX_EPOCH + Duration::from_millis(token.created_ms);
        let modified = self.path.metadata().and_then(|metadata| metadata.modified());
        !history.revoked.contains(&token.hash) && modified.is_ok_and(|modified| modified < created)
    }

    fn read(&self) -> io::Result<Option<String>> {
        match std::fs::read_to_string(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            text => Ok(Some(text?.trim().to_owned()).filter(|text| !text.is_empty())),
        }
    }

    fn write(&self, text: &str) -> io::Result<()> {
        // The operator's own file may be a read-only mount.
        if self.read()?.as_deref() != Some(text) {
            write_atomic(&self.path, format!("{text}\n").as_bytes(), 0o600)?;
            tracing::info!(path = %self.path.display(), "wrote the admin token");
        }
        Ok(())
    }

    fn seal(&self, text: &str) -> io::Result<Replacement> {
        Ok(Replacement {
            hash: hash(text.as_bytes()),
            sealed: self.sealer.seal(SEAL_PURPOSE, text.as_bytes())?,
        })
    }

    fn unseal(&self, history: &AdminTokenHistory) -> io::Result<String> {
        let bytes = self.sealer.unseal(SEAL_PURPOSE, &history.sealed).map_err(io::Error::other)?;
        String::from_utf8(bytes).map_err(io::Error::other)
    }
}

impl Replacement {
    /// Revokes the current admin token, and stores this one.
    pub(crate) fn apply(self, change: &mut Change<'_>, now_ms: u64) -> Result<(), StoreError> {
        let org = OrgName::default_org();
        let mut revoked =
            change.get::<AdminTokenHistory>(AdminTokenHistory::TAIL).unwrap_or_default().revoked;
        for token in change.list::<ApiToken>(&format!("{org}/")).into_iter().filter(is_admin) {
            super::revocation::revoke_token(change, &token);
            revoked.push(token.hash);
        }
        revoked.drain(..revoked.len().saturating_sub(REVOKED_MAX));
        if !revoked.is_empty() {
            change.put(&AdminTokenHistory { sealed: self.sealed, revoked })?;
        }
        change.put(&ApiToken {
            org,
            hash: self.hash,
            name: NAME.to_owned(),
            role: TokenRole::Operator,
            created_ms: now_ms,
            by: String::new(),
            expires_ms: None,
            used_ms: None,
            apps: Vec::new(),
            is_of_job: false,
            session: None,
            client: ClientKind::Program,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Platform;
    use atoll_process::clock::unix_ms;

    fn valid_hashes(store: &Store) -> Vec<String> {
        store.list::<ApiToken>("").into_iter().filter(is_admin).map(|token| token.hash).collect()
    }

    /// Replaces the token at the leader. Returns the new one, and the file of another node, which has the old one.
    async fn replace(platform: &Platform, now_ms: u64) -> (String, AdminTokenFile) {
        let leader = &platform.parts.admin_token;
        let follower = AdminTokenFile { path: platform.folder.path().join("follower"), ..leader.clone() };
        std::fs::rename(&leader.path, &follower.path).unwrap();
        let token = leader.reconcile(&platform.store, "leader", now_ms).await.unwrap();
        assert_ne!(token, platform.token);
        (token, follower)
    }

    #[tokio::test]
    async fn the_next_leader_takes_the_new_token_whatever_its_clock_says() {
        let platform = Platform::start().await;
        let (token, follower) = replace(&platform, 1).await;
        assert_eq!(follower.reconcile(&platform.store, "follower", 2).await.unwrap(), token);
        assert_eq!(valid_hashes(&platform.store), [hash(token.as_bytes())]);
        assert_eq!(follower.read().unwrap(), Some(token));

        follower.write("the-operator-s-own").unwrap();
        follower.reconcile(&platform.store, "follower", 3).await.unwrap();
        assert_eq!(valid_hashes(&platform.store), [hash(b"the-operator-s-own")]);
    }

    #[tokio::test]
    async fn a_token_that_an_earlier_version_replaced_does_not_return() {
        let (platform, later_ms) = (Platform::start().await, unix_ms() + 60_000);
        let (token, follower) = replace(&platform, later_ms).await;
        platform.store.change(|change| change.put(&AdminTokenHistory::default())).await.unwrap();
        follower.reconcile(&platform.store, "follower", later_ms).await.unwrap();
        assert_eq!(valid_hashes(&platform.store), [hash(token.as_bytes())]);
    }
}
