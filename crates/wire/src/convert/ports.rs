//! The named ports of a service.

use super::SpecError;
use crate::record;
use atoll_model::{NamedPort, PortName, Protocol, ServiceSpec};

/// The records of a service's named ports.
#[must_use]
pub fn named_ports(spec: &ServiceSpec) -> Vec<record::NamedPort> {
    let record = |(name, named): (&PortName, &NamedPort)| record::NamedPort {
        name: name.to_string(),
        port: named.port.into(),
        protocol: named.protocol.as_str().to_owned(),
    };
    spec.ports.iter().map(record).collect()
}

impl record::NamedPort {
    /// Reads it.
    ///
    /// # Errors
    /// It is of a later version.
    pub fn read(&self) -> Result<(PortName, NamedPort), SpecError> {
        let invalid = || SpecError::Port(self.name.clone());
        let protocol = Protocol::from_name(&self.protocol).ok_or_else(invalid)?;
        let port = u16::try_from(self.port).map_err(|_| invalid())?;
        Ok((self.name.parse().map_err(|_| invalid())?, NamedPort { port, protocol }))
    }
}

/// An empty name stands for the main port.
pub(super) fn port_name(name: &str) -> Result<Option<PortName>, SpecError> {
    let parsed = (!name.is_empty()).then(|| name.parse()).transpose();
    parsed.map_err(|_| SpecError::Port(name.to_owned()))
}
