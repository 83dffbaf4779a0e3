//! Tries a certificate before traffic depends on it. Mesh connections stay open for days, so a certificate that no
//! handshake accepts any more would be noticed only when one of them breaks.

use crate::identity::{Identity, mesh_server_name};
use crate::trust::{TlsUse, TrustError};
use crate::verify::PeerPolicy;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::TlsConnector;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const DAY_MS: u64 = 24 * 3_600 * 1_000;
/// How an HTTP/2 connection begins: the preface, and empty settings (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Why a certificate did not pass.
#[derive(Debug, thiserror::Error)]
pub enum TrialError {
    /// Either side refused the other, or there was no connection.
    #[error("a new handshake fails: {0}")]
    Handshake(#[from] io::Error),
    /// It should have been renewed by now.
    #[error("it was not renewed in time, and expires in {} min", .left_ms / 60_000)]
    Expires {
        /// The time until it does.
        left_ms: u64,
    },
    /// Its chain is valid now, but not for long.
    #[error("it will be refused within a day: {0}")]
    Later(TrustError),
}

/// Shakes hands with a mesh server on a new connection, and checks that the own certificate will still be accepted
/// tomorrow. Returns the certificate that the server has shown.
pub async fn run<S: AsyncRead + AsyncWrite + Unpin>(
    own: &Identity,
    server: PeerPolicy,
    connect: impl Future<Output = io::Result<S>>,
) -> Result<Option<CertificateDer<'static>>, TrialError> {
    lasts(own, own.clock().now_ms())?;
    let handshake = async {
        let connector = TlsConnector::from(own.client_config(&[b"h2"], server));
        let mut stream = connector.connect(mesh_server_name(), connect.await?).await?;
        // In TLS 1.3 the client is done before the server has judged its certificate. Only an answer shows that it passed.
        stream.write_all(PREFACE).await?;
        stream.flush().await?;
        stream.read_u8().await?;
        let _closed = stream.shutdown().await;
        Ok(stream.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned())
    };
    let timed = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
    timed.map_err(io::Error::from)?
}

/// Verifies the own chain as a peer would in a day. Certificates are renewed at about half of their lifetime, so one
/// that lives less than three days has to last only for a third of it.
pub fn lasts(own: &Identity, now_ms: u64) -> Result<(), TrialError> {
    let (material, not_after_ms) = (own.current(), own.not_after_ms());
    let then_ms = now_ms + (not_after_ms.saturating_sub(own.not_before_ms()) / 3).min(DAY_MS);
    if not_after_ms < then_ms {
        return Err(TrialError::Expires { left_ms: not_after_ms.saturating_sub(now_ms) });
    }
    let (leaf, rest) = material.chain.split_first().expect("an identity has a certificate");
    let then = UnixTime::since_unix_epoch(Duration::from_millis(then_ms));
    for side in [TlsUse::Server, TlsUse::Client] {
        own.trust().verify_tls(leaf, rest, then, side).map_err(TrialError::Later)?;
    }
    Ok(())
}
