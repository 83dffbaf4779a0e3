//! The program's outgoing calls: listeners of its sidecar, and what the sidecar must know about the called services.

use super::Instance;
use crate::state::{InstanceRecord, SavedCall};
use crate::supervisor::{Demand, Event};
use crate::telemetry::spec_of;
use atoll_model::ClusterName;
use atoll_wire::sidecar::{Call, SidecarStatus};
use serde_json::json;
use std::collections::BTreeSet;
use std::io;
use tracing::{info, warn};

/// Maximum services that a sidecar may look up by name for its forward proxy.
const WANTS_MAX: usize = 64;
/// Identifies the forward proxy among the holders of ports. No variable has this name.
const PROXY: &str = "proxy";
/// The same for the xDS server.
const XDS: &str = "xds";

impl Instance {
    /// Whether the program makes calls through its sidecar.
    pub(super) fn makes_calls(&self) -> bool {
        !self.saved.calls.is_empty() || self.calls_by_name()
    }

    fn calls_by_name(&self) -> bool {
        self.saved.spec.has_proxy() || self.saved.spec.xds || self.saved.is_isolated
    }

    /// The variables that tell the program where its sidecar listens.
    pub(super) fn call_variables(&self) -> Vec<(String, String)> {
        let url = |call: &SavedCall| {
            (call.variable.clone(), format!("{}://127.0.0.1:{}", call.protocol.scheme(), call.port))
        };
        let mut variables: Vec<_> = self.saved.calls.iter().map(url).collect();
        // A network identity needs no proxy for names or egress, and a proxy reaches neither its peers nor their TCP ports.
        if self.saved.spec.has_proxy() && self.context.network_identity(&self.saved).is_none() {
            let proxy = format!("http://127.0.0.1:{}", self.saved.proxy_port);
            // Programs differ in whether they read the lower-case or the upper-case name.
            variables.extend(["http_proxy", "HTTP_PROXY"].map(|name| (name.to_owned(), proxy.clone())));
            if self.saved.spec.has_egress_hosts() {
                let names = ["https_proxy", "HTTPS_PROXY"];
                variables.extend(names.map(|name| (name.to_owned(), proxy.clone())));
            }
            let direct = "localhost,127.0.0.1,::1";
            variables.extend(["no_proxy", "NO_PROXY"].map(|name| (name.to_owned(), direct.to_owned())));
        }
        if let Some(port) = self.saved.xds_port {
            let server = json!({
                "server_uri": format!("127.0.0.1:{port}"),
                "channel_creds": [{ "type": "insecure" }],
                "server_features": ["xds_v3"],
            });
            let bootstrap = json!({ "xds_servers": [server], "node": { "id": self.saved.instance } });
            variables.push(("GRPC_XDS_BOOTSTRAP_CONFIG".to_owned(), bootstrap.to_string()));
            variables.push(("ATOLL_XDS_PORT".to_owned(), port.to_string()));
        }
        variables
    }

    /// Reserves the ports of an earlier run, and picks those that are missing.
    pub(super) fn hold_ports(&mut self) -> io::Result<()> {
        let ports = &self.context.runtime.ports;
        for (holder, port) in listeners(&mut self.saved) {
            match *port {
                0 => *port = ports.take(&holder)?,
                port => ports.hold(&holder, port),
            }
        }
        Ok(())
    }

    /// Processes the sidecar's status. Follows the services that the sidecar looks up, and replaces ports that another
    /// program occupies, unless the program knows them already.
    pub(super) fn hear_sidecar(&mut self) -> Event {
        let status = self.sidecar.status.borrow_and_update().clone();
        if !self.has_told(&status.wants) {
            self.take_neighbours();
        }
        let open: BTreeSet<u32> = status.ports_open.iter().copied().collect();
        let mut listens = self.listener_ports().all(|port| open.contains(&u32::from(port)));
        // Its ports are opened in its own network, which is made when the program starts.
        listens |= self.has_own_network() && !status.address.is_empty();
        // Without its certificate, the sidecar has no state, and sets up no network.
        listens &= !self.saved.is_isolated || !status.address.is_empty();
        if !status.ports_taken.is_empty() {
            listens &= !self.replace_ports(&status);
        }
        let address = self.context.config.advertised(&status.address);
        let demand = Demand { sleeps: status.sleeps, wakes: status.wakes };
        Event::SidecarStatus { address, drained: status.drained, listens, demand }
    }

    /// Whether the sidecar has been told about exactly the services that it looked up by name.
    fn has_told(&self, wants: &[String]) -> bool {
        let state = self.sidecar.state.borrow();
        state.calls.iter().filter(|call| call.port == 0).map(|call| &call.cluster).eq(wants)
    }

