//! Reads and writes the store in etcd.

use super::ca::CA_COPY;
use super::client::get;
use super::client::{Etcd, EtcdConfig};
use super::reader::{self, Head, damaged};
use crate::state::store::engine::{Counters, Engine};
use crate::state::store::image::Image;
use crate::state::store::image::Writes;
use crate::state::store::objects::SealedCa;
use crate::state::store::snapshot::{Snapshot, write_lines};
use crate::state::store::{SCHEMA_VERSION, StoreError, Value};
use atoll_wire::etcd::{
    Compare, DeleteRangeRequest, KeyValue, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
    compare, request_op, response_op,
};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// etcd gives the leader's place to another node when it has not heard of it for this long.
const LEASE_S: i64 = 3;
/// How long other nodes wait for a leader that has announced its restart.
const RESERVATION_S: i64 = 30;
const KEEP_EVERY: Duration = Duration::from_millis(750);
const REVOKE_WITHIN: Duration = Duration::from_secs(1);
/// How often a node that waits looks for the leader.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Time until a node that waits asks again, after an error.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// Most bytes of a value. etcd takes requests of 1.5 MiB.
const PART_BYTES: usize = 1024 * 1024;
/// A log of this many commits, or one that is longer than the whole store, is replaced by a snapshot.
const LOG_MAX: u64 = 1_000;
const LOG_BYTES_MIN: usize = 4 * 1024 * 1024;

/// Says which platform has the store. Written once.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoreMetadata {
    schema: u64,
    pub(super) epoch: u64,
    /// Of the mesh CA's first root.
    platform: String,
}

/// The control node that leads, and where it answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Leader {
    pub(crate) name: String,
    pub(crate) api: SocketAddr,
    pub(crate) node_plane: SocketAddr,
    /// The address that it advertises in gossip. Behind 1:1 NAT, its ports are reached only there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) advertised_ip: Option<std::net::IpAddr>,
}

/// The leader's place, as this node has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Leadership {
    /// When etcd made `leader`. It is another one after each change of the leader.
    elected: i64,
    lease: i64,
    /// Whether etcd has said that this node has the place by this lease.
    is_taken: bool,
    /// Whether another node may have written since the store was read.
    is_new: bool,
}

/// The store in etcd, which this node may write.
#[derive(Debug)]
pub(in crate::state::store) struct EtcdEngine {
    etcd: Etcd,
    prefix: String,
    runtime: Handle,
    place: Arc<Mutex<Leadership>>,
    /// The place in which the store was read.
    elected: i64,
    head: Head,
    /// When etcd wrote `head`; 0: never.
    head_written: i64,
    log_bytes: usize,
    snapshot_bytes: usize,
    is_broken: bool,
    keeper: AbortOnDropHandle<()>,
}

/// Opened: the engine, what it has, and whether another node leads by now.
pub(in crate::state::store) type Opened = (EtcdEngine, Image, Counters, watch::Receiver<bool>);

impl EtcdEngine {
    /// Waits until no other control node has the store, and reads it. `platform` is the fingerprint of the mesh CA's
    /// root.
    pub(in crate::state::store) async fn open(
        store: &str,
        config: &EtcdConfig,
        own: &Leader,
        platform: &str,
        now_ms: u64,
        leader: &watch::Sender<Option<Leader>>,
    ) -> Result<Opened, StoreError> {
        let (mut etcd, prefix) = (Etcd::new(store, config)?.for_platform(platform), config.key_prefix());
        // Before the election: a node of another platform must neither take the place, nor pass requests on.
        read_about(&mut etcd, prefix, platform).await?;
        let key = format!("{prefix}/leader");
        let own = serde_json::to_string(own).map_err(damaged)?;
        let (elected, lease) = elect(&mut etcd, &key, &own, leader).await?;
        let place = Arc::new(Mutex::new(Leadership { elected, lease, is_taken: true, is_new: false }));
        let (lost, is_lost) = watch::channel(false);
        let keeper = keep(etcd.impatient(), key, own, Arc::clone(&place), lost);
        let keeper = AbortOnDropHandle::new(tokio::spawn(keeper));
        let mut engine = Self {
            etcd,
            prefix: prefix.to_owned(),
            runtime: Handle::current(),
            place,
            elected,
            head: Head::default(),
            head_written: 0,
            log_bytes: 0,
            snapshot_bytes: 0,
            is_broken: false,
            keeper,
        };
        let image = engine.load().await?;
        let about = engine.about(platform, now_ms).await?;
        engine.clean().await?;
        let counters = Counters { epoch: about.epoch, revision: engine.head.revision };
        Ok((engine, image, counters, is_lost))
    }

