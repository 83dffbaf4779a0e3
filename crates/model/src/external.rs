//! Services that Atoll does not run, such as a database that was there before.

use crate::names::SecretName;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;
use utoipa::ToSchema;

const HTTP: u16 = 80;
const HTTPS: u16 = 443;

/// Maximum endpoints of a service.
pub const ENDPOINTS_MAX: usize = 64;

/// An external address: `10.1.0.5:5432`, `[fd00::5]:5432`, `db.example.com:5432`;
/// `_pg._tcp.example.com`, whose SRV records name hosts and ports; `@db`, a file at the gateways that lists such
/// addresses; or `https://api.example.com`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ExternalEndpointUrl {
    host: Box<str>,
    /// 0 for a name with SRV records, and for a file.
    port: u16,
    /// Whether it is reached over TLS.
    tls: bool,
}

string_schema!(ExternalEndpointUrl);

/// A text is no endpoint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is no endpoint: write an address or a name with its port, such as \"10.1.0.5:5432\" or \"db.example.com:5432\", or \"https://api.example.com\""
)]
pub struct ExternalEndpointError(String);

impl ExternalEndpointUrl {
    /// The name or address, without brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The file that lists the addresses.
    #[must_use]
    pub fn file(&self) -> Option<&str> {
        self.host.strip_prefix('@')
    }

    /// Whether it is reached over TLS: its certificate has the host's name.
    #[must_use]
    pub const fn is_tls(&self) -> bool {
        self.tls
    }

    /// The port; `None` if SRV records or a file say it.
    #[must_use]
    pub const fn port(&self) -> Option<u16> {
        if self.port == 0 { None } else { Some(self.port) }
    }
}

/// Whether a text names a file, and no other folder.
fn is_file_name(text: &str) -> bool {
    let fits = (1..=64).contains(&text.len()) && !text.starts_with('.');
    fits && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

impl FromStr for ExternalEndpointUrl {
    type Err = ExternalEndpointError;
    fn from_str(text: &str) -> Result<Self, ExternalEndpointError> {
        let wrong = || ExternalEndpointError(text.escape_debug().take(80).collect());
        let (tls, rest) = match text.strip_prefix("https://") {
            Some(rest) => (true, rest.strip_suffix('/').unwrap_or(rest)),
            None => (false, text),
        };
        let (host, port) = match rest.rsplit_once(':') {
            _ if tls && (rest.ends_with(']') || !rest.contains(':')) => (rest, HTTPS),
            Some((host, port)) => {
                (host, port.parse::<u16>().ok().filter(|port| *port > 0).ok_or_else(wrong)?)
            }
            // The names of services begin with an underscore (RFC 2782).
            None if text.starts_with('_') => (text, 0),
            None if text.strip_prefix('@').is_some_and(is_file_name) => {
                return Ok(Self { host: text.into(), port: 0, tls });
            }
            None => return Err(wrong()),
        };
        let v6 = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let host = match v6 {
            Some(v6) if v6.parse::<Ipv6Addr>().is_ok() => v6,
            Some(_) => return Err(wrong()),
            None => host,
        };
        let is_label = |label: &str| {
            let fits = (1..=63).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-');
            fits && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
        };
        let is_name = host.len() <= 253 && host.strip_suffix('.').unwrap_or(host).split('.').all(is_label);
        let is_address = host.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv4() || v6.is_some());
        // A resolver would read `127.1` and `0x7f000001` as addresses.
        let is_number = host.rsplit('.').find(|label| !label.is_empty()).is_some_and(|label| {
            label.bytes().all(|byte| byte.is_ascii_digit()) || label.to_ascii_lowercase().starts_with("0x")
        });
        match is_address || (is_name && !is_number) {
            true => Ok(Self { host: host.to_ascii_lowercase().into(), port, tls }),
            false => Err(wrong()),
        }
    }
}