    pub(super) fn listener_ports(&self) -> impl Iterator<Item = u16> {
        let proxy = Some(self.saved.proxy_port).filter(|port| *port != 0);
        self.saved.calls.iter().map(|call| call.port).chain(proxy).chain(self.saved.xds_port)
    }

    /// Replaces occupied ports. Returns true if there are new ones.
    fn replace_ports(&mut self, status: &SidecarStatus) -> bool {
        let instance = self.saved.instance.clone();
        let is_taken = |port: u16| status.ports_taken.contains(&u32::from(port));
        if !self.listener_ports().any(is_taken) {
            return false;
        }
        if self.program.process.is_some() {
            warn!(%instance, ports = ?status.ports_taken, "the sidecar can't listen for the program's calls: another program has the port");
            return false;
        }
        info!(%instance, ports = ?status.ports_taken, "somebody else has the ports of listeners; others are picked");
        let ports = &self.context.runtime.ports;
        for (holder, port) in listeners(&mut self.saved).filter(|(_, port)| is_taken(**port)) {
            // Without a free port, the sidecar keeps trying this one.
            *port = ports.take(&holder).unwrap_or(*port);
        }
        self.take_neighbours();
        true
    }

    /// Updates what the sidecar knows about its region, if that has changed.
    pub(super) fn take_neighbours(&mut self) {
        let wants = self.wanted_by_name();
        let own = self.saved.cluster.clone();
        let called = self.saved.calls.iter().map(|call| &call.cluster);
        self.sidecar.neighbours.want(called.chain(&wants).chain([&own]));
        let policy = self.sidecar.neighbours.policy(&own);
        let named =
            self.saved.calls.iter().map(|call| self.call(&call.cluster, call.protocol.as_str(), call.port));
        let calls: Vec<Call> = named.chain(wants.iter().map(|cluster| self.call(cluster, "", 0))).collect();
        let gateways = if self.makes_calls() { self.sidecar.neighbours.gateways() } else { Vec::new() };
        let proxy_port = u32::from(self.saved.proxy_port);
        self.sidecar.state.send_if_modified(|state| {
            let mut new = state.clone();
            if let Some(policy) = policy.as_ref().filter(|policy| policy.response_timeout_ms > 0) {
                new.response_timeout_ms = policy.response_timeout_ms;
            }
            new.policy = policy.map(|policy| policy.as_ref().clone());
            new.sampling =
                self.context.reporting.telemetry.exporter.sampling(spec_of(&new).as_ref()).map(Into::into);
            (new.calls, new.gateways, new.proxy_port) = (calls, gateways, proxy_port);
            new.xds_port = self.saved.xds_port.map_or(0, u32::from);
            let changed = *state != new;
            *state = new;
            changed
        });
        self.follow_collectors();
        self.take_hold_times();
    }

    fn call(&self, cluster: &ClusterName, protocol: &str, port: u16) -> Call {
        let policy = self.sidecar.neighbours.policy(cluster);
        let told = policy.as_ref().map_or("", |policy| policy.protocol.as_str());
        Call {
            cluster: cluster.to_string(),
            protocol: if protocol.is_empty() { told.to_owned() } else { protocol.to_owned() },
            port: u32::from(port),
            service_port: policy.as_ref().map_or(0, |policy| policy.port),
            ports: policy.as_ref().map(|policy| policy.ports.clone()).unwrap_or_default(),
            endpoints: self.sidecar.neighbours.endpoints(cluster, self.saved.instance.as_str()),
            response_timeout_ms: policy.as_ref().map_or(0, |policy| policy.response_timeout_ms),
            shares: policy.as_ref().map(|policy| policy.shares.clone()).unwrap_or_default(),
            balance: policy.as_ref().and_then(|policy| policy.balance.clone()),
            limits: policy.and_then(|policy| policy.limits),
        }
    }

    /// Services that the program called by name; only those of its own organization.
    fn wanted_by_name(&self) -> Vec<ClusterName> {
        if !self.calls_by_name() {
            return Vec::new();
        }
        let status = self.sidecar.status.borrow();
        let wanted = status.wants.iter().filter_map(|name| name.parse::<ClusterName>().ok());
        wanted.filter(|cluster| cluster.org == self.saved.cluster.org).take(WANTS_MAX).collect()
    }
}

/// The sidecar's listeners for the program: the name that reserves each port, and the port, which is 0 until it is picked.
fn listeners(saved: &mut InstanceRecord) -> impl Iterator<Item = (String, &mut u16)> {
    let calls = saved.calls.iter_mut().map(|call| (call.variable.as_str(), &mut call.port));
    let proxy = saved.spec.has_proxy().then_some((PROXY, &mut saved.proxy_port));
    let xds = saved.spec.xds.then(|| (XDS, saved.xds_port.get_or_insert(0)));
    let instance = &saved.instance;
    calls.chain(proxy).chain(xds).map(move |(name, port)| (format!("{instance}#{name}"), port))
}
