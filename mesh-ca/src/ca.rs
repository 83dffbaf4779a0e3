//! The mesh CA: its root, its intermediate, and the certificates that it issues.

use crate::csr::{KeyKind, certified_key, public_key};
use crate::error::CaError;
use crate::folder::Folder;
use crate::issue::{self, Validity, random_serial, uri};
use crate::lifetimes::Lifetimes;
use crate::recovery::{RecoveryRefusal, may_recover};
use crate::rotation::Step;
use crate::state::CaState;
use atoll_identity::{
    ATOLL_EXTENSION, AtollExtension, PeerIdentity, RECORD_SIGNING, SpiffeId, TrustDomain, TrustStore,
    fingerprint_hex, verify_recovery,
};
use atoll_model::{ClusterName, NodeName, RegionName, Roles, SiteName};
use rcgen::{CustomExtension, ExtendedKeyUsagePurpose, PublicKeyData, SanType};
use rustls::pki_types::{CertificateDer, ServerName};
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

/// The node that a certificate describes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSubject {
    /// The node's name.
    pub node: NodeName,
    /// The node's site.
    pub site: SiteName,
    /// The site's region.
    pub region: RegionName,
    /// The node's roles.
    pub roles: Roles,
    /// Increases each time that a node of this name joins.
    pub epoch: u64,
}

/// The CA's state, for `atoll ca status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CaStatus {
    /// The trust domain.
    pub trust_domain: String,
    /// SHA-256 of the root certificate, in hex. Join tokens contain it.
    pub root_fingerprint: String,
    /// When the root expires, ms since 1970.
    pub root_not_after_ms: u64,
    /// SHA-256 of the intermediate certificate, in hex.
    pub intermediate_fingerprint: String,
    /// When the intermediate expires, ms since 1970.
    pub intermediate_not_after_ms: u64,
    /// Certificates issued since the CA was created, by kind.
    pub issued: BTreeMap<String, u64>,
}

/// The CA. Its methods wait for the disk: call them from threads that may block.
#[derive(Debug)]
pub struct MeshCa {
    folder: Folder,
    // Replaced as a whole, so that a chain never mixes two generations.
    state: Mutex<Arc<CaState>>,
}

/// The differences between leaf certificates.
struct Request<'a> {
    kind: &'static str,
    subject: String,
    common_name: &'a str,
    names: Vec<SanType>,
    usages: Vec<ExtendedKeyUsagePurpose>,
    extension: Option<AtollExtension>,
    validity: Validity,
}

impl MeshCa {
    /// Opens the CA in `dir`, or creates its root and intermediate in a new folder. The next call repairs what a crash
    /// left incomplete. Only one process may use the folder: the caller must hold its lock.
    pub fn open_or_create(
        dir: &Path,
        trust_domain: TrustDomain,
        lifetimes: Lifetimes,
        now_ms: u64,
    ) -> Result<Self, CaError> {
        lifetimes.check()?;
        let folder = Folder::open(dir, trust_domain, lifetimes)?;
        let (root, current) = folder.authorities(now_ms)?;
        let state = CaState::first(root, current, folder.retired()?);
        Ok(Self { folder, state: Mutex::new(Arc::new(state)) })
    }

    /// Opens a CA whose keys are kept elsewhere. `dir` has its log.
    pub fn with_state(
        dir: &Path,
        trust_domain: TrustDomain,
        lifetimes: Lifetimes,
        state: CaState,
    ) -> Result<Self, CaError> {
        lifetimes.check()?;
        let folder = Folder::open(dir, trust_domain, lifetimes)?;
        folder.check_trust_domain(&state.issuing.root)?;
        Ok(Self { folder, state: Mutex::new(Arc::new(state)) })
    }

    /// The keys and certificates in use.
    #[must_use]
    pub fn state(&self) -> Arc<CaState> {
        Arc::clone(&self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the state after a step. It takes effect by [`Self::adopt`], once the caller has stored it.
    pub fn after(&self, state: &CaState, step: Step, now_ms: u64) -> Result<CaState, CaError> {
        state.after(step, &self.folder, now_ms)
    }

    /// Issues by another state of the same CA from now on.
    pub fn adopt(&self, state: CaState) -> Result<(), CaError> {
        if state.platform() != self.state().platform() {
            return Err(CaError::State("it is that of another platform".to_owned()));
        }
        *self.state.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(state);
        Ok(())
    }

    /// Removes the first keys from the folder, once the caller keeps the state.
    pub fn forget_first_keys(&self) -> Result<(), CaError> {
        self.folder.forget_keys(&self.state().first_root.0)
    }

    /// The roots that members of the mesh must trust. The first one issues.
    #[must_use]
    pub fn roots(&self) -> Vec<CertificateDer<'static>> {
        self.state().roots()
    }

    /// The trust domain under which identities are issued.
    #[must_use]
    pub fn trust_domain(&self) -> &TrustDomain {
        &self.folder.trust_domain
    }

    /// SHA-256 of the root that issues in hex, as in join tokens.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        fingerprint_hex(self.state().root())
    }

