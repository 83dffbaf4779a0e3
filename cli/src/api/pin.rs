//! Gets a platform's root certificate, of which only the fingerprint is known.

use super::endpoints::CONNECT_TIMEOUT;
use crate::failure::{Exit, Failure, Outcome};
use atoll_http_client::Client;
use atoll_identity::material::pem;
use atoll_identity::{crypto_provider, fingerprint_hex};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Request;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use std::sync::{Arc, OnceLock};

/// Returns the root with this fingerprint in PEM, from the first address whose chain has it. That says nothing about
/// the server, since anybody can show the root: later connections verify the server against it.
pub(crate) async fn root_at(urls: &[String], fingerprint: &str) -> Outcome<String> {
    let mut attempts: FuturesUnordered<_> = urls.iter().map(|url| root_of(url, fingerprint)).collect();
    let mut failures = Vec::new();
    while let Some(attempt) = attempts.next().await {
        match attempt {
            Ok(root) => return Ok(root),
            Err(failure) => failures.push(failure),
        }
    }
    // A server with another CA matters more than one that is down.
    let worst = failures.into_iter().min_by_key(|failure| failure.exit == Exit::Unreachable);
    Err(worst.unwrap_or_else(|| Failure::usage("the link has no address of control")))
}

async fn root_of(url: &str, fingerprint: &str) -> Outcome<String> {
    let chain = Arc::new(ChainRecorder::default());
    let tls = ClientConfig::builder_with_provider(crypto_provider()).with_safe_default_protocol_versions();
    let tls = tls.map_err(|error| Failure::failed(error.to_string()))?;
    let tls = tls.dangerous().with_custom_certificate_verifier(chain.clone()).with_no_client_auth();
    let request = Request::head(url).body(Bytes::new()).map_err(|error| Failure::usage(error.to_string()))?;
    let client = Client::builder().tls(tls).connect_timeout(CONNECT_TIMEOUT).build();
    let failed = client.send(request, CONNECT_TIMEOUT * 2).await.err();
    let Some(chain) = chain.0.get() else {
        let why = failed.map(|error| error.cause()).unwrap_or_default();
        let failure = Failure::new(Exit::Unreachable, format!("cannot reach control: {why}")).place(url);
        return Err(failure.fix("check that a firewall lets this machine in; the link is still unused"));
    };
    let root = chain.iter().find(|certificate| fingerprint_hex(certificate) == fingerprint);
    root.map(|root| pem("CERTIFICATE", root)).ok_or_else(|| {
        Failure::new(Exit::NotAuthorized, "the server's certificate is not of the CA that the link names")
            .place(url)
            .fix("another server answers there, or the platform's root was rotated: ask for a new link")
    })
}

/// Notes the server's chain, and refuses every handshake.
#[derive(Debug, Default)]
struct ChainRecorder(OnceLock<Vec<CertificateDer<'static>>>);

const REFUSED: Error = Error::InvalidCertificate(CertificateError::UnknownIssuer);

impl ServerCertVerifier for ChainRecorder {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.get_or_init(|| issuers.iter().map(|issuer| issuer.clone().into_owned()).collect());
        Err(REFUSED)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(REFUSED)
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(REFUSED)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        crypto_provider().signature_verification_algorithms.supported_schemes()
    }
}
