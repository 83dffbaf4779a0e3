//! How a node gets its identity: from its data folder, with a join token, by recovery of an expired
//! certificate, or from its own CA (control nodes).

use crate::config::NodeConfig;
use crate::node_plane::anonymous_channel;
use anyhow::{Context, bail};
use atoll_control::{issue_record_locally, renew_locally, take_over_keys};
use atoll_identity::{
    Identity, KeyMaterial, PeerPolicy, RecordIdentity, SpiffeId, TlsKey, TrustDomain, TrustStore,
    anonymous_client_config, join_client_config, load_material, load_record, save_material, save_record,
    sign_recovery,
};
use atoll_mesh_ca::MeshCa;
use atoll_mesh_ca::client::JoinKeys;
use atoll_mesh_ca::token::{AddressedToken, JoinToken};
use atoll_model::{Role, Roles};
use atoll_process::clock::unix_ms;
use atoll_process::text;
use atoll_routing::Backoff;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use atoll_wire::node::{
    ChallengeRequest, IdentityReply, JoinRequest, RecordRenewal, RecoverRequest, RenewRequest,
};
use rustls::pki_types::CertificateDer;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tonic::Code;
use tonic::transport::Channel;
use tracing::{error, info, warn};

/// The records that the node knows, in its data folder.
pub(crate) const GOSSIP_FOLDER: &str = "gossip";

/// A node's keys and certificates for the mesh.
pub(crate) struct Membership {
    /// The TLS identity. Its certificate is replaced in place.
    pub identity: Identity,
    /// The identity that signs the node's records.
    pub record: RecordIdentity,
}

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Maximum size of a file with a join token.
const TOKEN_BYTES_MAX: u64 = 64 * 1024;

/// A node's new certificates.
pub(crate) struct RenewedCertificates {
    pub material: KeyMaterial,
    /// Only if the present one is under another root.
    pub record: Option<RecordIdentity>,
}

impl RenewedCertificates {
    /// Saves them at a start, when nothing uses the old ones yet.
    fn into_membership(self, dir: &Path, present: RecordIdentity) -> anyhow::Result<Membership> {
        keep(dir, &self.material, self.record.as_ref());
        Ok(Membership { identity: Identity::new(self.material)?, record: self.record.unwrap_or(present) })
    }
}

/// Loads the identity of a control node that holds the CA. Issues a new certificate if the old one
/// is past half of its lifetime, or the roots have changed.
pub(crate) fn from_own_ca(config: &NodeConfig, ca: &MeshCa) -> anyhow::Result<Membership> {
    let dir = config.data_dir.join("identity");
    let kept = load_material(&dir)?;
    let record = match load_record(&dir)? {
        Some(record) => record,
        None => {
            // This epoch is later than any that the node had before it lost its folder.
            let record = issue_record_locally(ca, &subject(config, unix_ms()), unix_ms())?;
            save_record(&dir, &record)?;
            record
        }
    };
    let epoch = kept.as_ref().map(KeyMaterial::check).transpose()?.and_then(|own| own.epoch);
    match kept {
        Some(material) if !past_half(&material)? && material.roots == ca.roots() => {
            Ok(Membership { identity: Identity::new(material)?, record })
        }
        _ => issue_locally(config, ca, epoch, &record, unix_ms())?.into_membership(&dir, record),
    }
}

/// Issues certificates with new keys for the control node itself. `epoch` is that of its TLS certificate, if it has one.
pub(crate) fn issue_locally(
    config: &NodeConfig,
    ca: &MeshCa,
    epoch: Option<u64>,
    record: &RecordIdentity,
    now_ms: u64,
) -> anyhow::Result<RenewedCertificates> {
    let material = renew_locally(ca, &subject(config, epoch.unwrap_or(1)), now_ms)?;
    if ca.state().is_under_root(record.issuer()) {
        return Ok(RenewedCertificates { material, record: None });
    }
    let epoch = Identity::peer_of(&record.chain)?.epoch.context("the record certificate has no epoch")?;
    Ok(RenewedCertificates {
        material,
        record: Some(issue_record_locally(ca, &subject(config, epoch), now_ms)?),
    })
}

