//! The URLs of repositories. Only a strict form is accepted, so that git and the SSRF guard read the same host in it.

use std::fmt;
use std::str::FromStr;

const URL_BYTES_MAX: usize = 512;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Transport {
    Http,
    Https,
    Ssh,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RepositoryUrl {
    pub transport: Transport,
    pub host: String,
    pub port: u16,
    text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UrlError {
    #[error("expected a URL such as `https://github.com/acme/shop.git` or `git@github.com:acme/shop.git`")]
    Form,
    #[error(
        "everybody who can read the app would see the credentials in this URL: for a private repository, use its SSH URL and a deploy key"
    )]
    Credentials,
}

impl RepositoryUrl {
    pub(crate) const fn is_ssh(&self) -> bool {
        matches!(self.transport, Transport::Ssh)
    }
}

impl FromStr for RepositoryUrl {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let has_only = |text: &str, signs: &str| {
            !text.is_empty()
                && !text.starts_with('-')
                && text.chars().all(|char| char.is_ascii_alphanumeric() || signs.contains(char))
        };
        let (scheme, (authority, path)) = match text.split_once("://") {
            Some((scheme, rest)) => (scheme, rest.split_once('/').ok_or(UrlError::Form)?),
            None => ("ssh", text.split_once(':').ok_or(UrlError::Form)?),
        };
        let (user, server) = authority.rsplit_once('@').map_or((None, authority), |(a, b)| (Some(a), b));
        let (transport, default_port) = match (scheme, user) {
            ("https", None) => (Transport::Https, 443),
            ("http", None) => (Transport::Http, 80),
            ("https" | "http", Some(_)) => return Err(UrlError::Credentials),
            ("ssh", Some(user)) if has_only(user, "._-") => (Transport::Ssh, 22),
            _ => return Err(UrlError::Form),
        };
        let (host, port) = match server.split_once(':') {
            Some((host, port)) if has_only(port, "") => (host, port.parse().map_err(|_| UrlError::Form)?),
            Some(_) => return Err(UrlError::Form),
            None => (server, default_port),
        };
        let is_valid = text.len() <= URL_BYTES_MAX
            && port > 0
            && host.split('.').all(|label| has_only(label, "-"))
            && has_only(path, "/._-~+%");
        let url = Self { transport, host: host.to_ascii_lowercase(), port, text: text.to_owned() };
        is_valid.then_some(url).ok_or(UrlError::Form)
    }
}

impl fmt::Display for RepositoryUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Whether a text is the name of one branch, and no pattern or refspec.
pub(crate) fn is_branch(name: &str) -> bool {
    let is_plain = |char: char| !char.is_control() && !char.is_whitespace() && !"*?[~^:\\".contains(char);
    (1..=255).contains(&name.len()) && name.chars().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_urls_are_accepted() {
        let server = |text: &str| text.parse().map(|url: RepositoryUrl| format!("{}:{}", url.host, url.port));
        for (text, expected) in [
            ("https://GitHub.com/acme/shop.git", "github.com:443"),
            ("http://git.internal:3000/a/b", "git.internal:3000"),
            ("git@gitlab.com:group/sub/shop.git", "gitlab.com:22"),
            ("ssh://git@example.com:2222/~ann/shop", "example.com:2222"),
        ] {
            assert_eq!(server(text).as_deref(), Ok(expected));
        }
        assert_eq!(server("https://ann:token@github.com/a/b"), Err(UrlError::Credentials));
        for text in [
            "",
            "/srv/repository",
            "file:///srv/repository",
            "ext::sh -c id",
            "git://example.com/a",
            "-oProxyCommand=x@example.com:a",
            "git@-oProxyCommand=x:a",
            "git@example.com:-a",
            "https://example.com./a",
            "https://example.com\\.other/a",
            "https://example.com:+443/a",
            "https://example.com/a?b#c",
            "https://example.com/",
            "ssh://git:word@example.com/a",
        ] {
            assert_eq!(server(text), Err(UrlError::Form), "{text}");
        }
    }
}
