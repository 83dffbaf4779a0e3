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
