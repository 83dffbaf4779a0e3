//! Requests a launched app's URL. Its default health check is only an open port, so it may answer every visitor with an
//! error.

use crate::api::{Api, encode};
use crate::commands::logs;
use crate::failure::{Failure, Outcome};
use crate::out;
use crate::watch::{advice, last_lines};
use atoll_api_types::apps::AppStatus;
use atoll_http_client::{Client, Limits};
use atoll_identity::crypto_provider;
use bytes::Bytes;
use http::header::{ACCEPT, LOCATION};
use http::{Request, StatusCode, Uri};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REDIRECTS_MAX: usize = 5;
const PAGE_TYPES: &str = "text/html,*/*";
const PAGE_LIMITS: Limits = Limits { timeout: Duration::from_secs(10), body_bytes_max: 2 << 20 };
const ASSETS_MAX: usize = 8;
/// An app may listen before it has connected to its database.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(3)];
const LOG_LINES: u32 = 30;
/// A stack trace often pushes its message out of the lines that are shown.
const SEARCHED_LINES: u32 = 200;

/// Fails if the app answers with a server error.
pub(super) async fn check(api: &Api, app: &str, zone: Option<&str>) -> Outcome {
    let app_status: AppStatus = api.get_as(&format!("/v1/status/{}", encode(app))).await?;
    // A custom domain can lead anywhere, also into control's private network.
    let is_in_zone = |url: &Uri| {
        zone.is_none_or(|zone| url.host().is_some_and(|host| host.ends_with(&format!(".{zone}"))))
    };
    let Some(url) = app_status.urls.iter().filter_map(|url| url.parse().ok()).find(is_in_zone) else {
        return Ok(());
    };
    let client = client(&url)?;
    let mut answer = get(&client, &url, PAGE_TYPES).await;
    for pause in RETRY_PAUSES {
        if answer.as_ref().is_ok_and(|(_, status)| status.is_server_error()) {
            tokio::time::sleep(pause).await;
            answer = get(&client, &url, PAGE_TYPES).await;
        }
    }
    match answer {
        Ok((url, status)) if status.is_server_error() => {
            out::note(&format!("the last output of {app}:"));
            logs::note_tail(api, app, LOG_LINES).await;
            let lines = last_lines(api, &format!("app={}", encode(app)), SEARCHED_LINES).await;
            let public = app_status.services.iter().find(|service| service.public);
            let advice = advice::for_output(&lines, public.map_or("NAME", |public| &public.service));
            return Err(Failure::failed(format!("{app} is deployed, but {url} answers {status}")).fix(
                advice.unwrap_or_else(|| "correct what its output names, and deploy again".to_owned()),
            ));
        }
        // An API need not have a page at its root.
        Ok((url, StatusCode::NOT_FOUND)) => out::note(&format!(
            "warning: {url} answers 404 Not Found. If the app has a page there, check `run` in atoll.toml"
        )),
        Ok((url, status)) if status.is_client_error() => out::note(&format!("note: {url} answers {status}")),
        Ok((url, _)) => note_missing_asset(&client, &url).await,
        Err(cause) => out::note(&format!("warning: this machine gets no answer from {url}: {cause}")),
    }
    Ok(())
}

/// A page whose scripts or styles are missing answers 200, and is blank or bare in a browser.
async fn note_missing_asset(client: &Client, url: &Uri) {
    let Ok(request) = Request::get(url).header(ACCEPT, PAGE_TYPES).body(Bytes::new()) else { return };
    let Ok(page) = client.fetch(request, PAGE_LIMITS).await else { return };
    let page = String::from_utf8_lossy(page.body());
    for asset in assets(&page).filter_map(|path| at_same_origin(url, path)).take(ASSETS_MAX) {
        if matches!(get(client, &asset, "*/*").await, Ok((_, StatusCode::NOT_FOUND))) {
            return out::note(&format!(
                "warning: the page at {url} needs {}, which answers 404 Not Found. Check that the build makes that \
                 file, and for which base path it builds the pages",
                out::harmless(asset.path())
            ));
        }
    }
}