    /// The lifetimes of issued certificates.
    #[must_use]
    pub fn lifetimes(&self) -> &Lifetimes {
        &self.folder.lifetimes
    }

    /// Issues a node's TLS certificate. Returns the chain, leaf first, without the root.
    pub fn issue_node(
        &self,
        subject: &NodeSubject,
        csr: &[u8],
        now_ms: u64,
    ) -> Result<Vec<CertificateDer<'static>>, CaError> {
        let usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let validity = Validity::of(now_ms, self.folder.lifetimes.node);
        let request = self.node_request("node", subject, usages, validity)?;
        self.issue(request, csr, KeyKind::Tls, now_ms)
    }

    /// Issues the certificate for a node's record key. It can only sign records, and does not expire.
    pub fn issue_record(
        &self,
        subject: &NodeSubject,
        csr: &[u8],
        now_ms: u64,
    ) -> Result<Vec<CertificateDer<'static>>, CaError> {
        let usages = vec![ExtendedKeyUsagePurpose::Other(RECORD_SIGNING.to_vec())];
        let request = self.node_request("record", subject, usages, Validity::endless(now_ms))?;
        self.issue(request, csr, KeyKind::Record, now_ms)
    }

    /// The fingerprints of the keys in the two requests of a joining node.
    pub fn requested_keys(csr: &[u8], record_csr: &[u8]) -> Result<[String; 2], CaError> {
        let keys = [public_key(csr, KeyKind::Tls)?, public_key(record_csr, KeyKind::Record)?];
        Ok(keys.map(|key| fingerprint_hex(&key.subject_public_key_info())))
    }

    /// Returns the SPIFFE id for which one of these keys was certified before. Nodes create new keys to join, so a
    /// known key belongs to a removed node or was stolen.
    pub fn known_key(&self, csr: &[u8], record_csr: &[u8]) -> Result<Option<String>, CaError> {
        let keys = Self::requested_keys(csr, record_csr)?;
        Ok(keys.iter().find_map(|key| self.folder.audit.owner_of(key)).map(|owner| owner.to_string()))
    }

    /// The time before which all workload certificates so far became valid, and none that is issued a second later;
    /// seconds since 1970.
    #[must_use]
    pub fn workloads_valid_before_s(&self, now_ms: u64) -> u64 {
        Validity::of(now_ms, self.folder.lifetimes.workload).not_before_ms / 1000 + 1
    }

    /// Issues a service's TLS certificate. The caller must have checked that the requesting host runs the service.
    pub fn issue_workload(
        &self,
        cluster: &ClusterName,
        csr: &[u8],
        now_ms: u64,
    ) -> Result<Vec<CertificateDer<'static>>, CaError> {
        let id = SpiffeId::workload(&self.folder.trust_domain, cluster);
        let request = Request {
            kind: "workload",
            common_name: cluster.service.as_str(),
            names: vec![uri(id.as_str())?],
            subject: id.to_string(),
            usages: vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
            extension: None,
            validity: Validity::of(now_ms, self.folder.lifetimes.workload),
        };
        self.issue(request, csr, KeyKind::Tls, now_ms)
    }

    /// Issues a certificate for the API's listener, with DNS names and addresses. It is not a mesh identity.
    pub fn issue_server(
        &self,
        names: &[ServerName<'_>],
        csr: &[u8],
        now_ms: u64,
    ) -> Result<Vec<CertificateDer<'static>>, CaError> {
        let texts: Vec<_> = names.iter().map(|name| name.to_str().into_owned()).collect();
        let request = Request {
            kind: "server",
            subject: texts.join(","),
            common_name: texts.first().map_or("api", String::as_str),
            names: names.iter().map(server_name).collect::<Result<_, _>>()?,
            usages: vec![ExtendedKeyUsagePurpose::ServerAuth],
            extension: None,
            validity: Validity::of(now_ms, self.folder.lifetimes.server),
        };
        self.issue(request, csr, KeyKind::Tls, now_ms)
    }

    /// Checks a request to replace an expired node certificate: this CA issued it, it did not expire too long ago, its
    /// node was not removed, and the requester holds its key. The caller must have checked that it gave out the nonce,
    /// and only once. Returns the certified identity; issue the new certificate from what the store knows about that
    /// node.
    ///
    /// `keys_of` gives the fingerprints of the keys that were certified for a node, or `None` if it was removed.
    pub fn check_recovery(
        &self,
        expired: &[u8],
        nonce: &[u8],
        csr: &[u8],
        proof: &[u8],
        keys_of: impl FnOnce(&PeerIdentity) -> Option<Vec<String>>,
        now_ms: u64,
    ) -> Result<PeerIdentity, CaError> {
        let (leaf, state) = (CertificateDer::from(expired), self.state());
        let under = |roots: Vec<CertificateDer<'static>>| {
            TrustStore::new(self.trust_domain().clone(), &roots)?
                .verify_expired(&leaf, &state.all_intermediates())
        };
        let (peer, is_trusted) = match under(state.roots()) {
            Ok(peer) => (peer, true),
            Err(why) => (under(state.former_roots()).map_err(|_| CaError::NotOurs(why))?, false),
        };
        if peer.id.node_name().is_none() {
            return Err(CaError::NotNode(peer.id));
        }
        verify_recovery(&leaf, nonce, csr, proof)?;
        let keys = keys_of(&peer);
        may_recover(peer.not_after_ms, now_ms, keys.is_none())?;
        // A former root may have been replaced because it was stolen, so its signature proves nothing.
        let is_on_record = |key: String| match keys.unwrap_or_default().as_slice() {
            // COMPAT(7e089ae): earlier versions noted keys only in the log.
            [] => self.folder.audit.owner_of(&key).is_some_and(|owner| *owner == *peer.id.as_str()),
            keys => keys.contains(&key),
        };
        if !is_trusted && !certified_key(expired).is_some_and(is_on_record) {
            return Err(RecoveryRefusal::UnknownKey.into());
        }
        Ok(peer)
    }

    /// The CA's certificates and the number of issued ones.
    #[must_use]
    pub fn status(&self) -> CaStatus {
        let state = self.state();
        let current = &state.issuing.intermediate;
        CaStatus {
            trust_domain: self.folder.trust_domain.to_string(),
            root_fingerprint: fingerprint_hex(state.root()),
            root_not_after_ms: state.issuing.root.not_after_ms,
            intermediate_fingerprint: fingerprint_hex(&current.certificate),
            intermediate_not_after_ms: current.not_after_ms,
            issued: self.folder.audit.counts(),
        }
    }

    fn node_request<'a>(
        &self,
        kind: &'static str,
        subject: &'a NodeSubject,
        usages: Vec<ExtendedKeyUsagePurpose>,
        validity: Validity,
    ) -> Result<Request<'a>, CaError> {
        if subject.roles.is_empty() {
            return Err(CaError::NoRoles);
        }
        let id = SpiffeId::node(&self.folder.trust_domain, &subject.site, &subject.node);
        let NodeSubject { roles, region, epoch, .. } = subject;
        Ok(Request {
            kind,
            common_name: subject.node.as_str(),
            names: vec![uri(id.as_str())?],
            subject: id.to_string(),
            usages,
            extension: Some(AtollExtension { roles: *roles, region: region.clone(), epoch: *epoch }),
            validity,
        })
    }

    fn issue(
        &self,
        request: Request<'_>,
        csr: &[u8],
        key_kind: KeyKind,
        now_ms: u64,
    ) -> Result<Vec<CertificateDer<'static>>, CaError> {
        let key = public_key(csr, key_kind)?;
        let mut state = self.state();
        if now_ms >= state.issuing.intermediate.not_after_ms {
            // Control was off for years, and needs a certificate itself before it can store a new intermediate.
            state = Arc::new(self.after(&state, Step::Intermediate, now_ms)?);
        }
        let issuer = &state.issuing.intermediate;
        // A record certificate outlives its issuer: its chain is verified as of the time of issue.
        let latest_ms = if key_kind == KeyKind::Record { u64::MAX } else { issuer.not_after_ms };
        let validity = request.validity.not_before(issuer.not_before_ms).not_after(latest_ms);
        let serial = random_serial()?;
        let mut params = issue::leaf(request.common_name, request.names, request.usages, validity, &serial)?;
        if let Some(extension) = request.extension {
            let extension = CustomExtension::from_oid_content(ATOLL_EXTENSION, extension.encode());
            params.custom_extensions.push(extension);
        }
        let leaf = params.signed_by(&key, &issuer.issuer).map_err(CaError::Sign)?;
        let fingerprint = fingerprint_hex(&key.subject_public_key_info());
        self.folder.audit.append(request.kind, request.subject, &serial, &fingerprint, validity, now_ms)?;
        Ok(std::iter::once(leaf.der().clone()).chain(state.issuers()).collect())
    }
}

fn server_name(name: &ServerName<'_>) -> Result<SanType, CaError> {
    let unfit = || CaError::Name(name.to_str().into_owned());
    match name {
        ServerName::DnsName(dns) => dns.as_ref().try_into().map(SanType::DnsName).map_err(|_| unfit()),
        ServerName::IpAddress(address) => Ok(SanType::IpAddress((*address).into())),
        _ => Err(unfit()),
    }
}
