//! What `atoll join` asks of control before there is a node.

use crate::config::NodeConfig;
use crate::identity;
use crate::node_plane::anonymous_channel;
use atoll_control::Reflection;
use atoll_identity::{Identity, KeyMaterial, PeerPolicy, fingerprint, join_client_config, load_material};
use atoll_model::{Role, Roles};
use atoll_process::text::chain;
use atoll_wire::node::InspectTokenRequest;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use futures_util::future::{FutureExt, select_ok};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Code;

pub use atoll_mesh_ca::token::{AddressedToken, JoinToken};
pub use atoll_wire::node::InspectTokenReply as Grant;

/// Enough for an election.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(500);

/// Why this machine can't join.
#[derive(Debug, thiserror::Error)]
pub enum EnrollError {
    /// No control node accepts a connection.
    #[error("cannot reach control at {0}: {1}")]
    Unreachable(String, io::Error),
    /// Control's certificate is not valid at this machine's time, or not under the token's CA.
    #[error("control's certificate is refused: {0}")]
    Certificate(io::Error),
    /// Control has said no.
    #[error("{0}")]
    Refused(String),
    /// Control nodes respond, but none leads.
    #[error("control does not answer: {0}")]
    NoLeader(String),
    /// The machine has an identity under another CA.
    #[error("this server is a node of another platform")]
    OtherPlatform,
}

/// What a machine is to the platform of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It has no identity.
    New,
    /// Control knows its identity.
    Member,
    /// It has an identity that no longer counts.
    Removed,
}

/// Finds out whether a machine that has a configuration needs a new identity.
///
/// # Errors
/// See [`EnrollError`].
pub async fn standing(config: &NodeConfig, token: &AddressedToken) -> Result<Standing, EnrollError> {
    let Some(material) = own_material(config)? else { return Ok(Standing::New) };
    if !material.roots.iter().any(|root| fingerprint(root) == token.token.ca_fingerprint) {
        return Err(EnrollError::OtherPlatform);
    }
    Ok(if inspect(token, Some(config)).await?.is_member { Standing::Member } else { Standing::Removed })
}

fn own_material(config: &NodeConfig) -> Result<Option<KeyMaterial>, EnrollError> {
    load_material(&config.data_dir.join("identity")).map_err(|error| EnrollError::Refused(chain(&error)))
}

/// Has a control node connect to this machine's TCP ports, and returns those at which it can't.
///
/// # Errors
/// See [`EnrollError`].
pub async fn closed_ports(config: &NodeConfig, token: &AddressedToken) -> Result<Vec<u16>, EnrollError> {
    let material = own_material(config)?.ok_or(EnrollError::OtherPlatform)?;
    let identity = Identity::new(material).map_err(|error| EnrollError::Refused(chain(&error)))?;
    let tls = identity.client_config(&[], PeerPolicy::NodeWithAny(Roles::NONE.with(Role::Control)));
    let listeners = config.roles.iter().flat_map(|role| match role {
        Role::Control => vec![config.control.api_listen, config.control.node_plane_listen],
        Role::Edge => [&config.edge.http[..], &config.edge.https].concat(),
        Role::Gateway => vec![config.gateway.listen],
        Role::Host => Vec::from_iter(config.host.shared_listen()),
    });
    let ports: Vec<u16> =
        listeners.filter(|address| !address.ip().is_loopback()).map(|address| address.port()).collect();
    let others = token.control.iter().filter(|address| Some(address.ip()) != config.public_ip);
    let asked: Vec<_> =
        others.map(|address| atoll_control::closed_ports(*address, tls.clone(), &ports).boxed()).collect();
    if asked.is_empty() {
        return Ok(Vec::new());
    }
    select_ok(asked)
        .await
        .map(|(closed, _slower)| closed)
        .map_err(|error| EnrollError::NoLeader(error.to_string()))
}

/// Asks what control sees of this machine.
///
/// # Errors
/// See [`EnrollError`].
pub async fn reflect(token: &AddressedToken) -> Result<Reflection, EnrollError> {
    let tls = join_client_config(token.token.ca_fingerprint, &[]);
    let asked = token.control.iter().map(|address| atoll_control::reflect(*address, tls.clone()).boxed());
    select_ok(asked).await.map(|(reflection, _slower)| reflection).map_err(|error| {
        let is_tls = error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>());
        let addresses = Vec::from_iter(token.control.iter().map(SocketAddr::to_string)).join(", ");
        if is_tls { EnrollError::Certificate(error) } else { EnrollError::Unreachable(addresses, error) }
    })
}

/// Asks what the token permits, without using it up. The node that has used it may still ask, as `member`.
///
/// # Errors
/// See [`EnrollError`].
pub async fn inspect(token: &AddressedToken, member: Option<&NodeConfig>) -> Result<Grant, EnrollError> {
    let own = member.map(own_material).transpose()?.flatten().and_then(|material| material.check().ok());
    let (node, epoch) = (member.map(|config| config.name.to_string()), own.and_then(|own| own.epoch));
    let channel =
        anonymous_channel(token.control.clone(), join_client_config(token.token.ca_fingerprint, &[b"h2"]));
    let mut last = String::new();
    let asking = async {
        loop {
            let request = InspectTokenRequest {
                token: token.token.to_string(),
                node: node.clone().unwrap_or_default(),
                epoch: epoch.unwrap_or(0),
            };
            match NodePlaneClient::new(channel.clone()).inspect_token(request).await {
                Ok(grant) => return Ok(grant.into_inner()),
                Err(status) if matches!(status.code(), Code::PermissionDenied | Code::Unimplemented) => {
                    return Err(EnrollError::Refused(status.message().to_owned()));
                }
                Err(status) => status.message().clone_into(&mut last),
            }
            tokio::time::sleep(ASK_AGAIN_AFTER).await;
        }
    };
    let answer = timeout(ANSWER_WITHIN, asking).await;
    answer.unwrap_or(Err(EnrollError::NoLeader(last)))
}

/// Joins with the configuration's token, and saves the identity. A control node also gets the leader's settings, in
/// [`atoll_control::SETTINGS_FILE`].
///
/// # Errors
/// See [`EnrollError`].
pub async fn join(config: &NodeConfig) -> Result<(), EnrollError> {
    match timeout(ANSWER_WITHIN, identity::join(config, true)).await {
        Ok(joined) => joined.map(drop).map_err(|error| EnrollError::Refused(format!("{error:#}"))),
        Err(elapsed) => Err(EnrollError::NoLeader(elapsed.to_string())),
    }
}