/// The URLs of a page's scripts and style sheets.
fn assets(page: &str) -> impl Iterator<Item = &str> {
    let visible = page.split("<!--").map(|part| part.split_once("-->").map_or(part, |(_, rest)| rest));
    let tags = visible.flat_map(|text| text.split('<')).filter_map(|rest| Some(rest.split_once('>')?.0));
    tags.filter_map(|tag| {
        let is_style = tag.starts_with("link") && tag.contains("stylesheet");
        let key = if tag.starts_with("script") { " src=" } else { is_style.then_some(" href=")? };
        tag.split_once(key)?.1.trim_start_matches(['"', '\'']).split(['"', '\'', ' ']).next()
    })
}

/// Follows the redirects that stay at the app. Returns the last URL with its status.
async fn get(client: &Client, first: &Uri, accept: &str) -> Result<(Uri, StatusCode), String> {
    let (mut url, mut redirects) = (first.clone(), 0);
    loop {
        let request = Request::get(&url).header(ACCEPT, accept).body(Bytes::new());
        let response = client.send(request.map_err(|error| error.to_string())?, TIMEOUT).await;
        let response = response.map_err(|error| error.cause())?;
        let location = response.headers().get(LOCATION).and_then(|location| location.to_str().ok());
        let next = location.filter(|_| response.status().is_redirection() && redirects < REDIRECTS_MAX);
        match next.and_then(|location| at_same_origin(first, location)) {
            Some(next) => (url, redirects) = (next, redirects + 1),
            None => return Ok((url, response.status())),
        }
    }
}

fn at_same_origin(url: &Uri, location: &str) -> Option<Uri> {
    let origin = format!("{}://{}", url.scheme()?, url.authority()?);
    let path = location.strip_prefix(&origin).unwrap_or(location);
    (path.starts_with('/') && !path.starts_with("//")).then(|| format!("{origin}{path}").parse().ok())?
}

fn client(url: &Uri) -> Outcome<Client> {
    let tls = ClientConfig::builder_with_provider(crypto_provider()).with_safe_default_protocol_versions();
    let tls = tls.map_err(|error| Failure::failed(error.to_string()))?;
    let tls = tls.dangerous().with_custom_certificate_verifier(Arc::new(AnyServer)).with_no_client_auth();
    let builder = Client::builder().tls(tls).connect_timeout(CONNECT_TIMEOUT);
    // Browsers resolve these names themselves (RFC 6761), and not every system does.
    let is_local = atoll_http_client::host(url).ends_with(".localhost");
    let loopback = |_, port| async move { Ok(vec![SocketAddr::from((Ipv4Addr::LOCALHOST, port))]) };
    Ok(if is_local { builder.resolver(loopback) } else { builder }.build())
}

/// A verifier that accepts any certificate: a new app's may be of a private CA, or not be issued yet.
/// The request has no secret, and only its status is used.
#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        crypto_provider().signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_needs_its_scripts_and_style_sheets() {
        let page = r#"<link rel=icon href=/a.ico><link rel="stylesheet" href='/b.css'><!-- <script src="/c.js"> -->
            <script>a < b</script><script type="module" src="/d.js"></script><img src="/e.png">"#;
        assert_eq!(Vec::from_iter(assets(page)), ["/b.css", "/d.js"]);
    }

    #[test]
    fn only_redirects_within_the_app_are_followed() {
        let url = Uri::from_static("https://shop.example.com:8443/");
        let next = |location| at_same_origin(&url, location).map(|next| next.to_string());
        for location in ["/login?next=/", "https://shop.example.com:8443/login?next=/"] {
            assert_eq!(next(location).as_deref(), Some("https://shop.example.com:8443/login?next=/"));
        }
        for location in ["//other.example.com/", "https://shop.example.com:8443@other/", "https://other/"] {
            assert_eq!(next(location), None, "{location}");
        }
    }
}