    fn place(&self) -> MutexGuard<'_, Leadership> {
        self.place.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn key(&self, name: &str) -> Vec<u8> {
        format!("{}/{name}", self.prefix).into_bytes()
    }

    /// Reads whose store it is, or makes it this platform's.
    async fn about(&mut self, platform: &str, now_ms: u64) -> Result<StoreMetadata, StoreError> {
        let key = self.key("about");
        if let Some(about) = read_about(&mut self.etcd, &self.prefix, platform).await? {
            return Ok(about);
        }
        // Seconds since 1970, so that a newer store takes precedence over a lost one.
        let about = StoreMetadata {
            schema: SCHEMA_VERSION,
            epoch: (now_ms / 1_000).max(1),
            platform: platform.to_owned(),
        };
        self.write(vec![put(key, serde_json::to_vec(&about).map_err(damaged)?)]).await?;
        Ok(about)
    }

    pub(super) async fn load(&mut self) -> Result<Image, StoreError> {
        let contents = reader::read(&mut self.etcd, &self.prefix).await?;
        (self.head, self.head_written) = (contents.head, contents.head_written);
        (self.snapshot_bytes, self.log_bytes) = (contents.snapshot_bytes, contents.log_bytes);
        Ok(Image::new(contents.objects.into_iter(), self.head.revision))
    }

    /// Removes what a commit has left that did not come to its end: the next one may have fewer parts.
    async fn clean(&mut self) -> Result<(), StoreError> {
        let Head { revision, snapshot, .. } = self.head;
        self.remove(&[
            (format!("log/{:016x}/", revision + 1), "log0".to_owned()),
            (format!("snapshot/{:016x}/", snapshot + 1), "snapshot0".to_owned()),
        ])
        .await
    }

    async fn remove(&mut self, ranges: &[(String, String)]) -> Result<(), StoreError> {
        let remove = |(from, to): &(String, String)| {
            let range = DeleteRangeRequest { key: self.key(from), range_end: self.key(to) };
            RequestOp { request: Some(request_op::Request::RequestDeleteRange(range)) }
        };
        self.write(ranges.iter().map(remove).collect()).await
    }

    /// Writes an entry, aside if it needs more than one transaction, and then what makes it count. `ca` is the CA's
    /// keys, if the entry changes them.
    async fn append(
        &mut self,
        name: &str,
        bytes: &[u8],
        head: Head,
        ca: Option<&Value>,
    ) -> Result<(), StoreError> {
        let key = |n: usize| self.key(&format!("{name}/{n:04x}"));
        let mut parts: Vec<RequestOp> =
            bytes.chunks(PART_BYTES).enumerate().map(|(n, part)| put(key(n), part.to_vec())).collect();
        let last = parts.pop();
        for part in parts {
            self.write(vec![part]).await?;
        }
        let ca = ca.map(|ca| put(self.key(CA_COPY), ca.to_vec()));
        self.transact(last.into_iter().chain(ca).collect(), Some(Head { mark: rand::random(), ..head })).await
    }

    /// Replaces the whole store, and begins a new epoch.
    pub(in crate::state::store) async fn replace(
        &mut self,
        snapshot: &Snapshot,
        platform: &str,
        now_ms: u64,
    ) -> Result<(), StoreError> {
        let epoch = (now_ms / 1_000).max(snapshot.epoch + 1);
        // Nothing that counts has this number.
        let revision = self.head.revision.max(snapshot.revision) + 1;
        self.fill(snapshot, Counters { epoch, revision }, platform).await
    }

    /// Makes a snapshot's objects the whole store.
    pub(super) async fn fill(
        &mut self,
        snapshot: &Snapshot,
        counters: Counters,
        platform: &str,
    ) -> Result<(), StoreError> {
        let Counters { epoch, revision } = counters;
        let about = StoreMetadata { schema: SCHEMA_VERSION, epoch, platform: platform.to_owned() };
        let about = put(self.key("about"), serde_json::to_vec(&about).map_err(damaged)?);
        self.write(vec![about]).await?;
        let ca = snapshot.objects().find(|(key, _)| *key == SealedCa::KEY).map(|(_, value)| value);
        self.replace_log(revision, &encode(snapshot.objects().map(|(key, value)| (key, Some(value))))?, ca)
            .await
    }

