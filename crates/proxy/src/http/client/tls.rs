//! TLS to servers that are not part of the mesh.

use atoll_model::Protocol;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

/// Whom to trust, for each protocol. Clones share it.
#[derive(Debug, Clone)]
pub struct ExternalTls {
    http1: Arc<ClientConfig>,
    http2: Arc<ClientConfig>,
    bytes: Arc<ClientConfig>,
}

/// One server, whose certificate must have this name.
#[derive(Clone)]
pub struct TlsTo {
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    /// Failed handshakes that [`Self::take_failure`] has not reported yet.
    failures: Arc<AtomicUsize>,
}

impl ExternalTls {
    /// Trusts whom `config` trusts. `alpn` takes the place of the usual name of the protocol, unless it is empty.
    #[must_use]
    pub fn new(config: ClientConfig, alpn: &str) -> Self {
        let speaks = |usual: &str| {
            let name = if alpn.is_empty() { usual } else { alpn };
            let mut config = config.clone();
            config.alpn_protocols =
                Some(name.into()).filter(|name: &Vec<u8>| !name.is_empty()).into_iter().collect();
            Arc::new(config)
        };
        Self { http1: speaks("http/1.1"), http2: speaks("h2"), bytes: speaks("") }
    }

    /// For HTTP/1.1.
    #[must_use]
    pub fn http1(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.http1)
    }

    /// Names a server.
    ///
    /// # Errors
    /// Nobody listens, or no certificate could have this name.
    pub fn to(&self, protocol: Protocol, name: &str) -> Result<TlsTo, &'static str> {
        let config = match protocol {
            Protocol::Http => &self.http1,
            Protocol::Http2 | Protocol::Grpc => &self.http2,
            Protocol::Tcp => &self.bytes,
            Protocol::Udp | Protocol::None => return Err("it accepts no connections"),
        };
        let name = ServerName::try_from(name.to_owned()).map_err(|_| "no certificate can have its name")?;
        Ok(TlsTo { config: Arc::clone(config), name, failures: Arc::default() })
    }
}

impl TlsTo {
    /// Begins TLS on a connection.
    ///
    /// # Errors
    /// The server does not speak TLS, or its certificate is not trusted or has another name.
    pub async fn connect(&self, tcp: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let connected = TlsConnector::from(Arc::clone(&self.config)).connect(self.name.clone(), tcp).await;
        self.failures.fetch_add(usize::from(connected.is_err()), Ordering::Relaxed);
        connected
    }

    /// After a connection has failed: whether its handshake is why.
    pub(crate) fn take_failure(&self) -> bool {
        self.failures.try_update(Ordering::Relaxed, Ordering::Relaxed, |count| count.checked_sub(1)).is_ok()
    }
}

impl fmt::Debug for TlsTo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TlsTo").field(&self.name).finish()
    }
}
