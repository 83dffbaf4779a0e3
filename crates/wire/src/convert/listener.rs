//! Ports of the edges.

use crate::record;
use atoll_model::listener::{Listener, ProxyVersion};

impl From<&Listener> for record::Listener {
    fn from(listener: &Listener) -> Self {
        Self {
            name: listener.name.to_string(),
            port: u32::from(listener.port),
            target_port: listener.target_port.as_ref().map(ToString::to_string).unwrap_or_default(),
            udp: listener.udp,
            sni: listener.sni.clone(),
            other_names: listener.other_names,
            idle_ms: listener.idle_ms.unwrap_or_default(),
            proxy_protocol: match listener.proxy_protocol {
                None => 0,
                Some(ProxyVersion::V1) => 1,
                Some(ProxyVersion::V2) => 2,
            },
            advertise: listener.advertise.as_ref().map(ToString::to_string).unwrap_or_default(),
        }
    }
}

impl record::Listener {
    /// Reads it; `None` for one of a later version, which must not listen where it would mean something else.
    #[must_use]
    pub fn read(&self) -> Option<Listener> {
        let advertise = Some(self.advertise.as_str()).filter(|text| !text.is_empty());
        Some(Listener {
            name: self.name.parse().ok()?,
            port: u16::try_from(self.port).ok()?,
            target_port: super::ports::port_name(&self.target_port).ok()?,
            udp: self.udp,
            sni: self.sni.clone(),
            other_names: self.other_names,
            idle_ms: Some(self.idle_ms).filter(|idle| *idle > 0),
            proxy_protocol: match self.proxy_protocol {
                0 => None,
                1 => Some(ProxyVersion::V1),
                2 => Some(ProxyVersion::V2),
                _ => return None,
            },
            advertise: advertise.map(str::parse).transpose().ok()?,
        })
    }
}
