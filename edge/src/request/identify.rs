//! Resolves a request's host, and checks that its connection may be used for it.

use super::route::unknown_host;
use super::{ClientRequests, edge_reply};
use crate::state::views::Snapshot;
use atoll_model::Reason;
use atoll_proxy::Exchange;
use atoll_proxy::http::answer::LocalReply;
use atoll_routing::hosts::{HostMatch, normalize_host};

impl ClientRequests {
    /// Resolves the requested host, if this connection may be used for it.
    pub(super) fn identify<'s>(
        &self,
        snapshot: &'s Snapshot,
        exchange: &Exchange,
    ) -> Result<HostMatch<'s>, LocalReply> {
        let name = normalize_host(exchange.authority()).ok_or(edge_reply(Reason::BadRequest))?;
        // A browser asks for the API on an app's connection if the zone's certificate covers both names.
        let is_api = || snapshot.api_name().is_some_and(|api| **api == *name);
        if self.certificate.as_ref().is_some_and(|certificate| !certificate.covers(&name) || is_api()) {
            return Err(edge_reply(Reason::Misdirected));
        }
        let host =
            snapshot.hosts.resolve(name.into_owned()).ok_or_else(|| unknown_host(&self.worker.shared))?;
        let server_name = exchange.connection.tls.as_ref().and_then(|tls| tls.server_name.as_deref());
        if server_name.is_some_and(|server_name| is_foreign(snapshot, server_name, &host)) {
            return Err(edge_reply(Reason::Misdirected));
        }
        Ok(host)
    }

    /// Checks that the connection was made as the host's TLS settings want: browsers use one connection for all hosts
    /// that its certificate covers.
    pub(super) fn verify(
        &self,
        snapshot: &Snapshot,
        host: &HostMatch<'_>,
        exchange: &mut Exchange,
    ) -> Result<(), LocalReply> {
        let Some(wanted) = snapshot.tls_of(host) else { return Ok(()) };
        let version = exchange.connection.tls.as_ref().and_then(|tls| tls.version.as_deref());
        if wanted.tls13_only && version != Some("TLSv1_3") {
            return Err(edge_reply(Reason::Misdirected));
        }
        let Some(client) = &wanted.client else { return Ok(()) };
        match &self.verified {
            Some(verified) if verified.by == *client => {
                exchange.request.extensions_mut().insert(verified.clone());
                Ok(())
            }
            _ => Err(edge_reply(Reason::Misdirected)),
        }
    }
}

/// Whether a connection was opened for a host of another organization. Apps of several ones may share a certificate, but
/// no connection: what one organization decides about it does not hold for the other.
fn is_foreign(snapshot: &Snapshot, server_name: &str, host: &HostMatch<'_>) -> bool {
    server_name != host.name()
        && snapshot.hosts.find(server_name).is_some_and(|first| first.org() != host.virtual_host().org())
}
