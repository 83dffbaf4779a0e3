//! Checks of single settings, which `atoll setup` and the API run before they change one.

use crate::config::AcmeConfig;
use atoll_http_client::{Client, Limits};
use std::path::Path;
use std::time::Duration;

/// The time for one check: shorter than the CLI waits for a response.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(12);

/// Fetches the CA's directory. A wrong one would show only when certificates expire.
///
/// # Errors
/// Why no certificate could be ordered there.
pub async fn check_acme(acme: &AcmeConfig) -> Result<(), String> {
    acme.contact.iter().try_for_each(|contact| check_contact(contact))?;
    check_ca(acme.root.as_deref())?;
    let root = acme.root.as_ref().map(std::fs::read).transpose().map_err(|error| error.to_string())?;
    let (url, tls) = (acme.directory.url(), atoll_identity::external_client_config(root.as_deref())?);
    let request = http::Request::get(url).body(bytes::Bytes::new()).map_err(|error| error.to_string())?;
    let limits = Limits { timeout: CHECK_TIMEOUT, body_bytes_max: 64 * 1024 };
    let response =
        Client::builder().tls(tls).build().fetch(request, limits).await.map_err(|error| error.to_string())?;
    let directory: serde_json::Value = serde_json::from_slice(response.body()).unwrap_or_default();
    directory.get("newOrder").map(drop).ok_or_else(|| format!("{url} is no ACME directory"))
}

/// Checks a contact of the ACME account (RFC 8555, section 7.3). With a wrong one, the CA issues no certificates.
///
/// # Errors
/// It is not `mailto:` and one address.
pub fn check_contact(contact: &str) -> Result<(), String> {
    let is_part = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_graphic() && !b"@,;:?<>".contains(&byte))
    };
    match contact.strip_prefix("mailto:").and_then(|address| address.split_once('@')) {
        Some((name, domain))
            if name.split('.').all(is_part) && domain.contains('.') && domain.split('.').all(is_part) =>
        {
            Ok(())
        }
        _ => {
            Err("write each contact as `mailto:` and one address, as in [\"mailto:ops@example.com\"]"
                .to_owned())
        }
    }
}

pub(crate) fn check_ca(file: Option<&Path>) -> Result<(), String> {
    let Some(file) = file else { return Ok(()) };
    let pem = std::fs::read(file).map_err(|error| error.to_string())?;
    let certificates = atoll_identity::pem::certificates(&pem).map_err(|error| error.to_string())?;
    if certificates.is_empty() { Err("the CA's file has no certificate in PEM".to_owned()) } else { Ok(()) }
}

pub(crate) fn check_registry(name: &str) -> Result<(), String> {
    let is_valid = !name.contains("://")
        && !name.contains('@')
        && format!("https://{name}").parse::<http::Uri>().is_ok();
    if is_valid {
        Ok(())
    } else {
        Err("write a registry as HOST or HOST:PORT, without https:// and a login".to_owned())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_contact_is_one_address() {
        assert_eq!(super::check_contact("mailto:o.p+s@example.com"), Ok(()));
        for wrong in [
            "ops@example.com",
            "mailto:ops.example.com",
            "mailto:a b@c.de",
            "mailto:a@b",
            "mailto:a..b@c.de",
            "mailto:a@b.de,c@d.de",
        ] {
            assert!(super::check_contact(wrong).is_err(), "{wrong}");
        }
    }
}