    /// Makes a snapshot the store, and removes what was before it.
    async fn replace_log(
        &mut self,
        revision: u64,
        bytes: &[u8],
        ca: Option<&Value>,
    ) -> Result<(), StoreError> {
        self.append(
            &format!("snapshot/{revision:016x}"),
            bytes,
            Head { revision, snapshot: revision, ..self.head },
            ca,
        )
        .await?;
        (self.snapshot_bytes, self.log_bytes) = (bytes.len(), 0);
        self.remove(&[
            ("log/".to_owned(), format!("log/{revision:016x}0")),
            ("snapshot/".to_owned(), format!("snapshot/{revision:016x}/")),
        ])
        .await
    }

    /// Lets another node lead at once.
    pub(in crate::state::store) async fn leave(mut self) -> Result<(), StoreError> {
        let lease = self.place().lease;
        self.etcd.revoke(lease).await
    }

    /// Writes, if this node still leads.
    async fn write(&mut self, success: Vec<RequestOp>) -> Result<(), StoreError> {
        self.transact(success, None).await
    }

    /// Writes, with a new head if there is one. The head must still be the one that this node knows: a server that was
    /// paused may get to a request long after another one has answered it, and would set the head back.
    async fn transact(&mut self, mut success: Vec<RequestOp>, head: Option<Head>) -> Result<(), StoreError> {
        let (leader, head_key) = (self.key("leader"), self.key("head"));
        let text = head.map(|head| serde_json::to_vec(&head)).transpose().map_err(damaged)?;
        success.extend(text.clone().map(|text| put(head_key.clone(), text)));
        let compare = vec![was_made(&leader, self.elected), was_written(&head_key, self.head_written)];
        let failure = vec![look(leader.clone()), look(head_key.clone())];
        let done = self.etcd.txn(TxnRequest { compare, success, failure }).await?;
        let written = match done.succeeded {
            true => Some(done.header.unwrap_or_default().revision),
            // An earlier attempt may have done it, whose answer was lost.
            false => found(&done, &head_key)
                .filter(|found| Some(&found.value) == text.as_ref())
                .map(|found| found.mod_revision),
        };
        if let Some(written) = written {
            if let Some(head) = head {
                (self.head, self.head_written) = (head, written);
            }
            return Ok(());
        }
        if found(&done, &leader).is_some_and(|found| found.create_revision == self.elected) {
            return Err(StoreError::Broken(
                "etcd has made an earlier change after all; try again".to_owned(),
            ));
        }
        let mut place = self.place();
        if found(&done, &leader).is_some_and(|found| found.lease != place.lease) {
            return Err(StoreError::Replaced);
        }
        // Nobody has the place, or this node has taken it anew a moment ago.
        place.is_taken = false;
        Err(StoreError::Broken("its lease in etcd has ended, and is made anew; try again".to_owned()))
    }

    /// Replaces the log by a snapshot, once it is long.
    async fn shorten(&mut self) -> Result<(), StoreError> {
        let Head { revision, snapshot, .. } = self.head;
        if revision - snapshot < LOG_MAX && self.log_bytes < self.snapshot_bytes.max(LOG_BYTES_MIN) {
            return Ok(());
        }
        let image = self.load().await?;
        let bytes = encode(image.range("", None).map(|(key, value)| (key, Some(value))))?;
        self.replace_log(revision, &bytes, None).await
    }
}

impl Engine for EtcdEngine {
    fn is_broken(&self) -> bool {
        self.is_broken || self.place().is_new
    }

    fn reopen(&mut self) -> Result<(Image, u64), StoreError> {
        let runtime = self.runtime.clone();
        // Stays so if reading fails halfway.
        self.is_broken = true;
        self.elected = {
            let mut place = self.place();
            place.is_new = false;
            place.elected
        };
        let image = runtime.block_on(async {
            let image = self.load().await?;
            self.clean().await?;
            Ok::<_, StoreError>(image)
        })?;
        self.is_broken = false;
        Ok((image, self.head.revision))
    }