fn past_half(material: &KeyMaterial) -> anyhow::Result<bool> {
    let own = material.check()?;
    Ok(unix_ms() >= own.not_before_ms.midpoint(own.not_after_ms))
}

fn subject(config: &NodeConfig, epoch: u64) -> atoll_mesh_ca::NodeSubject {
    atoll_mesh_ca::NodeSubject {
        node: config.name.clone(),
        site: config.site.clone(),
        region: config.region.clone(),
        roles: config.roles,
        epoch,
    }
}

/// Loads the identity of any other node, and recovers an expired certificate. Without an identity,
/// the node joins with a token.
pub(crate) async fn from_control(config: &NodeConfig) -> anyhow::Result<Membership> {
    let dir = config.data_dir.join("identity");
    match (load_material(&dir)?, load_record(&dir)?) {
        (Some(material), Some(record)) => {
            check_is_ours(config, &material)?;
            if material.check()?.not_after_ms <= unix_ms() {
                return recover(config, &material, &record).await?.into_membership(&dir, record);
            }
            Ok(Membership { identity: Identity::new(material)?, record })
        }
        _ => join(config, false).await,
    }
}

fn check_is_ours(config: &NodeConfig, material: &KeyMaterial) -> anyhow::Result<()> {
    let own = material.check()?;
    let expected = SpiffeId::node(&material.trust_domain, &config.site, &config.name);
    if own.id != expected || own.roles != config.roles || own.region.as_ref() != Some(&config.region) {
        bail!(
            "the identity in {} is for {} in region {} with the roles {}, but the configuration says {} in region \
             {} with {}: use another data_dir, or remove the node and join again with a new token",
            config.data_dir.display(),
            own.id,
            own.region.as_ref().map_or("-", |region| region.as_str()),
            own.roles,
            expected,
            config.region,
            config.roles
        );
    }
    Ok(())
}

/// Checks that the node has its own identity on disk, or can get one. Changes nothing.
pub(crate) fn check(config: &NodeConfig) -> anyhow::Result<()> {
    let dir = config.data_dir.join("identity");
    match (load_material(&dir)?, load_record(&dir)?) {
        _ if config.roles.has(Role::Control) => match joins_as_control(config)? {
            true => read_token(config).map(drop),
            false => Ok(()),
        },
        (Some(material), Some(_)) => check_is_ours(config, &material),
        _ => read_token(config).map(drop),
    }
}

/// Whether a control node must get the platform's CA from another one.
pub(crate) fn joins_as_control(config: &NodeConfig) -> anyhow::Result<bool> {
    let has_others = !config.control.store.is_empty() || !config.join.control.is_empty();
    let may_join = has_others && config.join.token_file.is_some();
    let joins = may_join && !atoll_control::has_ca(&config.data_dir);
    anyhow::ensure!(
        !joins || !config.join.control.is_empty(),
        "`join.control` is empty: name the node-plane address of a control node"
    );
    Ok(joins)
}

/// Reads the token as `atoll tokens create` prints it, or with control's addresses, as `atoll nodes add` does.
fn read_token(config: &NodeConfig) -> anyhow::Result<JoinToken> {
    let Some(token_file) = &config.join.token_file else {
        bail!(
            "{} has no identity yet and `join.token_file` is not set: create a token with `atoll tokens create \
             --role … --site {}` and save it in that file",
            config.name,
            config.site
        );
    };
    let text = text::read_file(token_file, TOKEN_BYTES_MAX)
        .with_context(|| format!("cannot read the join token {}", token_file.display()))?;
    text.parse()
        .or_else(|_| text.parse().map(|addressed: AddressedToken| addressed.token))
        .with_context(|| format!("{} does not contain a join token", token_file.display()))
}