impl fmt::Display for ExternalEndpointUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.tls {
            f.write_str("https://")?;
        }
        match (self.port, self.host.contains(':')) {
            (HTTPS, true) if self.tls => write!(f, "[{}]", self.host),
            (HTTPS, false) if self.tls => f.write_str(&self.host),
            (0, _) => f.write_str(&self.host),
            (port, true) => write!(f, "[{}]:{port}", self.host),
            (port, false) => write!(f, "{}:{port}", self.host),
        }
    }
}

impl TryFrom<String> for ExternalEndpointUrl {
    type Error = ExternalEndpointError;
    fn try_from(text: String) -> Result<Self, ExternalEndpointError> {
        text.parse()
    }
}

impl From<ExternalEndpointUrl> for String {
    fn from(endpoint: ExternalEndpointUrl) -> Self {
        endpoint.to_string()
    }
}

/// Maximum rules of a service.
pub const EGRESS_MAX: usize = 64;

/// Where a service may connect to: `api.stripe.com:443`, `*.example.com:443` for all names below a domain, or
/// `10.1.0.0/16:5432`. The port `*` is any port, and `none` matches nothing. With `https://`, the sidecar speaks TLS
/// for requests that come in plain text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct EgressRule {
    hosts: HostPattern,
    /// `None`: any.
    port: Option<u16>,
    tls: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum HostPattern {
    Exact(Box<str>),
    /// All names below a domain, and not the domain itself.
    Subdomains(Box<str>),
    Network(IpNet),
    None,
}

string_schema!(EgressRule);

/// A text is no egress rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EgressRuleError {
    /// Its host or port can't be read.
    #[error(transparent)]
    Endpoint(#[from] ExternalEndpointError),
    /// Its address is within a network, and not its first one.
    #[error("`{0}` has bits set beyond its prefix: the network is `{network}`", network = .0.trunc())]
    HostBits(IpNet),
}

impl EgressRule {
    /// Matches nothing. A list of only this forbids all egress, where an empty one stands for no list.
    pub const NONE: Self = Self { hosts: HostPattern::None, port: None, tls: false };

    /// Whether the rule allows a host, which may be an address in brackets.
    #[must_use]
    pub fn allows(&self, host: &str, port: u16) -> bool {
        self.allows_port(port) && self.matches_host(host)
    }

    /// Whether the rule allows some port of a host.
    #[must_use]
    pub fn matches_host(&self, host: &str) -> bool {
        let host =
            host.trim_start_matches('[').trim_end_matches(']').trim_end_matches('.').to_ascii_lowercase();
        match &self.hosts {
            HostPattern::Exact(own) => host == own.trim_end_matches('.'),
            HostPattern::Subdomains(own) => host
                .strip_suffix(own.trim_end_matches('.'))
                .is_some_and(|rest| rest.len() > 1 && rest.ends_with('.')),
            HostPattern::Network(network) => host.parse::<IpAddr>().is_ok_and(|ip| network.contains(&ip)),
            HostPattern::None => false,
        }
    }

    /// The port at which the sidecar speaks TLS for plain requests.
    #[must_use]
    pub fn tls_port(&self) -> Option<u16> {
        self.port.filter(|_| self.tls)
    }

    /// The port that it names; `None` for any.
    #[must_use]
    pub const fn port(&self) -> Option<u16> {
        self.port
    }

    /// The name or address, if it has only one.
    #[must_use]
    pub fn host(&self) -> Option<&str> {
        if let HostPattern::Exact(host) = &self.hosts { Some(host.trim_end_matches('.')) } else { None }
    }

    /// Whether it matches all names below a domain.
    #[must_use]
    pub const fn is_wildcard(&self) -> bool {
        matches!(self.hosts, HostPattern::Subdomains(_))
    }

    /// Its addresses, unless it matches names.
    pub(crate) fn network(&self) -> Option<IpNet> {
        match &self.hosts {
            HostPattern::Network(network) => Some(*network),
            HostPattern::Exact(host) => host.parse::<IpAddr>().ok().map(IpNet::from),
            HostPattern::Subdomains(_) | HostPattern::None => None,
        }
    }

