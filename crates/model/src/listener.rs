//! Ports of the edges that lead to a service, without HTTP.

use crate::external::ExternalEndpointUrl;
use crate::names::{PortName, ServiceName};
use crate::protocol::Protocol;
use crate::selector::Selector;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use utoipa::ToSchema;

/// Maximum listeners of a service.
pub const LISTENERS_MAX: usize = 16;
/// Maximum names of a listener.
pub const NAMES_MAX: usize = 64;

/// A port of the edges that leads to a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Listener {
    /// Identifies it within the service.
    pub name: ServiceName,
    /// The port. 443 is the edges' port for HTTPS, whichever that is.
    pub port: u16,
    /// The service's named port to which it leads. Default: the main port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_port: Option<PortName>,
    /// Whether it is a port for datagrams, not for connections.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub udp: bool,
    /// The names that TLS clients ask for. Their connections are passed on as they are, so that the service has the
    /// certificate. Empty: all connections are for the service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sni: Vec<String>,
    /// Whether connections for no listener's name come here, too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub other_names: bool,
    /// Time in which neither side sends, ms, after which a connection or flow ends. Default: the platform's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_ms: Option<u64>,
    /// The version of the PROXY protocol in which the service hears of the client's address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy_protocol: Option<ProxyVersion>,
    /// The edges that listen, by `region` and `site`. Default: all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<Selector>,
}

/// A version of the PROXY protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ProxyVersion {
    /// One line of text.
    V1,
    /// Binary.
    V2,
}

impl Listener {
    /// The edges' port for HTTPS, which listeners share by name.
    pub const HTTPS: u16 = 443;
    /// The default of [`Self::idle_ms`] for connections.
    pub const IDLE_DEFAULT_MS: u64 = 3_600_000;
    /// The default of [`Self::idle_ms`] for flows of datagrams.
    pub const FLOW_IDLE_DEFAULT_MS: u64 = 60_000;
    /// The valid range of [`Self::idle_ms`].
    pub const IDLE_MS: RangeInclusive<u64> = 1_000..=86_400_000;

    /// Whether a service can have what comes in. One that accepts connections may take datagrams on the same port, too.
    #[must_use]
    pub const fn suits(&self, protocol: Protocol) -> bool {
        matches!((protocol, self.udp), (Protocol::Tcp, _) | (Protocol::Udp, true))
    }

    /// Whether two listeners can't both have what they want.
    #[must_use]
    pub fn conflicts(&self, other: &Self) -> bool {
        let takes_all = |one: &Self| one.sni.is_empty();
        let shares_name = self.sni.iter().any(|name| other.sni.contains(name));
        self.port == other.port
            && self.udp == other.udp
            && (takes_all(self) || takes_all(other) || shares_name || (self.other_names && other.other_names))
    }

    /// What is wrong with it: the field and the reason.
    #[must_use]
    pub fn faults(&self) -> Vec<(&'static str, String)> {
        let mut faults = Vec::new();
        if self.udp {
            return self.udp_faults();
        }
        if self.port == 0 || self.port == 80 {
            faults.push((
                "port",
                "expected a port from 1 to 65535 but 80, at which edges serve HTTP".to_owned(),
            ));
        }
        if self.port == Self::HTTPS && self.sni.is_empty() {
            let what =
                "edges serve HTTPS there: with `sni`, the service can have the connections for some names";
            faults.push(("port", what.to_owned()));
        }
        if self.port == Self::HTTPS && self.other_names {
            faults.push(("other_names", "connections for other names are for HTTPS there".to_owned()));
        }
        if self.other_names && self.sni.is_empty() {
            faults.push(("other_names", "without `sni`, the service has all connections anyway".to_owned()));
        }
        if self.sni.len() > NAMES_MAX {
            faults.push(("sni", format!("at most {NAMES_MAX} names")));
        }
        for name in &self.sni {
            if !is_name(name) {
                let what = format!("`{}` is no name that clients can ask for", name.escape_debug());
                faults.push(("sni", what));
            }
        }
        faults.extend(self.idle_fault());
        faults
    }

