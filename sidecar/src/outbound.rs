//! Calls of the instance: listeners on loopback, the capture of an isolated network, and forwarding from there.

mod capture;
mod connect;
mod gateways;
mod http;
mod listeners;
mod mesh;
mod names;
mod tcp;
mod xds;

use self::capture::Capture;
use self::http::Caller;
use self::listeners::Listeners;
use self::mesh::Mesh;
use crate::refusals::RefusalLog;
use crate::telemetry::Telemetry;
use atoll_identity::Identity;
use atoll_model::ClusterName;
use atoll_process::Metrics;
use atoll_proxy::ProxyMetrics;
use atoll_proxy::net::admission::Admissions;
use atoll_proxy::sample::LogSampler;
use atoll_wire::sidecar::{SidecarState, SidecarStatus};
use http::egress::Egress;
use std::cell::{OnceCell, RefCell};
use std::rc::Rc;

/// The outbound half of a sidecar.
#[derive(Debug)]
pub(crate) struct Outbound {
    caller: Rc<Caller>,
    listeners: Listeners,
    capture: Capture,
}

impl Outbound {
    pub(crate) fn new(
        identity: &Identity,
        own: ClusterName,
        requests_max: usize,
        connections_max: usize,
        metrics: &Metrics,
        telemetry: Rc<Telemetry>,
    ) -> Self {
        let metrics = ProxyMetrics::register(metrics, "sidecar_outbound");
        let caller = Rc::new(Caller {
            mesh: Rc::new(Mesh::new(identity, &metrics)),
            egress: RefCell::new(Rc::new(Egress::of(&own, &SidecarState::default()))),
            own,
            address: OnceCell::new(),
            addresses_by_number: RefCell::default(),
            aliases: OnceCell::new(),
            admissions: Admissions::new(requests_max),
            metrics,
            telemetry,
            failures: LogSampler::default(),
            refusals: RefusalLog::new("egress"),
        });
        let listeners = Listeners::new(Rc::clone(&caller), connections_max);
        let capture = Capture::new(Rc::clone(&caller), listeners.limits());
        Self { caller, listeners, capture }
    }

    /// Applies the host's state.
    pub(crate) fn update(&mut self, state: &SidecarState) {
        self.caller.mesh.update(state);
        if let Ok(address) = crate::state::mesh_address(state).to_string().parse() {
            self.caller.address.get_or_init(|| address);
        }
        self.caller.aliases.get_or_init(|| state.aliases.clone());
        let egress = Egress::of(&self.caller.own, state);
        if !self.caller.egress.borrow().is_same(&egress) {
            *self.caller.egress.borrow_mut() = Rc::new(egress);
        }
        self.caller.refusals.write_to(state.network.as_ref().map_or("", |network| &network.output_file));
        // First, since it brings `lo` up.
        self.capture.update(state);
        self.listeners.update(state);
    }

    /// Tries again to listen on the ports where that has failed.
    pub(crate) fn open_missing(&mut self) {
        self.listeners.open_missing();
    }

    /// Accepts no new calls.
    pub(crate) fn drain(&self) {
        self.listeners.drain();
    }

    /// Number of calls in flight.
    pub(crate) fn in_flight(&self) -> usize {
        self.caller.admissions.in_flight()
    }

    /// Updates the status for the host. Returns whether there is news, which changed counts are not.
    pub(crate) fn tell(&self, status: &mut SidecarStatus) -> bool {
        let (open, taken) = (self.listeners.open(), self.listeners.taken());
        let wants = self.caller.mesh.wants();
        let news = status.ports_open != open || status.ports_taken != taken || status.wants != wants;
        (status.ports_open, status.ports_taken, status.wants) = (open, taken, wants);
        let counts = &self.caller.mesh.counts;
        status.calls_near = counts.near.get();
        status.calls_by_gateway = counts.by_gateway.get();
        status.calls_failed = counts.failed.get();
        status.name_evictions = self.caller.mesh.names.evictions.get();
        status.egress_refused = self.caller.refusals.count();
        status.egress_certificates = self.caller.egress.borrow().certificates_issued();
        self.capture.tell(status) || news
    }
}
