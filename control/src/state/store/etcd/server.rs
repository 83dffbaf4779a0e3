//! One endpoint of etcd. Each response comes with the id of the cluster that gave it.

use atoll_wire::etcd::{AuthenticateRequest, AuthenticateResponse, RangeRequest, RangeResponse};
use bytes::Buf;
use http::uri::PathAndQuery;
use prost::Message;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicU64, Ordering};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Request, Status};

/// etcd gives 1.5 MiB for a value, and a page has several.
const ANSWER_BYTES_MAX: usize = 32 * 1024 * 1024;

pub(super) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(super) const TXN: &str = "/etcdserverpb.KV/Txn";
pub(super) const LEASE_GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub(super) const LEASE_REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
/// A stream in both directions, which ends after one exchange like the other calls.
pub(super) const LEASE_KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";

pub(super) type Token = MetadataValue<Ascii>;

#[derive(Debug)]
pub(super) struct EtcdServer {
    /// As in `control.store`.
    pub(super) address: String,
    channel: Channel,
    /// The cluster of its latest response; 0 before the first and after a call without one, because another server may
    /// have the address by then.
    cluster_id: AtomicU64,
}

/// A response, and the cluster that gave it.
#[derive(Debug)]
pub(super) struct ClusterResponse<T> {
    pub(super) cluster_id: u64,
    pub(super) message: T,
}

impl EtcdServer {
    pub(super) fn new(address: &str, channel: Channel) -> Self {
        Self { address: address.to_owned(), channel, cluster_id: AtomicU64::new(0) }
    }

    pub(super) fn is_known_member_of(&self, cluster_id: u64) -> bool {
        self.cluster_id.load(Ordering::Relaxed) == cluster_id
    }

    pub(super) fn forget_cluster(&self) {
        self.cluster_id.store(0, Ordering::Relaxed);
    }

    pub(super) async fn call<T: Message + Default + 'static>(
        &self,
        method: &'static str,
        token: Option<&Token>,
        message: impl Message + 'static,
    ) -> Result<ClusterResponse<T>, Status> {
        let mut request = Request::new(message);
        if let Some(token) = token {
            request.metadata_mut().insert("token", token.clone());
        }
        let mut grpc =
            tonic::client::Grpc::new(self.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX);
        grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
        let codec = ClusterCodec(PhantomData);
        let response = grpc.unary(request, PathAndQuery::from_static(method), codec).await?.into_inner();
        self.cluster_id.store(response.cluster_id, Ordering::Relaxed);
        Ok(response)
    }

    pub(super) async fn log_in(&self, login: &AuthenticateRequest) -> Result<Option<Token>, Status> {
        let response = self.call::<AuthenticateResponse>(AUTHENTICATE, None, login.clone()).await?;
        Ok(response.message.token.parse().ok())
    }

    pub(super) async fn read(
        &self,
        token: Option<&Token>,
        key: &str,
    ) -> Result<ClusterResponse<RangeResponse>, Status> {
        self.call(RANGE, token, RangeRequest { key: key.into(), range_end: Vec::new(), limit: 1 }).await
    }
}

/// What all responses of etcd begin with.
#[derive(Message)]
struct AnyResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ClusterHeader>,
}

#[derive(Message)]
struct ClusterHeader {
    #[prost(uint64, tag = "1")]
    cluster_id: u64,
}

/// Protobuf, with the cluster's id read from the header of any response.
struct ClusterCodec<R, T>(PhantomData<fn(R) -> T>);

impl<R: Message + 'static, T: Message + Default + 'static> Codec for ClusterCodec<R, T> {
    type Encode = R;
    type Decode = ClusterResponse<T>;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self(PhantomData)
    }

    fn decoder(&mut self) -> Self {
        Self(PhantomData)
    }
}

impl<R: Message, T> Encoder for ClusterCodec<R, T> {
    type Item = R;
    type Error = Status;

    fn encode(&mut self, request: R, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        request.encode(buffer).map_err(|error| Status::internal(error.to_string()))
    }
}

impl<R, T: Message + Default> Decoder for ClusterCodec<R, T> {
    type Item = ClusterResponse<T>;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Self::Item>, Status> {
        let invalid = |error: prost::DecodeError| Status::internal(error.to_string());
        let bytes = buffer.copy_to_bytes(buffer.remaining());
        let header = AnyResponse::decode(bytes.clone()).map_err(invalid)?.header.unwrap_or_default();
        Ok(Some(ClusterResponse {
            cluster_id: header.cluster_id,
            message: T::decode(bytes).map_err(invalid)?,
        }))
    }
}