/// Joins with a token. A control node also gets the platform's keys, and the leader's settings if it wants them.
pub(crate) async fn join(config: &NodeConfig, wants_settings: bool) -> anyhow::Result<Membership> {
    let dir = &config.data_dir.join("identity");
    let token = read_token(config)?;
    let channel =
        anonymous_channel(config.join.control.clone(), join_client_config(token.ca_fingerprint, &[b"h2"]));
    let JoinKeys { tls: key, record: record_key } = JoinKeys::generate()?;
    let request = JoinRequest {
        token: token.to_string(),
        node: config.name.to_string(),
        csr: key.csr()?,
        record_csr: record_key.csr()?,
        site: config.site.to_string(),
        region: config.region.to_string(),
        roles: config.roles.iter().map(|role| role.to_string()).collect(),
        runs_etcd: config.control.store.is_empty(),
        wants_settings,
    };
    let mut reply = until_reached("join", || {
        let (channel, request) = (channel.clone(), request.clone());
        async move { NodePlaneClient::new(channel).join(timed(request)).await }
    })
    .await?;
    let files = std::mem::take(&mut reply.control_files);
    if config.roles.has(Role::Control) && files.is_empty() {
        bail!(
            "control has not handed over its keys: its version is too old. Upgrade it, and join with a new token that \
             names this node"
        );
    }
    let record_chain = reply.record_chain.iter().cloned().map(CertificateDer::from).collect();
    let record = RecordIdentity::new(record_key, record_chain)?;
    let material = material(reply, &key)?;
    check_is_ours(config, &material)?;
    discard_records(&config.data_dir.join(GOSSIP_FOLDER))?;
    save_record(dir, &record)?;
    save_material(dir, &material)?;
    take_over_keys(&config.data_dir, &files)?;
    info!(node = %config.name, id = %material.check()?.id, "joined the mesh");
    Ok(Membership { identity: Identity::new(material)?, record })
}

/// Removes what an earlier membership has left: its placements would start instances that were replaced long ago.
fn discard_records(folder: &Path) -> anyhow::Result<()> {
    match std::fs::remove_dir_all(folder) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", folder.display())),
    }
}

/// A connection to control that needs no valid certificate of this node.
pub(crate) fn without_certificate(
    addresses: Vec<SocketAddr>,
    own: &KeyMaterial,
) -> anyhow::Result<NodePlaneClient<Channel>> {
    let trust = TrustStore::new(own.trust_domain.clone(), &own.roots)?;
    let policy = PeerPolicy::NodeWithAny(Roles::NONE.with(Role::Control));
    let tls = anonymous_client_config(trust, &[b"h2"], policy);
    Ok(NodePlaneClient::new(anonymous_channel(addresses, tls)))
}

/// Asks control which roots it trusts. Empty if it can't be reached, or its version does not say.
pub(crate) async fn roots_of_control(config: &NodeConfig, own: &KeyMaterial) -> Vec<CertificateDer<'static>> {
    let Ok(mut client) = without_certificate(config.join.control.clone(), own) else { return Vec::new() };
    // Each attempt goes to the next address.
    for _ in &config.join.control {
        if let Ok(reply) = client.challenge(timed(ChallengeRequest {})).await {
            return reply.into_inner().roots.into_iter().map(CertificateDer::from).collect();
        }
    }
    Vec::new()
}

/// Replaces a certificate that has expired, or whose root was dropped, by proving that the node still has its key.
pub(crate) async fn recover(
    config: &NodeConfig,
    old: &KeyMaterial,
    record: &RecordIdentity,
) -> anyhow::Result<RenewedCertificates> {
    warn!("the node's certificate has expired, or its root was replaced; asking control for a new one");
    let old_key = TlsKey::from_pkcs8(&old.key)?;
    let client = without_certificate(config.join.control.clone(), old)?;
    let keys = JoinKeys::generate()?;
    let request = RecoverRequest {
        expired_certificate: old.chain.first().map(|leaf| leaf.to_vec()).unwrap_or_default(),
        csr: keys.tls.csr()?,
        record: Some(record_renewal(record, &keys)?),
        ..RecoverRequest::default()
    };
    let reply = until_reached("recovery", || {
        let (mut client, request, old_key) = (client.clone(), request.clone(), &old_key);
        async move {
            let nonce = client.challenge(timed(ChallengeRequest {})).await?.into_inner().nonce;
            let proof = sign_recovery(old_key, &nonce, &request.csr)
                .map_err(|cause| tonic::Status::invalid_argument(cause.to_string()))?;
            client.recover(timed(RecoverRequest { nonce, proof, ..request })).await
        }
    })
    .await?;
    let renewed = renewed(reply, keys)?;
    check_is_ours(config, &renewed.material)?;
    info!("renewed the expired certificate");
    Ok(renewed)
}

