//! `atoll domains …`, `atoll certs`, `atoll routes`

mod add;

use super::{api, api_to_change, lists};
use crate::api::decode_all;
use crate::api::{Api, encode};
use crate::args::{DomainsArgs, DomainsCommand, Global};
use crate::failure::{Exit, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::ca::CaView;
use atoll_api_types::domains::{DomainView, SiteCertificate};
use http::Method;
use serde_json::{Value, json};

pub(super) async fn run(args: DomainsArgs, global: &Global) -> Outcome {
    match args.command {
        None | Some(DomainsCommand::List { .. }) => list(args.app, global).await,
        Some(DomainsCommand::Add(args)) => add::add(args, global).await,
        Some(DomainsCommand::Check { domain }) => add::check(&domain, global).await,
        Some(DomainsCommand::Remove { domain, site }) => {
            let api = api_to_change(global)?;
            let mut path = format!("/v1/domains/{}", encode(&domain));
            let mut said = format!("removed {}; edges stop serving it", out::harmless(&domain));
            if let Some(site) = site {
                path.push_str(&format!("/sites/{}", encode(&site)));
                said = format!("{site} uses the usual certificate of {} again", out::harmless(&domain));
            }
            let answer = api.change(Method::DELETE, &path, None).await?;
            out::note(&said);
            if global.output == Format::Json {
                out::json(&answer);
            }
            Ok(())
        }
    }
}

fn of_app(path: &str, app: Option<&String>) -> String {
    app.map_or_else(|| path.to_owned(), |app| format!("{path}?app={}", encode(app)))
}

async fn list(app: Option<String>, global: &Global) -> Outcome {
    let mut rows = api(global)?.list(&of_app("/v1/domains", app.as_ref())).await?;
    let domains: Vec<DomainView> = decode_all(&rows)?;
    warn(&domains);
    if global.output == Format::Json {
        out::json(&Value::Array(rows));
        return Ok(());
    }
    for (row, domain) in rows.iter_mut().zip(&domains) {
        if domain.certificate_state == "pending" {
            row["certificate_not_after_ms"] = Value::Null;
        }
        row["domain"] = both_forms(&domain.domain).into();
    }
    lists::for_people(&mut rows);
    out::table(
        &[
            Column("DOMAIN", "domain"),
            Column("APP", "app"),
            Column("SERVICE", "service"),
            Column("OWN", "own"),
            Column("SERVED", "served"),
            Column("CERTIFICATE", "certificate_state"),
            Column("EXPIRES IN", "certificate_not_after_ms"),
        ],
        &rows,
        "no domains yet; each public service gets one, and `atoll domains add` adds your own",
    );
    Ok(())
}

/// A name in another script as DNS knows it, and as people read it. Names that only look alike differ in the first form.
fn both_forms(domain: &str) -> String {
    match idna::domain_to_unicode(domain) {
        (unicode, Ok(())) if unicode != domain => format!("{domain} ({unicode})"),
        _ => domain.to_owned(),
    }
}

/// Prints warnings about certificates and domains that need attention.
fn warn(rows: &[DomainView]) {
    for row in rows {
        let domain = out::cell(&row.domain);
        let is_managed = row.managed;
        if let Some(error) = row.certificate_error.as_deref().filter(|_| is_managed) {
            let next_ms = row.certificate_next_ms.unwrap_or(0);
            let wait_s = next_ms.saturating_sub(atoll_os::clock::unix_ms()) / 1_000;
            out::note(&format!(
                "{domain} waits for a certificate: {}; next attempt in {}",
                out::harmless(error),
                out::span(wait_s)
            ));
            continue;
        }
        match row.certificate_state.as_str() {
            "pending" | "expiring" | "expired" if is_managed => {
                out::note(&format!(
                    "{domain} waits for a certificate; `atoll domains check {domain}` looks at its DNS"
                ));
                continue;
            }
            "expired" => {
                out::note(&format!(
                    "WARNING: the certificate of {domain} has expired; `atoll domains add` replaces it"
                ));
            }
            "expiring" => out::note(&format!(
                "WARNING: the certificate of {domain} expires on {}; `atoll domains add` replaces it",
                out::date(row.certificate_not_after_ms)
            )),
            _ => {}
        }
        let behind: Vec<String> = row.edges_behind.iter().map(out::cell).collect();
        if !behind.is_empty() {
            out::note(&format!("{domain} is not served yet by {}", behind.join(", ")));
        } else if row.own && !row.served {
            let (app, service) = (out::cell(&row.app), out::cell(&row.service));
            out::note(&format!("WARNING: {domain} is not served: {app} has no public service {service}"));
        }
    }
}

/// Names an app's domains that wait for DNS or their certificate. A deploy does not wait for them.
pub(super) async fn note_pending(api: &Api, app: &str) {
    // The deploy has succeeded; without an answer there is nothing to add.
    let Ok(rows) = api.list_as::<DomainView>(&format!("/v1/domains?app={}", encode(app))).await else {
        return;
    };
    for row in rows.iter().filter(|row| row.certificate_state == "pending") {
        let domain = out::cell(&row.domain);
        out::note(&format!(
            "{domain} is not served yet: `atoll domains check {domain}` shows what it waits for"
        ));
    }
}

/// `atoll certs`: certificates of domains and of the mesh's authority.
pub(super) async fn certificates(app: Option<String>, global: &Global) -> Outcome {
    let api = api(global)?;
    let domains: Vec<DomainView> = api.list_as(&of_app("/v1/domains", app.as_ref())).await?;
    warn(&domains);
    let of_domain = |row: &DomainView| {
        json!({
            "kind": if row.own { "own domain" } else { "domain" },
            "name": row.domain,
            "issuer": issuer(row),
            "renews_ms": row.certificate_next_ms,
            "state": row.certificate_state,
            "not_after_ms": row.certificate_not_after_ms,
            "fingerprint": row.certificate_fingerprint,
        })
    };
    let mut rows: Vec<Value> =
        domains.iter().flat_map(|row| [of_domain(row)].into_iter().chain(at_sites(row))).collect();
    if app.is_none() {
        match api.get_as("/v1/ca").await {
            Ok(ca) => rows.extend(of_mesh(&ca)),
            // Only operators may see the mesh's certificates.
            Err(failure) if failure.exit == Exit::NotAuthorized => {}
            Err(failure) => return Err(failure),
        }
    }
    if global.output == Format::Json {
        out::json(&Value::Array(rows));
        return Ok(());
    }
    lists::for_people(&mut rows);
    out::table(
        &[
            Column("KIND", "kind"),
            Column("NAME", "name"),
            Column("STATE", "state"),
            Column("ISSUER", "issuer"),
            Column("EXPIRES IN", "not_after_ms"),
            Column("RENEWS IN", "renews_ms"),
            Column("FINGERPRINT", "fingerprint"),
        ],
        &rows,
        "no certificates yet; each public service gets one for its domain",
    );
    Ok(())
}

/// The certificates that a domain has at some sites in place of the usual one.
fn at_sites(row: &DomainView) -> Vec<Value> {
    let now_ms = atoll_os::clock::unix_ms();
    let at_site = |(site, certificate): (&String, &SiteCertificate)| {
        let not_after_ms = certificate.not_after_ms;
        json!({
            "kind": "own domain",
            "name": format!("{} at {site}", row.domain),
            "issuer": "uploaded",
            "renews_ms": null,
            "state": if not_after_ms > now_ms { "valid" } else { "expired" },
            "not_after_ms": not_after_ms,
            "fingerprint": certificate.fingerprint,
        })
    };
    row.sites.iter().map(at_site).collect()
}

/// Who issued a domain's certificate, in short.
fn issuer(row: &DomainView) -> String {
    match row.certificate_issuer.as_deref() {
        Some(directory) => {
            let host = directory.parse::<http::Uri>().ok();
            host.and_then(|uri| uri.host().map(str::to_owned)).unwrap_or_else(|| directory.to_owned())
        }
        None if row.certificate_state == "pending" => "none yet".to_owned(),
        None if row.managed => "test CA".to_owned(),
        None => "uploaded".to_owned(),
    }
}

fn of_mesh(ca: &CaView) -> Vec<Value> {
    let now_ms = atoll_os::clock::unix_ms();
    let row = |what: &str, not_after_ms: u64, fingerprint: &str| {
        json!({
            "kind": format!("mesh {what}"),
            "name": ca.trust_domain,
            "issuer": "mesh CA",
            "state": if not_after_ms > now_ms { "valid" } else { "expired" },
            "not_after_ms": not_after_ms,
            "fingerprint": fingerprint,
        })
    };
    vec![
        row("root", ca.root_not_after_ms, &ca.root_fingerprint),
        row("intermediate", ca.intermediate_not_after_ms, &ca.intermediate_fingerprint),
    ]
}