    fn udp_faults(&self) -> Vec<(&'static str, String)> {
        let mut faults = Vec::new();
        if self.port == 0 || self.port == Self::HTTPS {
            let what = "expected a port from 1 to 65535 but 443, at which edges serve HTTP/3";
            faults.push(("port", what.to_owned()));
        }
        if !self.sni.is_empty() || self.other_names {
            faults.push(("sni", "datagrams ask for no name".to_owned()));
        }
        if self.proxy_protocol.is_some() {
            faults.push(("proxy_protocol", "only connections begin with a PROXY header".to_owned()));
        }
        faults.extend(self.idle_fault());
        faults
    }

    fn idle_fault(&self) -> Option<(&'static str, String)> {
        let is_wrong = self.idle_ms.is_some_and(|idle| !Self::IDLE_MS.contains(&idle));
        is_wrong.then(|| ("idle_ms", "expected a second to a day".to_owned()))
    }
}

/// Whether a name is a host name in lower case, perhaps with a star for one label.
fn is_name(name: &str) -> bool {
    let host = name.strip_prefix("*.").unwrap_or(name);
    let is_host = format!("{host}:1").parse::<ExternalEndpointUrl>().is_ok_and(|host| host.file().is_none());
    let is_address = host.parse::<std::net::IpAddr>().is_ok() || host.starts_with('[');
    is_host
        && !is_address
        && !host.ends_with('.')
        && !host.contains('_')
        && *host == host.to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn listener(port: u16, sni: &[&str]) -> Listener {
        Listener {
            name: "main".parse().unwrap(),
            port,
            target_port: None,
            udp: false,
            sni: sni.iter().map(|name| (*name).to_owned()).collect(),
            other_names: false,
            idle_ms: None,
            proxy_protocol: None,
            advertise: None,
        }
    }

    #[test]
    fn a_port_is_shared_by_name_only() {
        let (all, one, two) = (listener(5432, &[]), listener(5432, &["a.b"]), listener(5432, &["c.b"]));
        assert!(all.conflicts(&one) && one.conflicts(&all) && all.conflicts(&all) && one.conflicts(&one));
        assert!(!one.conflicts(&two) && !all.conflicts(&listener(5433, &[])));
        let rest = |listener: &Listener| Listener { other_names: true, ..listener.clone() };
        assert!(rest(&one).conflicts(&rest(&two)) && !rest(&one).conflicts(&two));
        let datagrams = Listener { udp: true, ..all.clone() };
        assert!(datagrams.conflicts(&datagrams) && !datagrams.conflicts(&all) && !one.conflicts(&datagrams));
    }

    #[test]
    fn faults_are_named() {
        let fields = |listener: Listener| -> Vec<_> {
            listener.faults().into_iter().map(|(field, _)| field).collect()
        };
        assert_eq!(fields(listener(5432, &[])), [""; 0]);
        assert_eq!(fields(listener(443, &["*.example.com", "a-b.c"])), [""; 0]);
        assert_eq!(fields(listener(443, &[])), ["port"]);
        assert_eq!(fields(listener(80, &["a.b"])), ["port"]);
        for wrong in ["", "A.b", "1.2.3.4", "a b", "a.b.", "*", "a.*", "@a", "_a.b", "a.b:1"] {
            assert_eq!(fields(listener(5432, &[wrong])), ["sni"], "{wrong}");
        }
        assert_eq!(fields(Listener { other_names: true, ..listener(5432, &[]) }), ["other_names"]);
        let datagrams = |port, sni| Listener { udp: true, ..listener(port, sni) };
        assert_eq!(fields(datagrams(53, &[])), [""; 0]);
        assert_eq!(fields(datagrams(443, &["a.b"])), ["port", "sni"]);
    }
}