    fn commit(&mut self, writes: &Writes, revision: u64) -> Result<(), StoreError> {
        let bytes = encode(writes.iter().map(|(key, value)| (key, value.as_ref())))?;
        let runtime = self.runtime.clone();
        let head = Head { revision, ..self.head };
        let ca = writes.get(SealedCa::KEY).and_then(Option::as_ref);
        let done = runtime.block_on(self.append(&format!("log/{revision:016x}"), &bytes, head, ca));
        // What has happened is known after the store has been read again.
        self.is_broken = matches!(done, Err(StoreError::Broken(_)));
        done?;
        self.log_bytes += bytes.len();
        if let Err(error) = runtime.block_on(self.shorten()) {
            tracing::warn!(%error, "the store's log in etcd could not be shortened; it is tried again after the next change");
        }
        Ok(())
    }

    fn reserve(&mut self) {
        let (leader, runtime) = (format!("{}/leader", self.prefix), self.runtime.clone());
        let reserved = runtime.block_on(async {
            let value = get(&mut self.etcd, leader.clone().into_bytes()).await?.unwrap_or_default().value;
            let request = PutRequest {
                key: reservation_key(&leader),
                value,
                lease: self.etcd.grant(RESERVATION_S).await?,
            };
            self.write(vec![RequestOp { request: Some(request_op::Request::RequestPut(request)) }]).await
        });
        if let Err(error) = reserved {
            tracing::warn!(%error, "another control node may lead after this one's restart");
        }
    }

    fn close(&mut self) {
        let lease = self.place().lease;
        self.keeper.abort();
        let revoking = async { tokio::time::timeout(REVOKE_WITHIN, self.etcd.revoke(lease)).await };
        let _expires_otherwise = self.runtime.block_on(revoking);
    }
}

impl Drop for EtcdEngine {
    fn drop(&mut self) {
        // So that the next node need not wait for the lease to end.
        let (mut etcd, lease) = (self.etcd.clone(), self.place().lease);
        self.runtime.spawn(async move {
            let _ended = etcd.revoke(lease).await;
        });
    }
}

fn encode<'a>(writes: impl Iterator<Item = (&'a String, Option<&'a Value>)>) -> Result<Vec<u8>, StoreError> {
    let mut text = zstd::Encoder::new(Vec::new(), 0).map_err(damaged)?;
    write_lines(writes, &mut text).map_err(damaged)?;
    text.finish().map_err(damaged)
}

/// The key that names a leader which restarts.
fn reservation_key(leader: &str) -> Vec<u8> {
    format!("{leader}-reserved").into_bytes()
}

fn put(key: Vec<u8>, value: Vec<u8>) -> RequestOp {
    RequestOp { request: Some(request_op::Request::RequestPut(PutRequest { key, value, lease: 0 })) }
}

/// Reads whose store it is, and refuses one that this node can't use.
pub(super) async fn read_about(
    etcd: &mut Etcd,
    prefix: &str,
    platform: &str,
) -> Result<Option<StoreMetadata>, StoreError> {
    let Some(found) = get(etcd, format!("{prefix}/about").into_bytes()).await? else { return Ok(None) };
    let about: StoreMetadata = serde_json::from_slice(&found.value).map_err(damaged)?;
    if about.schema > SCHEMA_VERSION {
        return Err(StoreError::Newer { path: prefix.into(), found: about.schema });
    }
    if about.platform != platform {
        return Err(StoreError::OtherPlatform(prefix.to_owned()));
    }
    Ok(Some(about))
}

/// Whether a key exists since this revision; 0: it does not exist.
fn was_made(key: &[u8], revision: i64) -> Compare {
    Compare {
        target: compare::CompareTarget::Create.into(),
        key: key.to_vec(),
        target_union: Some(compare::TargetUnion::CreateRevision(revision)),
        ..Compare::default()
    }
}

/// Whether a key was last written at this revision; 0: it does not exist.
fn was_written(key: &[u8], revision: i64) -> Compare {
    Compare {
        target: compare::CompareTarget::Mod.into(),
        key: key.to_vec(),
        target_union: Some(compare::TargetUnion::ModRevision(revision)),
        ..Compare::default()
    }
}

fn look(key: Vec<u8>) -> RequestOp {
    let range = RangeRequest { key, range_end: Vec::new(), limit: 1 };
    RequestOp { request: Some(request_op::Request::RequestRange(range)) }
}

/// What [`look`] has found.
fn found<'a>(answer: &'a TxnResponse, key: &[u8]) -> Option<&'a KeyValue> {
    answer.responses.iter().find_map(|response| match &response.response {
        Some(response_op::Response::ResponseRange(range)) => range.kvs.iter().find(|found| found.key == key),
        _ => None,
    })
}