/// Saves certificates for the next start. If the disk is full, the node continues with them in
/// memory, and the next start uses or recovers the old ones. Returns whether they were saved.
pub(crate) fn keep(dir: &Path, material: &KeyMaterial, record: Option<&RecordIdentity>) -> bool {
    // The record certificate first: a new one links to the old root too, but an old one not to the new root.
    let kept =
        record.map_or(Ok(()), |record| save_record(dir, record)).and_then(|()| save_material(dir, material));
    if let Err(cause) = &kept {
        error!(
            dir = %dir.display(), %cause,
            "cannot save the node's new certificate to disk, using it from memory; check space and permissions"
        );
    }
    kept.is_ok()
}

/// Gets a new certificate and key from control while the current certificate is valid.
pub(crate) async fn renew(channel: Channel, record: &RecordIdentity) -> anyhow::Result<RenewedCertificates> {
    let keys = JoinKeys::generate()?;
    let request = timed(RenewRequest { csr: keys.tls.csr()?, record: Some(record_renewal(record, &keys)?) });
    let reply = NodePlaneClient::new(channel)
        .renew(request)
        .await
        .context("control did not renew the certificate")?;
    renewed(reply.into_inner(), keys)
}

fn record_renewal(present: &RecordIdentity, keys: &JoinKeys) -> anyhow::Result<RecordRenewal> {
    Ok(RecordRenewal { issuer: present.issuer().to_vec(), csr: keys.record.csr()? })
}

fn renewed(reply: IdentityReply, keys: JoinKeys) -> anyhow::Result<RenewedCertificates> {
    let chain: Vec<_> = reply.record_chain.iter().cloned().map(CertificateDer::from).collect();
    let record = (!chain.is_empty()).then(|| RecordIdentity::new(keys.record, chain)).transpose()?;
    Ok(RenewedCertificates { material: material(reply, &keys.tls)?, record })
}

fn material(reply: IdentityReply, key: &TlsKey) -> anyhow::Result<KeyMaterial> {
    let trust_domain = TrustDomain::new(&reply.trust_domain)?;
    let material = KeyMaterial::from_der(
        reply.chain,
        key.to_pkcs8().secret_pkcs8_der().to_vec(),
        reply.roots,
        trust_domain,
    );
    material.check()?;
    Ok(material)
}

fn timed<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(CALL_TIMEOUT);
    request
}

/// Repeats a call until control responds. A refusal is final.
async fn until_reached<T, F, C>(what: &str, call: C) -> anyhow::Result<T>
where
    F: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    C: Fn() -> F,
{
    let mut backoff = Backoff::new(Duration::from_millis(100), PAUSE_MAX);
    loop {
        match call().await {
            Ok(reply) => return Ok(reply.into_inner()),
            Err(status)
                if matches!(
                    status.code(),
                    Code::Unavailable
                        | Code::DeadlineExceeded
                        | Code::Cancelled
                        | Code::Unknown
                        | Code::ResourceExhausted
                ) =>
            {
                warn!(code = ?status.code(), cause = status.message(), what, "waiting for control to respond");
            }
            Err(status) => bail!("control refused the {what}: {}", status.message()),
        }
        tokio::time::sleep(backoff.next_wait(rand::random())).await;
    }
}
