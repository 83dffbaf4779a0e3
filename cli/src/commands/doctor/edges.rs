//! Checks whether this machine reaches the edges as a client would: by the name of an app.

use crate::api::Api;
use crate::api::doctor::{connect, resolve};
use crate::failure::Outcome;
use atoll_api_types::domains::DomainView;
use atoll_doctor::words::listed;
use atoll_doctor::{Check, Finding};
use futures_util::future::join_all;
use http::Uri;
use std::io::ErrorKind;

/// `None` if no app is public. Only warns, because an operator's machine need not reach the edges.
pub(super) async fn examine(api: &Api, encoded_app: Option<&String>) -> Outcome<Option<Finding>> {
    let of_app = encoded_app.map(|app| format!("&app={app}")).unwrap_or_default();
    let domains: Vec<DomainView> = api.get_as(&format!("/v1/domains?limit=100{of_app}")).await?;
    // A custom domain may lead to anybody's server.
    let in_zone = domains.iter().find(|domain| !domain.own);
    let url = in_zone.and_then(|domain| domain.url.parse::<Uri>().ok()).unwrap_or_default();
    Ok(match url.host() {
        Some(host) => Some(reach(host, url.port_u16().unwrap_or(443)).await),
        None => None,
    })
}

async fn reach(host: &str, port: u16) -> Finding {
    let addresses = match resolve(host, port).await {
        Ok(addresses) => addresses,
        Err(error) => {
            let advice = "check this machine's DNS and VPN, and that the platform's zone is in DNS";
            return Check::Name.warning(host, &format!("this machine can't resolve it: {error}"), advice);
        }
    };
    let results = join_all(addresses.iter().copied().map(connect)).await;
    let reaches_any = results.iter().any(Result::is_ok);
    let failures = addresses.iter().zip(results).filter_map(|(address, result)| match result.err()? {
        // Many networks have only one version of IP.
        error
            if reaches_any
                && matches!(error.kind(), ErrorKind::NetworkUnreachable | ErrorKind::AddrNotAvailable) =>
        {
            None
        }
        error => Some(format!("{address}: {error}")),
    });
    let failures: Vec<_> = failures.collect();
    if failures.is_empty() {
        return Check::Connect.ok(host, "this machine reaches its edges");
    }
    let advice = "check that the edge there runs, the firewalls on the way, and `control.public_https_port`";
    Check::Connect.warning(host, &format!("this machine can't connect to {}", listed(&failures)), advice)
}