/// Takes the leader's place if it is free. Returns when etcd has noted that, or who has it.
async fn take(
    etcd: &mut Etcd,
    leader: &str,
    node: &str,
    lease: i64,
) -> Result<Result<i64, String>, StoreError> {
    let key = leader.as_bytes().to_vec();
    let own = PutRequest { key: key.clone(), value: node.as_bytes().to_vec(), lease };
    let request = TxnRequest {
        compare: vec![was_made(&key, 0)],
        success: vec![RequestOp { request: Some(request_op::Request::RequestPut(own)) }],
        failure: vec![look(key)],
    };
    let answer = etcd.txn(request).await?;
    if answer.succeeded {
        return Ok(Ok(answer.header.unwrap_or_default().revision));
    }
    Ok(match found(&answer, leader.as_bytes()) {
        // An answer was lost, and this node leads already.
        Some(found) if found.lease == lease => Ok(found.create_revision),
        Some(found) => Err(String::from_utf8_lossy(&found.value).into_owned()),
        None => Err(String::new()),
    })
}

/// Waits until this node leads. Tells meanwhile who does. Returns when etcd has noted that, and the lease for it.
async fn elect(
    etcd: &mut Etcd,
    key: &str,
    own: &str,
    leader: &watch::Sender<Option<Leader>>,
) -> Result<(i64, i64), StoreError> {
    let mut lease = etcd.grant(LEASE_S).await?;
    loop {
        let tried = async {
            if !etcd.keep_alive(lease).await? {
                lease = etcd.grant(LEASE_S).await?;
            }
            let reservation = get(etcd, reservation_key(key)).await?;
            if let Some(other) = reservation.as_ref().filter(|found| found.value != own.as_bytes()) {
                return Ok(Err(String::from_utf8_lossy(&other.value).into_owned()));
            }
            let taken = take(etcd, key, own, lease).await?;
            if let Some(used) = reservation.filter(|_| taken.is_ok()) {
                let _expires_otherwise = etcd.revoke(used.lease).await;
            }
            Ok::<_, StoreError>(taken)
        };
        let other = match tried.await {
            Ok(Ok(elected)) => return Ok((elected, lease)),
            // After a crash, the place of this node's earlier process lasts as long as its lease.
            Ok(Err(other)) if other == own => None,
            Ok(Err(other)) => serde_json::from_str::<Leader>(&other).ok(),
            // The node serves in its other roles meanwhile, so it goes on waiting.
            Err(error) if leader.borrow().is_some() => {
                tracing::warn!(%error, "cannot ask etcd which control node leads; trying again");
                tokio::time::sleep(ASK_AGAIN).await;
                continue;
            }
            Err(error) => return Err(error),
        };
        leader.send_if_modified(|known| {
            let is_new = *known != other;
            if let Some(other) = other.as_ref().filter(|_| is_new) {
                tracing::info!(
                    leader = other.name,
                    "another control node leads; this one passes requests on to it"
                );
            }
            *known = other;
            is_new
        });
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Keeps the lease. If it has ended, as after a pause, takes the place again, unless another node has it.
async fn keep(
    mut etcd: Etcd,
    leader: String,
    node: String,
    place: Arc<Mutex<Leadership>>,
    lost: watch::Sender<bool>,
) {
    let current = || place.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        tokio::time::sleep(KEEP_EVERY).await;
        let kept = async {
            let mut lease = current().lease;
            if !etcd.keep_alive(lease).await? {
                lease = etcd.grant(LEASE_S).await?;
                // Noted before it has the place: a change may see it there before the answer is here.
                let mut place = current();
                (place.lease, place.is_taken) = (lease, false);
            }
            if current().is_taken {
                return Ok(true);
            }
            match take(&mut etcd, &leader, &node, lease).await? {
                Ok(elected) => {
                    tracing::warn!("the lease on the control store had ended, and this node has it again");
                    *current() = Leadership { elected, lease, is_taken: true, is_new: true };
                    Ok(true)
                }
                Err(other) => {
                    tracing::error!(leader = other, "another control node leads by now");
                    Ok::<_, StoreError>(false)
                }
            }
        };
        match kept.await {
            Ok(true) => {}
            Ok(false) => {
                lost.send_replace(true);
                return;
            }
            // Without etcd, nobody else can lead.
            Err(error) => {
                tracing::warn!(%error, "the lease on the control store could not be kept; trying again")
            }
        }
    }
}
