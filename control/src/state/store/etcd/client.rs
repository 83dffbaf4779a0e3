//! Calls to etcd, with credentials, and again while it elects a leader.
//!
//! All calls go to one cluster: the one that the endpoints agree on at the first call. An endpoint is asked for its
//! cluster by a read before it is used, and again after it has failed. A response of another cluster is never returned.

use super::server::{
    ClusterResponse, EtcdServer, LEASE_GRANT, LEASE_KEEP_ALIVE, LEASE_REVOKE, RANGE, TXN, Token,
};
use crate::state::store::StoreError;
use atoll_process::text;
use atoll_wire::etcd::{
    AuthenticateRequest, KeyValue, LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest,
    LeaseKeepAliveResponse, LeaseRevokeRequest, LeaseRevokeResponse, RangeRequest, RangeResponse, TxnRequest,
    TxnResponse,
};
use futures_util::future::join_all;
use prost::Message;
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};
use tonic::{Code, Status};

/// How long one attempt may take.
const CALL_WITHIN: Duration = Duration::from_secs(3);
const LEASE_CALL_WITHIN: Duration = Duration::from_secs(1);
/// How long to try: an election takes a second or two.
const TRY_FOR: Duration = Duration::from_secs(10);
const TRY_AGAIN_AFTER: Duration = Duration::from_millis(200);
const DEFAULT_PREFIX: &str = "/atoll/control";
const SECRET_BYTES_MAX: u64 = 64 * 1024;

/// Credentials for the etcd that has the store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct EtcdConfig {
    /// What the store's keys begin with. Each platform needs its own.
    pub prefix: String,
    /// The user, if etcd wants one.
    pub user: Option<String>,
    /// The file with the password.
    pub password_file: Option<PathBuf>,
    /// PEM file with the CA of etcd's certificates. With it, connections use TLS.
    pub ca: Option<PathBuf>,
    /// PEM file with a certificate for control, if etcd wants one.
    pub certificate: Option<PathBuf>,
    /// PEM file with its key.
    pub key: Option<PathBuf>,
}

