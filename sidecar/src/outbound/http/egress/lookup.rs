//! Resolves external names.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// The host's loopback address, for instances that have one of their own.
pub(crate) const HOST_NAME: &str = "host.internal";
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The addresses of a name or an address, as this machine resolves it.
pub(crate) async fn resolve(host: &str, port: u16) -> Option<Vec<SocketAddr>> {
    if host == HOST_NAME {
        return Some(vec![(Ipv4Addr::LOCALHOST, port).into()]);
    }
    Some(timeout(LOOKUP_TIMEOUT, lookup_host((without_brackets(host), port))).await.ok()?.ok()?.collect())
}

pub(super) fn without_brackets(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}
