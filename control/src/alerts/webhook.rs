//! Posts a message to the operator's webhook. Its path is a secret, so errors name only the host.

use super::AlertsConfig;
use atoll_identity::outside_client_config;
use atoll_process::text::read_file;
use http::{HeaderValue, Method, Request, Uri, header};
use http_body_util::Full;
use rustls::ClientConfig;
use std::path::Path;
use std::sync::Arc;

const FILE_BYTES_MAX: u64 = 1024 * 1024;

pub(super) fn parse(text: &str) -> Result<Uri, &'static str> {
    const FORM: &str = "write the URL as https://HOST[:PORT]/PATH, without a user and password";
    let url: Uri = text.trim().parse().map_err(|_| FORM)?;
    let authority = url.authority().ok_or(FORM)?;
    let is_valid = matches!(url.scheme_str(), Some("http" | "https"))
        && !authority.host().is_empty()
        && !authority.as_str().contains('@')
        && (authority.port().is_some() || authority.as_str() == authority.host());
    if is_valid { Ok(url) } else { Err(FORM) }
}

pub(super) async fn post(config: &AlertsConfig, body: String) -> Result<(), String> {
    let config = config.clone();
    let (url, tls) =
        tokio::task::spawn_blocking(move || load(&config)).await.map_err(|error| error.to_string())??;
    let (host, usual_port) = (atoll_fetch::host(&url), if tls.is_some() { 443 } else { 80 });
    let addresses = tokio::net::lookup_host((host, url.port_u16().unwrap_or(usual_port))).await;
    let addresses: Vec<_> = addresses.map_err(|error| format!("{host}: {error}"))?.collect();
    let mut request = Request::new(Full::from(body));
    *request.method_mut() = Method::POST;
    request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    let failure = match atoll_fetch::send(&url, &addresses, tls.as_ref(), request).await {
        Ok(response) if response.status().is_success() => return Ok(()),
        Ok(response) => atoll_fetch::refusal(host, response).await,
        Err(why) => why,
    };
    // Error pages often repeat what was asked for.
    let secrets = [url.path()].into_iter().chain(url.query()).filter(|part| part.len() > 1);
    Err(secrets.fold(failure, |failure, secret| failure.replace(secret, "…")))
}

/// Reads the files anew, so that they can be replaced while control runs.
fn load(config: &AlertsConfig) -> Result<(Uri, Option<Arc<ClientConfig>>), String> {
    let read =
        |path: &Path| read_file(path, FILE_BYTES_MAX).map_err(|error| format!("{}: {error}", path.display()));
    let url = match &config.webhook_file {
        Some(path) => parse(&read(path)?).map_err(|why| format!("{}: {why}", path.display()))?,
        None => parse(config.webhook.as_deref().unwrap_or_default())?,
    };
    if url.scheme_str() == Some("http") {
        return Ok((url, None));
    }
    let ca = config.webhook_ca.as_deref().map(read).transpose()?;
    let mut tls = outside_client_config(ca.as_ref().map(String::as_bytes))?;
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok((url, Some(Arc::new(tls))))
}