impl EtcdConfig {
    pub(super) fn key_prefix(&self) -> &str {
        if self.prefix.is_empty() { DEFAULT_PREFIX } else { self.prefix.trim_end_matches('/') }
    }

    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A connection to etcd. Clones share it.
#[derive(Debug, Clone)]
pub(super) struct Etcd {
    servers: Arc<[EtcdServer]>,
    /// Calls stay with one server until it fails. Spread over all, every third would wait for one that hangs.
    turn: Arc<AtomicUsize>,
    /// The store's cluster; 0 before the first call. Not saved: a cluster that is restored gets a new id.
    cluster_id: Arc<AtomicU64>,
    /// The key that says which platform has the store.
    about_key: String,
    /// The platform that writes; `None` for a connection that only reads.
    platform: Option<String>,
    call_within: Duration,
    login: Option<AuthenticateRequest>,
    token: Option<Token>,
}

/// Why a call to one server has failed.
enum CallError {
    Login(Status),
    Request(Status),
    OtherCluster(u64),
}

impl CallError {
    fn is_passing(&self) -> bool {
        match self {
            Self::Login(status) | Self::Request(status) => is_passing(status) || is_old_token(status),
            Self::OtherCluster(_) => true,
        }
    }
}

/// The part of `about` that names the platform.
#[derive(Deserialize)]
struct StoreOwner {
    platform: String,
}

fn prepare(what: impl std::fmt::Display, error: &dyn std::fmt::Display) -> StoreError {
    StoreError::Broken(format!("{what}: {error}"))
}

impl Etcd {
    /// Prepares connections to all servers. `store` has a host and a port for each.
    pub(super) fn new(store: &str, config: &EtcdConfig) -> Result<Self, StoreError> {
        let servers: Vec<&str> = match store.starts_with("unix:") {
            true => vec![store],
            false => store.trim_start_matches("etcd://").split(',').map(str::trim).collect(),
        };
        let read = |path: &PathBuf| -> Result<String, StoreError> {
            text::read_file(path, SECRET_BYTES_MAX)
                .map_err(|error: io::Error| prepare(format!("cannot read {}", path.display()), &error))
        };
        let tls = match &config.ca {
            None => None,
            Some(ca) => {
                let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(read(ca)?));
                if let Some((certificate, key)) = config.certificate.as_ref().zip(config.key.as_ref()) {
                    tls = tls.identity(Identity::from_pem(read(certificate)?, read(key)?));
                }
                Some(tls)
            }
        };
        let endpoint = |server: &&str| -> Result<Endpoint, StoreError> {
            let scheme = if tls.is_some() { "https" } else { "http" };
            let wrong =
                |error: tonic::transport::Error| prepare(format!("`{server}` in `control.store`"), &error);
            let url = if server.starts_with("unix:") {
                (*server).to_owned()
            } else {
                format!("{scheme}://{server}")
            };
            let endpoint = Endpoint::from_shared(url).map_err(wrong)?;
            let endpoint = endpoint.connect_timeout(CALL_WITHIN).timeout(CALL_WITHIN);
            match &tls {
                Some(tls) => endpoint.tls_config(tls.clone()).map_err(wrong),
                None => Ok(endpoint),
            }
        };
        let endpoints = servers.iter().map(endpoint).collect::<Result<Vec<_>, _>>()?;
        let password = config.password_file.as_ref().map(read).transpose()?.unwrap_or_default();
        let password = password.trim_end_matches(['\r', '\n']).to_owned();
        let connect =
            |(address, endpoint): (&&str, Endpoint)| EtcdServer::new(address, endpoint.connect_lazy());
        Ok(Self {
            servers: servers.iter().zip(endpoints).map(connect).collect(),
            turn: Arc::default(),
            cluster_id: Arc::default(),
            about_key: format!("{}/about", config.key_prefix()),
            platform: None,
            call_within: CALL_WITHIN,
            login: config.user.clone().map(|name| AuthenticateRequest { name, password }),
            token: None,
        })
    }

    /// The same connection, which follows the endpoints to a new cluster only if that has this platform's store.
    pub(super) fn for_platform(self, platform: &str) -> Self {
        Self { platform: Some(platform.to_owned()), ..self }
    }

    /// The same connection for the lease, which would end while a call waits as long as others may.
    pub(super) fn impatient(&self) -> Self {
        Self {
            call_within: if self.servers.len() > 1 { LEASE_CALL_WITHIN } else { CALL_WITHIN },
            ..self.clone()
        }
    }

    pub(super) async fn range(&mut self, request: RangeRequest) -> Result<RangeResponse, StoreError> {
        self.ask("read", RANGE, request).await
    }

    pub(super) async fn txn(&mut self, request: TxnRequest) -> Result<TxnResponse, StoreError> {
        self.ask("write", TXN, request).await
    }

    pub(super) async fn grant(&mut self, seconds: i64) -> Result<i64, StoreError> {
        let request = LeaseGrantRequest { ttl: seconds, id: 0 };
        let lease: LeaseGrantResponse = self.ask("get a lease", LEASE_GRANT, request).await?;
        Ok(lease.id)
    }

    pub(super) async fn revoke(&mut self, lease: i64) -> Result<(), StoreError> {
        let LeaseRevokeResponse {} =
            self.ask("end a lease", LEASE_REVOKE, LeaseRevokeRequest { id: lease }).await?;
        Ok(())
    }

    /// Prolongs a lease. Returns whether it still exists.
    pub(super) async fn keep_alive(&mut self, lease: i64) -> Result<bool, StoreError> {
        let request = LeaseKeepAliveRequest { id: lease };
        let lease: LeaseKeepAliveResponse = self.ask("keep a lease", LEASE_KEEP_ALIVE, request).await?;
        Ok(lease.ttl > 0)
    }