    /// Whether it allows all that the other rule allows.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        let covers_hosts = match &other.hosts {
            HostPattern::Exact(host) => self.matches_host(host),
            HostPattern::Subdomains(domain) => {
                self.is_wildcard() && self.matches_host(&format!("*.{domain}"))
            }
            HostPattern::Network(network) => self.network().is_some_and(|own| own.contains(network)),
            HostPattern::None => false,
        };
        let covers_port = other.port.map_or_else(|| self.port.is_none(), |port| self.allows_port(port));
        covers_hosts && covers_port && (!other.tls || self.allows_port(HTTP))
    }

    /// Whether the rule allows this port of its hosts.
    #[must_use]
    pub fn allows_port(&self, port: u16) -> bool {
        self.port.is_none_or(|own| own == port) || (self.tls && port == HTTP)
    }
}

impl FromStr for EgressRule {
    type Err = EgressRuleError;
    fn from_str(text: &str) -> Result<Self, EgressRuleError> {
        let wrong = || ExternalEndpointError(text.escape_debug().take(80).collect());
        if text == "none" {
            return Ok(Self::NONE);
        }
        let network =
            text.rsplit_once(':').and_then(|(network, port)| Some((network.parse::<IpNet>().ok()?, port)));
        if let Some((network, port)) = network {
            if network != network.trunc() {
                return Err(EgressRuleError::HostBits(network));
            }
            let number = || port.parse().ok().filter(|port| *port > 0).ok_or_else(wrong);
            let port = (port != "*").then(number).transpose()?;
            return Ok(Self { hosts: HostPattern::Network(network), port, tls: false });
        }
        let (scheme, rest) = text.strip_prefix("https://").map_or(("", text), |rest| ("https://", rest));
        let domain = rest.strip_prefix("*.");
        let host = domain.unwrap_or(rest);
        let any_port = host.strip_suffix(":*").filter(|_| scheme.is_empty());
        let endpoint = any_port.map_or_else(|| format!("{scheme}{host}"), |host| format!("{host}:{HTTP}"));
        let to: ExternalEndpointUrl = endpoint.parse().map_err(|_| wrong())?;
        // There are no names below an address.
        if domain.is_some() && to.host.parse::<IpAddr>().is_ok() {
            return Err(wrong().into());
        }
        let port = any_port.is_none().then_some(to.port().ok_or_else(wrong)?);
        let hosts =
            if domain.is_some() { HostPattern::Subdomains(to.host) } else { HostPattern::Exact(to.host) };
        Ok(Self { hosts, port, tls: to.tls })
    }
}

impl fmt::Display for EgressRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.tls { "https://" } else { "" })?;
        match &self.hosts {
            HostPattern::Exact(host) if host.contains(':') => write!(f, "[{host}]")?,
            HostPattern::Exact(host) => f.write_str(host)?,
            HostPattern::Subdomains(domain) => write!(f, "*.{domain}")?,
            HostPattern::Network(network) => write!(f, "{network}")?,
            HostPattern::None => return f.write_str("none"),
        }
        match self.port {
            Some(HTTPS) if self.tls => Ok(()),
            Some(port) => write!(f, ":{port}"),
            None => f.write_str(":*"),
        }
    }
}

/// A field with a secret that the sidecar adds to egress requests, so that the program never has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EgressField {
    /// The hosts that get it: one of the service's egress rules, with `https://`.
    pub to: EgressRule,
    /// The field's name in lower case, such as `authorization`.
    pub field: String,
    /// The secret with its value.
    pub secret: SecretName,
    /// Whether the value is a bearer token (RFC 6750).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bearer: bool,
}

impl EgressField {
    /// Whether a field may have this name: not those that the proxy itself needs.
    #[must_use]
    pub fn is_name(name: &str) -> bool {
        let is_token = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let own = ["host", "connection", "content-length", "transfer-encoding", "te", "upgrade", "trailer"];
        let is_own = own.contains(&name) || name.starts_with("atoll-") || name.starts_with("proxy-");
        (1..=64).contains(&name.len()) && name.bytes().all(is_token) && !is_own
    }
}

impl TryFrom<String> for EgressRule {
    type Error = EgressRuleError;
    fn try_from(text: String) -> Result<Self, EgressRuleError> {
        text.parse()
    }
}

