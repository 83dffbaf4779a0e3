//! Warns of the ports that `[[udp]]` leads to, and that the program has not bound. A failed check would not do for all
//! of them: such a port may serve TCP too, have a check of its own, or belong to a manifest of version 1.

use super::Instance;
use super::checks::sees_udp_sockets;
use atoll_model::PortName;
use std::time::Duration;
use tokio::time::Instant;

const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// The result of the last review.
#[derive(Debug, Default)]
pub(super) struct UdpPorts {
    unbound: Vec<u16>,
    next_review: Option<Instant>,
}

impl UdpPorts {
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        self.unbound.iter().map(|port| {
            format!(
                "`[[udp]]` leads to its port {port}, where nothing receives IPv4 datagrams: bind it to 0.0.0.0 or \
                 127.0.0.1, without a peer or a device"
            )
        })
    }
}

impl Instance {
    /// When an instance without health checks is due. For others, each successful check starts a review.
    pub(super) fn next_udp_review(&self) -> Option<Instant> {
        let UdpPorts { unbound, next_review } = &self.program.udp_ports;
        let is_needed = self.checks.is_empty()
            && self.program.process.is_some()
            && !(unbound.is_empty() && self.udp_targets().is_empty());
        is_needed.then(|| next_review.unwrap_or_else(Instant::now))
    }

    pub(super) async fn review_udp_ports(&mut self) {
        let mut unbound = self.udp_targets();
        let target = self.program.target.clone().filter(|_| !unbound.is_empty());
        let unbound = match target {
            Some(target) => {
                let review = tokio::task::spawn_blocking(move || {
                    unbound.retain(|port| target.at_named_port(*port).check_udp_binding().is_err());
                    unbound
                });
                review.await.unwrap_or_default()
            }
            None => Vec::new(),
        };
        let has_changed = unbound != self.program.udp_ports.unbound;
        self.program.udp_ports = UdpPorts { unbound, next_review: Some(Instant::now() + REVIEW_INTERVAL) };
        if has_changed {
            self.report().await;
        }
    }

    /// The numbers of the ports that `[[udp]]` leads to, if the host can see their sockets.
    fn udp_targets(&self) -> Vec<u16> {
        let state = self.sidecar.state.borrow();
        let policy = state.policy.as_ref().filter(|_| sees_udp_sockets(&self.saved));
        let number = |name: &String| match name.is_empty() {
            true => self.has_port().then_some(self.saved.port),
            false => self.saved.spec.ports.get(&name.parse::<PortName>().ok()?).map(|named| named.port),
        };
        policy.into_iter().flat_map(|policy| &policy.udp_ports).filter_map(number).collect()
    }
}