    /// Asks until there is an answer, or for ten seconds. Every request here can be repeated.
    pub(super) async fn ask<T: Message + Default + 'static>(
        &mut self,
        what: &str,
        method: &'static str,
        request: impl Message + Clone + 'static,
    ) -> Result<T, StoreError> {
        if self.cluster_id() == 0 {
            self.find_cluster().await?;
        }
        let (begun, servers) = (Instant::now(), Arc::clone(&self.servers));
        loop {
            let turn = self.turn.load(Ordering::Relaxed);
            let server = &servers[turn];
            let error = match self.attempt(server, method, request.clone()).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let stays = match &error {
                CallError::Request(status) if is_old_token(status) => {
                    self.token = None;
                    true
                }
                CallError::OtherCluster(_) => {
                    tracing::error!(error = %self.failed(what, server, &error), "an endpoint of etcd is not used");
                    self.follow_restored_cluster().await
                }
                // The refusal of a server that may be another cluster's says nothing about the next one.
                error => !error.is_passing() && server.is_known_member_of(self.cluster_id()),
            };
            if !stays {
                server.forget_cluster();
                let next = (turn + 1) % servers.len();
                let _another_call_has_turned =
                    self.turn.compare_exchange(turn, next, Ordering::Relaxed, Ordering::Relaxed);
            }
            if !error.is_passing() || begun.elapsed() > TRY_FOR {
                return Err(self.failed(what, server, &error));
            }
            tokio::time::sleep(TRY_AGAIN_AFTER).await;
        }
    }

    /// Calls one server, if it belongs to the store's cluster.
    async fn attempt<T: Message + Default + 'static>(
        &mut self,
        server: &EtcdServer,
        method: &'static str,
        request: impl Message + 'static,
    ) -> Result<T, CallError> {
        if self.token.is_none() {
            self.token = self.log_in(server).await?;
        }
        let (token, cluster_id) = (self.token.as_ref(), self.cluster_id());
        if !server.is_known_member_of(cluster_id) {
            let about = self.in_time(server.read(token, &self.about_key)).await;
            only_from(cluster_id, about.map_err(CallError::Request)?)?;
        }
        let response = self.in_time(server.call(method, token, request)).await;
        only_from(cluster_id, response.map_err(CallError::Request)?)
    }

    async fn log_in(&self, server: &EtcdServer) -> Result<Option<Token>, CallError> {
        let Some(login) = &self.login else { return Ok(None) };
        self.in_time(server.log_in(login)).await.map_err(CallError::Login)
    }

    async fn in_time<T>(&self, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        let answer = tokio::time::timeout(self.call_within, call).await;
        answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time; has it a quorum?")))
    }

    fn cluster_id(&self) -> u64 {
        self.cluster_id.load(Ordering::Relaxed)
    }

    /// Reads `about` from all servers at once.
    async fn survey(&self) -> Vec<Result<ClusterResponse<RangeResponse>, CallError>> {
        join_all(self.servers.iter().map(|server| async move {
            let token = self.log_in(server).await?;
            self.in_time(server.read(token.as_ref(), &self.about_key)).await.map_err(CallError::Request)
        }))
        .await
    }

    /// Learns the store's cluster. Half of the endpoints must answer: a wrong one must not decide while the right ones
    /// are down.
    async fn find_cluster(&self) -> Result<(), StoreError> {
        let begun = Instant::now();
        loop {
            let (mut members, mut failures) = (Vec::new(), Vec::new());
            for (turn, answer) in self.survey().await.into_iter().enumerate() {
                match answer {
                    Ok(response) => members.push((turn, response.cluster_id)),
                    Err(error) => failures.push((&self.servers[turn], error)),
                }
            }
            if members.windows(2).any(|pair| pair[0].1 != pair[1].1) {
                let name = |(turn, id): &(usize, u64)| format!("{} to {id:x}", self.servers[*turn].address);
                return Err(StoreError::SeveralClusters(
                    members.iter().map(name).collect::<Vec<_>>().join(", "),
                ));
            }
            if let Some((turn, cluster_id)) = members.first().filter(|_| members.len() >= failures.len()) {
                self.cluster_id.store(*cluster_id, Ordering::Relaxed);
                self.turn.store(*turn, Ordering::Relaxed);
                return Ok(());
            }
            let is_late = begun.elapsed() > TRY_FOR;
            let refusal = failures.iter().find(|(_, error)| !error.is_passing());
            if let Some((server, error)) = refusal.or_else(|| failures.first().filter(|_| is_late)) {
                return Err(self.failed("read", server, error));
            }
            tokio::time::sleep(TRY_AGAIN_AFTER).await;
        }
    }

    /// Goes over to a new cluster if all endpoints belong to it and it has this platform's store, as after a restore
    /// from a snapshot. Transactions compare `head`, so a store that went back in time is read again.
    async fn follow_restored_cluster(&self) -> bool {
        let has_store = |about: &RangeResponse| {
            let owner =
                about.kvs.first().and_then(|about| serde_json::from_slice::<StoreOwner>(&about.value).ok());
            owner.is_some_and(|owner| self.platform.as_ref().is_none_or(|own| *own == owner.platform))
        };
        let answers = self.survey().await;
        let Some(Ok(ClusterResponse { cluster_id, .. })) = answers.first() else { return false };
        let is_restored = answers.iter().all(|answer| {
            answer.as_ref().is_ok_and(|answer| answer.cluster_id == *cluster_id && has_store(&answer.message))
        });
        if is_restored && self.cluster_id.swap(*cluster_id, Ordering::Relaxed) != *cluster_id {
            let cluster = format!("{cluster_id:x}");
            tracing::warn!(
                cluster,
                "all endpoints of etcd belong to a new cluster that has the store; using it"
            );
        }
        is_restored
    }

    fn failed(&self, what: &str, server: &EtcdServer, error: &CallError) -> StoreError {
        let (what, status) = match error {
            CallError::Login(status) => ("log in", status),
            CallError::Request(status) => (what, status),
            CallError::OtherCluster(other) => {
                return StoreError::Broken(format!(
                    "{} in `control.store` belongs to the etcd cluster {other:x}, but the store is in {:x}: list the \
                     members of that cluster",
                    server.address,
                    self.cluster_id()
                ));
            }
        };
        // etcd has no code of its own for this.
        if status.message().contains("database space exceeded") {
            return StoreError::Quota;
        }
        StoreError::Broken(format!("etcd does not let control {what}: {}", status.message()))
    }
}

