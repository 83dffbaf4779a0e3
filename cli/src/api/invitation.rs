//! The link of an invitation: `ORIGIN/#/invite/CODE/FINGERPRINT/HOST:PORT,HOST:PORT`.
//!
//! All but the origin is in the fragment, which previews of links don't send. It has nothing that a shell interprets.

use super::encode;
use crate::failure::{Failure, Outcome};
use percent_encoding::percent_decode_str;
use std::fmt;

const MARK: &str = "/#/invite/";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InvitationLink {
    /// The API's public URL, or else the first of `addresses`.
    pub origin: String,
    pub code: String,
    /// SHA-256 of the root that `addresses` are verified against, in hex.
    pub fingerprint: String,
    /// The URLs of the control nodes.
    pub addresses: Vec<String>,
}

impl InvitationLink {
    /// `None` if the text is a plain URL.
    pub(crate) fn read(text: &str) -> Outcome<Option<Self>> {
        if !text.contains('#') {
            return Ok(None);
        }
        let link = || {
            let (origin, rest) = text.split_once(MARK)?;
            let [code, fingerprint, hosts] = rest.split('/').collect::<Vec<_>>()[..] else { return None };
            let url = |host| Some(format!("https://{}", percent_decode_str(host).decode_utf8().ok()?));
            let addresses =
                hosts.split(',').filter(|host| !host.is_empty()).map(url).collect::<Option<_>>()?;
            let [origin, code, fingerprint] = [origin, code, fingerprint].map(str::to_owned);
            (fingerprint.len() == 64).then_some(Self { origin, code, fingerprint, addresses })
        };
        link().map(Some).ok_or_else(|| {
            Failure::usage("the invitation's link is incomplete")
                .fix("copy all of it; mail may have broken its line")
        })
    }

    /// Whether the origin has a certificate of a public CA, or needs none.
    pub(crate) fn has_public_origin(&self) -> bool {
        !self.addresses.contains(&self.origin)
    }
}

impl fmt::Display for InvitationLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = |url: &String| encode(url.trim_start_matches("https://")).replace("%3A", ":");
        let hosts: Vec<String> = self.addresses.iter().map(host).collect();
        write!(f, "{}{MARK}{}/{}/{}", self.origin, self.code, self.fingerprint, hosts.join(","))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_link_needs_no_quotes_and_is_read_back() {
        let addresses = ["https://192.0.2.1:7400", "https://[2001:db8::1]:7400"].map(str::to_owned).to_vec();
        let (origin, code) = (addresses[0].clone(), "acme.ab.secret".to_owned());
        let link = InvitationLink { origin, code, fingerprint: "0".repeat(64), addresses };
        let text = link.to_string();
        assert!(!text.contains(['&', '?', '[', '*', ';', ' ']), "{text}");
        assert!(!link.has_public_origin());
        assert_eq!(InvitationLink::read(&text).unwrap(), Some(link));
        assert_eq!(InvitationLink::read("https://atoll.example.com").unwrap(), None);
        assert!(InvitationLink::read(&text[..80]).is_err());
    }
}
