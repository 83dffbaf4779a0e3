//! The named ports that a service has beside its main one.

use crate::names::PortName;
use crate::protocol::Protocol;
use crate::spec::{Check, CheckKind, ServiceSpec};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Maximum named ports of a service.
pub const PORTS_MAX: usize = 8;

/// A further port on which a service's instances listen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NamedPort {
    /// The number, which callers use too.
    pub port: u16,
    /// What is spoken there.
    pub protocol: Protocol,
}

impl ServiceSpec {
    /// The port of a microVM's agent, on both sides. It is above the ephemeral ones.
    pub const VM_AGENT_PORT: u16 = 61_022;

    /// The protocol of a named port, or of the main one.
    ///
    /// # Errors
    /// It has no such port. The text lists those that it has.
    pub fn protocol_at(&self, name: Option<&PortName>) -> Result<Protocol, String> {
        let Some(name) = name else { return Ok(self.protocol) };
        self.ports.get(name).map(|named| named.protocol).ok_or_else(|| {
            let known: Vec<String> = self.ports.keys().map(|name| format!("`{name}`")).collect();
            match known.as_slice() {
                [] => format!("the service has no port `{name}`: add it to its `ports`"),
                known => format!("the service has no port `{name}`; it has {}", known.join(", ")),
            }
        })
    }

    /// Whether it has the port to which a listener leads, with a protocol that suits that.
    #[must_use]
    pub fn can_serve(&self, listener: &crate::Listener) -> bool {
        self.protocol_at(listener.target_port.as_ref()).is_ok_and(|protocol| listener.suits(protocol))
    }

    /// The protocols of all of its ports.
    pub fn protocols(&self) -> impl Iterator<Item = Protocol> {
        self.ports.values().map(|named| named.protocol).chain([self.protocol])
    }

    /// What is wrong with its named ports: the port, unless it concerns all, and the reason.
    #[must_use]
    pub fn port_faults(&self) -> Vec<(Option<&PortName>, String)> {
        let of_all = match self.fixed_port() {
            _ if self.ports.is_empty() => return Vec::new(),
            _ if self.is_external() => "an external service has the ports of its endpoints".to_owned(),
            _ if self.protocol == Protocol::None => {
                "a job or a service with `port = false` has no ports".to_owned()
            }
            _ if self.ports.len() > PORTS_MAX => format!("a service has at most {PORTS_MAX} named ports"),
            None => "they need a number for the main port too, such as `port = 8080`".to_owned(),
            Some(main) => return self.number_faults(main),
        };
        vec![(None, of_all)]
    }

    fn number_faults(&self, main: u16) -> Vec<(Option<&PortName>, String)> {
        let fault = |(at, (name, named)): (usize, (_, &NamedPort))| {
            let number = named.port;
            // Other services then get a byte stream, where the edges speak HTTP.
            let is_opaque_alias =
                self.network_identity && self.protocol.is_http() && named.protocol == Protocol::Tcp;
            let why = match self.ports.iter().take(at).find(|(_, other)| other.port == number) {
                // Port 1 is the sidecar's.
                _ if number < 2 => "expected a port from 2 to 65535".to_owned(),
                _ if named.protocol == Protocol::None => "a port needs a protocol".to_owned(),
                _ if number == main && !is_opaque_alias => {
                    format!("{number} is the service's `port` already")
                }
                Some((other, _)) => format!("{number} is the port `{other}` already"),
                None => return None,
            };
            Some((Some(name), why))
        };
        self.ports.iter().enumerate().filter_map(fault).collect()
    }

    /// Why a check can't ask the port that it names.
    #[must_use]
    pub fn check_port_fault(&self, check: &Check) -> Option<String> {
        let name = check.port.as_ref()?;
        match (self.protocol_at(Some(name)), &check.kind) {
            (_, CheckKind::Exec { .. }) => Some("a check of kind \"exec\" asks no port".to_owned()),
            (Err(why), _) => Some(why),
            (Ok(Protocol::Udp), _) => {
                Some(format!("`{name}` speaks udp, which only a check of kind \"exec\" can ask"))
            }
            (Ok(Protocol::Tcp), CheckKind::Http(_) | CheckKind::Grpc { .. }) => {
                Some(format!("`{name}` speaks tcp, and has checks of kind \"tcp\""))
            }
            (Ok(_), _) => None,
        }
    }
}