impl From<EgressRule> for String {
    fn from(rule: EgressRule) -> Self {
        rule.to_string()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_rule_allows_a_network_or_any_port() {
        for (text, host, port, is_allowed) in [
            ("10.1.0.0/16:5432", "10.1.2.3", 5432, true),
            ("10.1.0.0/16:5432", "10.1.2.3", 22, false),
            ("10.1.0.0/16:*", "10.2.0.1", 22, false),
            ("fd00::/8:*", "[fd00::5]", 22, true),
            ("*.example.com:*", "a.example.com", 22, true),
            ("*.1password.com:443", "my.1password.com", 443, true),
            ("none", "none", 80, false),
        ] {
            let rule: EgressRule = text.parse().unwrap();
            assert_eq!((rule.to_string().as_str(), rule.allows(host, port)), (text, is_allowed));
        }
        for text in ["10.1.0.0/16", "10.1.0.0/16:0", "10.1.0.0/33:80", "https://example.com:*", "*:*"] {
            assert!(text.parse::<EgressRule>().is_err(), "{text}");
        }
        assert!(
            "10.1.0.5/16:80".parse::<EgressRule>().unwrap_err().to_string().ends_with("is `10.1.0.0/16`")
        );
    }

    #[test]
    fn a_rule_allows_a_host_or_all_below_it() {
        let allows = |rule: &str, host: &str, port| {
            rule.parse::<EgressRule>().is_ok_and(|rule| rule.allows(host, port))
        };
        assert!(allows("api.stripe.com:443", "API.stripe.com.", 443));
        assert!(!allows("api.stripe.com:443", "api.stripe.com", 80));
        assert!(!allows("api.stripe.com:443", "x.api.stripe.com", 443));
        assert!(allows("*.example.com:443", "a.b.example.com", 443));
        assert!(
            !allows("*.example.com:443", "example.com", 443)
                && !allows("*.example.com:443", "badexample.com", 443)
        );
        assert!(allows("[fd00::5]:80", "[fd00::5]", 80));
        for (rule, port) in [("https://*.example.com", 443), ("https://a.example.com:8443", 8443)] {
            let parsed: EgressRule = rule.parse().unwrap();
            assert_eq!((parsed.to_string().as_str(), parsed.tls_port()), (rule, Some(port)));
            assert!(parsed.allows("a.example.com", 80) && parsed.allows("a.example.com", port));
            assert!(!parsed.allows("a.example.com", 8080));
        }
        assert!(
            "*:443".parse::<EgressRule>().is_err()
                && "https://a.b/c".parse::<EgressRule>().is_err()
                && "*.1.2.3.4:80".parse::<EgressRule>().is_err()
        );
    }

    #[test]
    fn endpoints_are_addresses_and_names_with_ports() {
        for text in [
            "10.1.0.5:5432",
            "[fd00::5]:5432",
            "db.example.com:5432",
            "db:80",
            "_a.b-c.example.:1",
            "_pg._tcp.example.com",
            "@Old-db.txt",
            "https://api.example.com",
            "https://api.example.com:8443",
            "https://[fd00::5]",
            "https://[fd00::5]:8443",
        ] {
            assert_eq!(
                text.parse::<ExternalEndpointUrl>().map(|endpoint| endpoint.to_string()).as_deref(),
                Ok(text)
            );
        }
        for text in [
            "",
            "db",
            "db:",
            "db:0",
            "db:65536",
            ":80",
            "fd00::5:5432",
            "[db]:80",
            "a b:80",
            "-a:80",
            "http://db:80",
            "127.1:80",
            "0x7f000001:80",
            "2130706433:80",
            "db/x:80",
            "user@db:80",
            "1.2.3.256:80",
            "..:80",
            "@",
            "@../db",
            "@.db",
            "@db:80",
            "https://",
            "https://@db",
            "https://db/x",
            "https://a@db",
            "https://db:",
        ] {
            assert!(text.parse::<ExternalEndpointUrl>().is_err(), "{text}");
        }
    }
}