fn only_from<T>(cluster_id: u64, response: ClusterResponse<T>) -> Result<T, CallError> {
    match response.cluster_id == cluster_id {
        true => Ok(response.message),
        false => Err(CallError::OtherCluster(response.cluster_id)),
    }
}

/// Whether the cluster may answer soon: it elects a leader, or a server is gone. A status that has a source comes from
/// this side of the connection, which has ended before there was an answer.
fn is_passing(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
        || status.source().is_some()
}

/// Tokens end after some minutes, with the server that gave them, and when users or roles of etcd change.
fn is_old_token(status: &Status) -> bool {
    ["invalid auth token", "revision of auth store is old"].iter().any(|old| status.message().contains(old))
}

pub(super) async fn get(etcd: &mut Etcd, key: Vec<u8>) -> Result<Option<KeyValue>, StoreError> {
    let answer = etcd.range(RangeRequest { key, range_end: Vec::new(), limit: 1 }).await?;
    Ok(answer.kvs.into_iter().next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_etcd_did_not_answer_is_asked_again() {
        let reset = io::Error::from(io::ErrorKind::ConnectionReset);
        assert!(is_passing(&Status::from_error(Box::new(reset))));
        assert!(is_passing(&Status::unavailable("etcdserver: no leader")));
        assert!(!is_passing(&Status::invalid_argument("etcdserver: authentication failed")));
        assert!(!is_passing(&Status::unknown("etcdserver: permission denied")));
    }
}
