//! What sidecars, hosts and control count connections by: caller, peer and protocol.

use crate::paths::Merge;
use atoll_wire::stats::{ConnectionCounts, ConnectionStats};
use std::fmt;

/// Maximum external destinations of one service. Further ones count as [`Peer::Other`].
pub const DESTINATIONS_MAX: usize = 256;
const HOST_BYTES_MAX: usize = 253;

/// The connections of one service to one peer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionLink {
    /// `org/app/service`. Sidecars leave it to their host.
    pub caller: String,
    /// Where they lead.
    pub peer: Peer,
    /// What they carry.
    pub protocol: LinkProtocol,
}

/// The other end of a connection.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peer {
    /// `org/app/service`.
    Service(String),
    /// A destination outside the platform.
    External {
        /// A name in lower case, or an address without brackets.
        host: String,
        /// 0 for a lookup.
        port: u16,
    },
    /// The external destinations that have no entry of their own.
    Other,
}

/// What is counted as one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkProtocol {
    /// A connection.
    Tcp,
    /// A flow.
    Udp,
    /// A request.
    Http,
    /// The lookup of a name.
    Dns,
}

impl ConnectionLink {
    /// Reads the link of a report; `None` for a protocol of a later version.
    #[must_use]
    pub fn of(stats: &ConnectionStats) -> Option<Self> {
        let peer = match stats.cluster.as_str() {
            "" => u16::try_from(stats.port).map_or(Peer::Other, |port| Peer::external(&stats.host, port)),
            cluster => Peer::Service(cluster.to_owned()),
        };
        let protocol = LinkProtocol::ALL.into_iter().find(|known| known.as_str() == stats.protocol)?;
        Some(Self { caller: stats.caller.clone(), peer, protocol })
    }

    /// Makes the link's report.
    #[must_use]
    pub fn report(&self, counts: Option<ConnectionCounts>, active: u64) -> ConnectionStats {
        let (cluster, host, port) = match &self.peer {
            Peer::Service(cluster) => (cluster.clone(), String::new(), 0),
            Peer::External { host, port } => (String::new(), host.clone(), u32::from(*port)),
            Peer::Other => Default::default(),
        };
        let (caller, protocol) = (self.caller.clone(), self.protocol.as_str().to_owned());
        ConnectionStats { caller, cluster, host, port, protocol, counts, active }
    }

    /// Whether the name of the caller or of the called service begins with `prefix`.
    #[must_use]
    pub fn touches(&self, prefix: &str) -> bool {
        self.caller.starts_with(prefix)
            || matches!(&self.peer, Peer::Service(name) if name.starts_with(prefix))
    }
}

impl Peer {
    /// Normalizes what a program has asked for. A text that is neither a name nor an address gets no entry: it would
    /// end up in terminals, and in suggested rules, where `*` and `/` have a meaning.
    #[must_use]
    pub fn external(host: &str, port: u16) -> Self {
        let host = host.trim_start_matches('[').trim_end_matches([']', '.']);
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte);
        if (1..=HOST_BYTES_MAX).contains(&host.len()) && host.bytes().all(is_plain) {
            Self::External { host: host.to_ascii_lowercase(), port }
        } else {
            Self::Other
        }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(name) | Self::External { host: name, port: 0 } => f.write_str(name),
            Self::External { host, port } if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::External { host, port } => write!(f, "{host}:{port}"),
            Self::Other => f.write_str("(other)"),
        }
    }
}

impl LinkProtocol {
    const ALL: [Self; 4] = [Self::Tcp, Self::Udp, Self::Http, Self::Dns];

    /// Its name in reports and in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Http => "http",
            Self::Dns => "dns",
        }
    }
}

impl Merge for ConnectionCounts {
    fn merge(&mut self, other: &Self) {
        self.opened = self.opened.saturating_add(other.opened);
        self.refused = self.refused.saturating_add(other.refused);
        self.failed = self.failed.saturating_add(other.failed);
        self.sent_bytes = self.sent_bytes.saturating_add(other.sent_bytes);
        self.received_bytes = self.received_bytes.saturating_add(other.received_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_and_addresses_get_an_entry() {
        for (host, shown) in [("API.Example.com.", "api.example.com:443"), ("[fd00::5]", "[fd00::5]:443")] {
            let peer = Peer::external(host, 443);
            assert_eq!(peer.to_string(), shown);
            let link = ConnectionLink { caller: "o/a/web".to_owned(), peer, protocol: LinkProtocol::Tcp };
            assert_eq!(ConnectionLink::of(&link.report(None, 0)), Some(link));
        }
        for host in ["", "*.com", "0.0.0.0/0", "a\"b", "a\u{1b}[2J", "<b>", &"a".repeat(254)] {
            assert_eq!(Peer::external(host, 443), Peer::Other, "{host}");
        }
    }
}
