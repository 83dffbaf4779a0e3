//! The API under its public name, for the connections that edges pass on. They have a limit of their own, so that
//! strangers can't use up those of control's own port.

use super::server::{HANDSHAKE_TIMEOUT, connection};
use super::{Api, Problem, browser};
use crate::domains::certificates::Certificates;
use crate::domains::public_name;
use crate::state::store::Store;
use crate::state::store::objects::ZoneCertificate;
use atoll_identity::crypto_provider;
use atoll_process::Drain;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use http::uri::Authority;
use http::{HeaderValue, StatusCode, header};
use prometheus_client::metrics::counter::Counter;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::io::DuplexStream;
use tokio::sync::{Semaphore, mpsc};
use tokio_rustls::TlsAcceptor;

/// Each also takes one of the node plane's 4,096.
const CONNECTIONS_MAX: usize = 1_024;

/// Serves until the drain starts.
pub(crate) async fn serve_public(
    api: Api,
    mut forwarded: mpsc::Receiver<DuplexStream>,
    refused: Counter,
    drain: Drain,
) {
    let (store, certificates) = (api.store.clone(), api.context.certificates.clone());
    let mut config = rustls::ServerConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .expect("the provider has cipher suites for both versions")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(PublicCertificate { store, certificates, loaded: Mutex::default() }));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let router =
        api.router().merge(browser::router(&api)).layer(from_fn_with_state(api.clone(), only_own_name));
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let stream = tokio::select! {
            Some(stream) = forwarded.recv() => stream,
            () = drain.draining() => return,
        };
        let Ok(permit) = Arc::clone(&places).try_acquire_owned() else {
            refused.inc();
            continue;
        };
        let (acceptor, router, drain) = (acceptor.clone(), router.clone(), drain.clone());
        tokio::spawn(async move {
            let _permit = permit;
            match tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
                Ok(Ok(stream)) => connection(stream, router, drain).await,
                failed => {
                    tracing::debug!(error = ?failed.map(Result::err), "a handshake for the public name failed")
                }
            }
        });
    }
}

async fn only_own_name(State(api): State<Api>, request: Request, next: Next) -> Response {
    let field = || Authority::try_from(request.headers().get(header::HOST)?.as_bytes()).ok();
    let asked = request.uri().authority().cloned().or_else(field);
    if !asked
        .zip(api.config.public_name.as_deref())
        .is_some_and(|(asked, own)| asked.host().eq_ignore_ascii_case(own))
    {
        let detail = "this connection is only for the API's own name";
        return Problem::new(StatusCode::MISDIRECTED_REQUEST, "misdirected", "Another host", detail)
            .into_response();
    }
    let mut response = next.run(request).await;
    let fields = response.headers_mut();
    fields.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    fields.insert(header::STRICT_TRANSPORT_SECURITY, HeaderValue::from_static("max-age=31536000"));
    fields.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Follows the certificate in the store.
#[derive(Debug)]
struct PublicCertificate {
    store: Store,
    certificates: Certificates,
    /// With its fingerprint.
    loaded: Mutex<Option<(String, Arc<CertifiedKey>)>>,
}

impl ResolvesServerCert for PublicCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let stored = self.store.get::<ZoneCertificate>(&public_name::current(&self.store)?)?;
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if loaded.as_ref().is_none_or(|(fingerprint, _)| *fingerprint != stored.certificate.fingerprint) {
            let key = self.certificates.for_control(&stored)?;
            *loaded = Some((stored.certificate.fingerprint, Arc::new(key)));
        }
        loaded.as_ref().map(|(_, key)| Arc::clone(key))
    }
}
