//! Chooses the proxy for a URL from `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`, as curl and Go do.

use hyper_util::client::proxy::matcher::Matcher;
use std::fmt;
use url::{Host, Url};

/// The proxy variables of a process. The default has no proxy.
#[derive(Clone, Default)]
pub struct ProxySettings {
    https: Option<Variable>,
    http: Option<Variable>,
    no_proxy: String,
}

#[derive(Clone)]
struct Variable {
    name: String,
    value: String,
}

impl fmt::Debug for ProxySettings {
    /// The values may have passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProxySettings").finish_non_exhaustive()
    }
}

impl ProxySettings {
    /// Reads this process's environment.
    #[must_use]
    pub fn from_env() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    /// Upper case goes before lower case. An empty variable counts as unset.
    pub fn from_variables(lookup: impl Fn(&str) -> Option<String>) -> Self {
        let read = |name: &str| {
            [name.to_owned(), name.to_ascii_lowercase()].into_iter().find_map(|name| {
                let value = lookup(&name)?.trim().to_owned();
                (!value.is_empty()).then_some(Variable { name, value })
            })
        };
        Self {
            https: read("HTTPS_PROXY").or_else(|| read("ALL_PROXY")),
            http: read("HTTP_PROXY").or_else(|| read("ALL_PROXY")),
            no_proxy: read("NO_PROXY").map(|variable| variable.value).unwrap_or_default(),
        }
    }

    /// The proxy for a URL. A variable that names no usable proxy is an error: a direct connection is not what it asks for.
    pub(crate) fn select(&self, url: &Url) -> Result<Option<Url>, String> {
        let variable = if url.scheme() == "https" { &self.https } else { &self.http };
        match variable {
            Some(variable) if !is_loopback(url) && !self.bypasses(url) => variable.parse().map(Some),
            _ => Ok(None),
        }
    }

    /// hyper-util matches names, addresses and networks. People also write `*.name`, `name:port` and spaces.
    fn bypasses(&self, url: &Url) -> bool {
        let port = format!(":{}", url.port_or_known_default().unwrap_or_default());
        let mut entries = Vec::new();
        for entry in self.no_proxy.split([',', ' ']) {
            if entry == "*" {
                return true;
            }
            let is_host = |host: &&str| !host.contains(':') || host.ends_with(']');
            let host = entry.strip_suffix(&port).filter(is_host).unwrap_or(entry);
            entries.push(host.trim_start_matches('*').trim_matches(['[', ']']));
        }
        let matcher = Matcher::builder().all("proxy.invalid").no(entries.join(",")).build_lossy();
        let origin = url.origin().ascii_serialization().parse();
        origin.is_ok_and(|origin| matcher.intercept(&origin).is_none())
    }
}

impl Variable {
    fn parse(&self) -> Result<Url, String> {
        let scheme = if self.value.contains("://") { "" } else { "http://" };
        let is_usable = |url: &Url| {
            url.has_host()
                && matches!(url.path(), "" | "/")
                && (url.query(), url.fragment()) == (None, None)
                && matches!(url.scheme(), "http" | "https" | "socks4" | "socks4a" | "socks5" | "socks5h")
        };
        Url::parse(&format!("{scheme}{}", self.value)).ok().filter(is_usable).ok_or_else(|| {
            format!(
                "the variable {} is no proxy's URL: write it as http://[USER:PASSWORD@]HOST:PORT, with special \
                 characters of the password percent-encoded",
                self.name
            )
        })
    }
}

/// To a proxy, these would mean its own machine (RFC 6761, section 6.3).
fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name.trim_end_matches('.').rsplit('.').next() == Some("localhost"),
        Some(Host::Ipv4(ip)) => ip.is_loopback(),
        Some(Host::Ipv6(ip)) => ip.to_canonical().is_loopback(),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn select(variables: &[(&str, &str)], url: &str) -> Result<Option<String>, String> {
        let lookup =
            |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, v)| (*v).to_owned());
        let proxy = ProxySettings::from_variables(lookup).select(&url.parse().unwrap())?;
        Ok(proxy.map(|proxy| proxy.host_str().unwrap().to_owned()))
    }

    #[test]
    fn the_scheme_selects_the_variable() {
        let all = [("HTTPS_PROXY", ""), ("https_proxy", "tls:3128"), ("all_proxy", "socks5h://rest:1080")];
        assert_eq!(select(&all, "https://example.com").unwrap().as_deref(), Some("tls"));
        assert_eq!(select(&all, "http://example.com").unwrap().as_deref(), Some("rest"));
        assert_eq!(select(&all[..2], "http://example.com"), Ok(None));
        for local in
            ["https://localhost", "https://shop.localhost:8443", "https://127.0.0.2", "https://[::1]"]
        {
            assert_eq!(select(&all, local), Ok(None), "{local}");
        }
    }

    #[test]
    fn no_proxy_is_read_as_people_write_it() {
        for (list, url, is_direct) in [
            ("example.com", "https://api.example.com", true),
            ("example.com", "https://badexample.com", false),
            (".example.com", "https://example.com", true),
            ("*.Example.com", "https://api.example.com", true),
            ("a.test, example.com b.test", "https://example.com", true),
            ("example.com:7400", "https://example.com:7400", true),
            ("example.com:7400", "https://example.com", false),
            ("example.com:443", "https://example.com", true),
            ("10.0.0.0/8", "https://10.1.2.3:7400", true),
            ("10.0.0.0/8", "https://11.1.2.3", false),
            ("[fd00::1]:443", "https://[fd00::1]", true),
            ("fd00::1:443", "https://[fd00::1]", false),
            ("fd00::/8", "https://[fd00::1]", true),
            ("*", "https://10.1.2.3", true),
            (",,", "https://example.com", false),
        ] {
            let proxy = select(&[("HTTPS_PROXY", "proxy:3128"), ("no_proxy", list)], url).unwrap();
            assert_eq!(proxy.is_none(), is_direct, "{list} for {url}");
        }
    }

    #[test]
    fn a_wrong_variable_is_named_without_its_value() {
        for value in ["ftp://proxy", "http://user:se/cret@proxy", "http://user:1#cret@proxy", "proxy:port"] {
            let why = select(&[("https_proxy", value)], "https://example.com").unwrap_err();
            assert!(why.contains("https_proxy") && !why.contains("cret"), "{why}");
        }
    }
}
