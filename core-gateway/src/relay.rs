//! Relays tunnels of nodes that can't reach another region's gateway themselves.

use crate::downstream::Peer;
use crate::request::Connection;
use atoll_model::{Hop, Reason};
use atoll_proxy::forward::tunnel::relay;
use atoll_proxy::http::answer;
use atoll_proxy::{Body, Exchange};
use http::Response;

impl Connection {
    /// Serves a request with a [`relay::target_of`]. A refusal is no failed request: the node tries another relay.
    pub(crate) async fn relay(&self, exchange: &mut Exchange) -> Response<Body> {
        self.open_relay(exchange).await.unwrap_or_else(|reason| answer::internal(Hop::Gateway, reason, false))
    }

    async fn open_relay(&self, exchange: &mut Exchange) -> Result<Response<Body>, Reason> {
        let shared = &self.worker.shared;
        let has_tunnels = matches!(self.who, Peer::Node { is_edge, is_gateway, .. } if is_edge || is_gateway);
        if !has_tunnels || !shared.tunnel_facts.settings.relays {
            return Err(Reason::NotAuthorized);
        }
        // The address comes from the target's signed record, never from the request.
        let address = relay::target_of(exchange).and_then(|name| shared.views.gateways().address_of(name));
        let admission = shared.admissions.take().ok_or(Reason::GatewayFull)?;
        let body = std::mem::take(exchange.request.body_mut());
        let wan = shared.tunnel_facts.wan_options();
        let response = relay::serve(body, address.ok_or(Reason::NoRegion)?, &wan, &shared.metrics).await;
        Ok(response.map_err(|_| Reason::TunnelLost)?.map(|body| body.holding(admission)))
    }
}
