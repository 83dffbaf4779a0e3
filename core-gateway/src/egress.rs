//! The way out for services whose connections leave by the region's gateways.

use crate::downstream::Downstream;
use crate::external::{EndpointAddress, PointState};
use crate::request::{Connection, unsent};
use crate::views::Cluster;
use atoll_model::{ExternalEndpointUrl, Hop, Protocol, Reason};
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers;
use atoll_proxy::{AttemptCounter, Body, Exchange};
use http::Response;
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;
use tracing::info;

/// Longest wait for a name's addresses.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

impl Connection {
    /// Forwards a service's request to an external host, if the service may go there. After a failure,
    /// the exchange has the request's fields.
    pub(crate) async fn leave(
        &self,
        exchange: &mut Exchange,
        downstream: &Downstream,
        cluster: &Cluster,
        tries: &AttemptCounter,
    ) -> Result<Response<Body>, LocalReply> {
        let (started, shared) = (exchange.started, &self.worker.shared);
        let Downstream::Service { caller, from_gateway: false, .. } = downstream else {
            return Err(unsent(Reason::NotAuthorized));
        };
        // A service has ways out of its own only.
        if *caller != cluster.to.name {
            return Err(unsent(Reason::NotAuthorized));
        }
        let admission = shared.admissions.take_for(&caller.to_string());
        let admission =
            shared.admissions.charge(admission, cluster.to.org_slot).ok_or(unsent(Reason::GatewayFull))?;
        headers::read_all_fields(&mut exchange.request);
        let fields = exchange.request.headers();
        let to = fields.get(headers::EGRESS).and_then(|to| to.to_str().ok()?.parse().ok());
        let to: ExternalEndpointUrl = to.ok_or(unsent(Reason::BadRequest))?;
        let protocol = if fields.contains_key(headers::PROTOCOL) {
            Protocol::Tcp
        } else {
            headers::egress_protocol(fields)
        };
        let points = self.points(cluster, &to).await.map_err(unsent)?;
        let leaves_as = cluster.leaves_as.as_ref().ok_or(unsent(Reason::EgressRefused))?;
        let outgoing = self.prepare(exchange, downstream, leaves_as);
        let trust = &shared.access.trust;
        let attempts = pin!(self.worker.egress.forward(protocol, (&points, trust), &outgoing, tries));
        let answered = outgoing.within_limits(Hop::Gateway, attempts).await;
        let answered = answered.map_err(|made| {
            *exchange.request.headers_mut() = outgoing.head.headers.clone();
            let is_away =
                matches!(made.reason, Reason::NoInstance | Reason::InstanceUnreachable | Reason::EndpointTls);
            LocalReply { reason: if is_away { Reason::EgressUnreachable } else { made.reason }, ..made }
        })?;
        let response = outgoing.limited(self.finish(answered.into(), tries, started));
        Ok(response.map(|body| body.holding(admission)))
    }

    async fn points(
        &self,
        cluster: &Cluster,
        to: &ExternalEndpointUrl,
    ) -> Result<Vec<EndpointAddress>, Reason> {
        let (host, port) = (to.host(), to.port().ok_or(Reason::BadRequest)?);
        if !cluster.egress.iter().any(|rule| rule.allows(host, port)) {
            return Err(Reason::EgressRefused);
        }
        let access = &self.worker.shared.access;
        let found = timeout(LOOKUP_TIMEOUT, access.names.located(host, port, 1)).await;
        let found = found.ok().and_then(Result::ok).ok_or(Reason::EgressUnreachable)?;
        let (allowed, refused) = access.guard.sort(found.iter().map(|found| found.address));
        if let Some(why) = refused.filter(|_| allowed.is_empty()) {
            info!(cluster = %cluster.to.text, host, port, %why, "an address that the service may go to by name is refused");
            return Err(Reason::EgressRefused);
        }
        let point = |address| EndpointAddress {
            endpoint: host.into(),
            host: host.into(),
            address,
            weight: 1,
            tls: to.is_tls().then(|| host.into()),
            state: PointState::Healthy,
            stale_since: None,
        };
        Ok(allowed.into_iter().map(point).collect())
    }
}
