//! Identities on the mesh: SPIFFE ids, the certificates that prove them, and the rustls configurations that verify them
//! at every handshake.
//!
//! * [`SpiffeId`], [`TrustDomain`]: strict parsing of names.
//! * [`AtollExtension`]: a certificate's additional information (roles, region, epoch).
//! * [`TlsKey`], [`RecordKey`]: keys, certificate requests, proofs of possession.
//! * [`KeyMaterial`], [`RecordIdentity`]: the keys and certificates of a node or workload, in memory and on disk.
//! * [`Identity`]: rotating material, and TLS configurations that follow it.
//! * [`TrustStore`]: the roots; verifies the certificates of peers and record signers.
//! * [`trial`]: tries a certificate before traffic depends on it.
//! * [`LiveConnections`]: all mesh connections, so that those of a denied peer can be closed.
//!
//! This crate issues no certificates (`atoll-mesh-ca` does) and opens no sockets. Invariant: a peer is accepted only
//! after its chain, extended key usage, single SPIFFE id and trust domain, the policy and the deny-list were checked.
//! That happens at *every* handshake, since the mesh has no TLS resumption.

pub mod certificate;
mod clock;
pub mod connections;
mod cut;
pub mod extension;
mod external_tls;
pub mod identity;
pub mod keys;
pub mod material;
pub mod pem;
mod provider;
pub mod spiffe;
pub mod trial;
pub mod trust;
pub mod verify;

#[cfg(test)]
mod handshake_tests;
#[cfg(test)]
mod testing;

pub use certificate::{CertificateFault, PeerIdentity};
pub use clock::{Clock, ClockQuery};
pub use connections::{AdmissionError, ConnectionGuard, LiveConnections};
pub use cut::CutStream;
pub use extension::{ATOLL_EXTENSION, AtollExtension, ExtensionError, RECORD_SIGNING};
pub use external_tls::{ExternalTlsClient, external_client_config, machine_roots};
pub use identity::{
    Identity, IdentityError, MESH_SERVER_NAME, anonymous_client_config, join_client_config, mesh_server_name,
};
pub use keys::{KeyError, RecordKey, RecoveryError, TlsKey, sign_recovery, verify_ed25519, verify_recovery};
pub use material::{
    KeyMaterial, MaterialError, RecordIdentity, load_material, load_record, save_material, save_record,
};
pub use provider::crypto_provider;
pub use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
pub use spiffe::{SpiffeId, SpiffeIdError, SpiffeKind, TrustDomain};
pub use trust::{RecordSigner, TrustError, TrustStore, fingerprint, fingerprint_hex, is_issued_by};
pub use verify::ClientAuth;
pub use verify::{PeerPolicy, PeerRefusal};
