//! `atoll domains add` and `check`

use super::both_forms;
use crate::api::{Api, encode};
use crate::args::{DomainArgs, Global};
use crate::commands::host_files::read_pem;
use crate::commands::{api, api_to_change, interrupted};
use crate::failure::{self, Exit, Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::decode;
use atoll_api_types::domains::{DomainCheck, DomainDetail, DomainResponse, DomainView, RecordView};
use atoll_identity::{is_issued_by, pem};
use http::Method;
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum size of a PEM file.
const FILE_BYTES_MAX: usize = 256 * 1024;
/// How long to wait for edges to serve a domain.
const SERVE_WAIT: Duration = Duration::from_secs(60);
/// How long to wait for a domain's DNS and certificate. Control goes on without the command.
const CERTIFICATE_WAIT: Duration = Duration::from_secs(5 * 60);
const PAUSE: Duration = Duration::from_millis(200);
/// Pause between two looks at a domain's DNS.
const LOOK_PAUSE: Duration = Duration::from_secs(2);

pub(super) async fn add(args: DomainArgs, global: &Global) -> Outcome {
    let app = crate::commands::app_or_here(args.app.clone())?;
    let mut body = json!({ "app": app, "service": args.service, "challenge": args.challenge });
    if let Some((cert, key)) = args.cert.as_ref().zip(args.key.as_ref()) {
        let chain = read(cert)?;
        warn_of_missing_issuer(cert, &chain);
        body["certificate_pem"] = chain.into();
        body["key_pem"] = read(key)?.into();
    }
    let api = api_to_change(global)?;
    let path = format!("/v1/domains/{}", encode(&args.domain));
    if let Some(site) = &args.site {
        let body = json!({ "certificate_pem": body["certificate_pem"], "key_pem": body["key_pem"] });
        let path = format!("{path}/sites/{}", encode(site));
        let set = api.change(Method::PUT, &path, Some(&body)).await;
        let domain = set.map_err(|failure| in_files(failure, &args))?;
        out::note(&format!(
            "edges at {site} use this certificate for {}",
            out::cell(&decode::<DomainView>(&domain)?.domain)
        ));
        if global.output == Format::Json {
            out::json(&domain);
        }
        return Ok(());
    }
    let response =
        api.change(Method::PUT, &path, Some(&body)).await.map_err(|failure| in_files(failure, &args))?;
    let taken: DomainResponse = decode(&response)?;
    let domain = out::cell(&taken.domain.domain);
    let is_managed = args.cert.is_none();
    if !taken.replaced || is_managed {
        show_records(&taken.records, "DNS needs these records:");
    }
    if !args.no_wait {
        let version = taken.version;
        let served = async {
            if is_managed {
                certificate(&api, &domain).await?;
            }
            wait(&api, &domain, version).await
        };
        tokio::select! {
            served = served => served?,
            _ = tokio::signal::ctrl_c() => {
                out::note("\ndetached; the platform goes on, and `atoll domains` shows how far it is");
                return Err(interrupted());
            }
        }
    }
    out::note(&summary(&args, &taken, &domain));
    match global.output {
        Format::Json => out::json(&response),
        // A URL with a star can't be opened.
        Format::Table if domain.starts_with("*.") => {}
        Format::Table => out::data(&out::cell(&taken.domain.url)),
    }
    Ok(())
}

/// Browsers fetch a missing intermediate, so the mistake shows only in other clients. It is no error: a private root may
/// have issued the certificate itself.
fn warn_of_missing_issuer(path: &Path, chain: &str) {
    if let Ok([only]) = pem::certificates(chain.as_bytes()).as_deref()
        && !is_issued_by(only, only)
    {
        out::note(&format!(
            "warning: {} has no intermediate certificate, and many clients can't connect without it if the CA uses \
             one; give the full chain, such as fullchain.pem",
            path.display()
        ));
    }
}

fn summary(args: &DomainArgs, taken: &DomainResponse, domain: &str) -> String {
    let shown = both_forms(domain);
    if args.cert.is_none() {
        return match args.no_wait {
            true => format!("{shown} is accepted; `atoll domains check {domain}` shows what it waits for"),
            false => format!("{shown} is served; the platform renews its certificate"),
        };
    }
    let verb = match (args.no_wait, taken.replaced) {
        (true, _) => "is accepted; `atoll domains` shows when every edge serves it. Its certificate is",
        (false, true) => "has a new certificate,",
        (false, false) => "is served; its certificate is",
    };
    let until = out::date(taken.domain.certificate_not_after_ms);
    format!("{shown} {verb} valid until {until}; the platform does not renew it")
}

/// `atoll domains check`: what a CA and clients find.
pub(super) async fn check(domain: &str, global: &Global) -> Outcome {
    let response = api(global)?.get(&format!("/v1/domains/{}/check", encode(domain))).await?;
    let found: DomainCheck = decode(&response)?;
    let problem = found.problem.as_deref().map(out::harmless);
    if global.output == Format::Json {
        out::json(&response);
        return problem.map_or(Ok(()), |_| Err(Failure::silent(Exit::Failed)));
    }
    let name = out::cell(&found.domain);
    match problem {
        None => {
            out::data(&format!("{} leads here, and a CA can issue its certificate", both_forms(&name)));
            Ok(())
        }
        Some(problem) => {
            show_records(&found.records, "DNS needs these records:");
            // A delegated domain needs no records.
            let fix = match found.records.is_empty() {
                true => "the platform has the domain's DNS: `atoll dns check` shows whether it is in use",
                false => "change it where the domain's DNS is managed, then check again",
            };
            Err(Failure::failed(problem).fix(fix))
        }
    }
}

fn show_records(records: &[RecordView], title: &str) {
    let rows: Vec<Value> = records.iter().map(|record| json!(record)).collect();
    if rows.is_empty() {
        return;
    }
    out::note(title);
    let table =
        out::table_text(&[Column("NAME", "name"), Column("TYPE", "type"), Column("VALUE", "value")], &rows);
    table.lines().for_each(|line| out::note(&format!("  {line}")));
}

/// Waits until a domain has a certificate, and says what it waits for.
async fn certificate(api: &Api, domain: &str) -> Outcome {
    let until = Instant::now() + CERTIFICATE_WAIT;
    let path = format!("/v1/domains/{}", encode(domain));
    let mut said = String::new();
    loop {
        let now: DomainView = api.get_as(&path).await?;
        if now.certificate_state != "pending" {
            return Ok(());
        }
        let found: DomainCheck = api.get_as(&format!("{path}/check")).await?;
        let waits_for = match (found.problem, now.certificate_error) {
            (Some(problem), _) => problem,
            (None, Some(error)) => format!("no certificate for {domain} yet: {error}"),
            (None, None) => format!("{domain} leads here; the CA is asked for its certificate"),
        };
        if waits_for != said {
            out::note(&out::harmless(&waits_for));
            said = waits_for;
        }
        if Instant::now() > until {
            return Err(Failure::new(Exit::TimedOut, format!("{domain} has no certificate yet: {said}"))
                .fix(format!(
                    "the platform goes on; `atoll domains check {domain}` shows what it waits for"
                )));
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}

/// Names the file in which control found a problem.
fn in_files(mut failure: Failure, args: &DomainArgs) -> Failure {
    let in_file = |path: Option<&Path>| path.map(|path| path.display().to_string().into());
    failure.place = match failure.place.as_deref() {
        Some("key_pem") if args.key.is_some() => in_file(args.key.as_deref()),
        Some("certificate_pem") if args.cert.is_some() => in_file(args.cert.as_deref()),
        _ => failure.place,
    };
    failure
}

/// Waits until every live edge serves a domain.
async fn wait(api: &Api, domain: &str, version: u64) -> Outcome {
    let until = Instant::now() + SERVE_WAIT;
    let path = format!("/v1/domains/{}?version={version}", encode(domain));
    let mut said = None;
    loop {
        let now = match api.get_as::<DomainDetail>(&path).await {
            // The domain is stored, and edges pick it up without control.
            Err(failure) if failure.exit == Exit::Unreachable && Instant::now() < until => {
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            now => now?,
        };
        let edges = now.edges;
        let serve = edges.values().filter(|edge| edge.serves).count();
        if said != Some(serve) {
            out::note(&format!("{domain}  edges that serve it: {serve}/{}", edges.len()));
            said = Some(serve);
        }
        if serve == edges.len() {
            return Ok(());
        }
        if Instant::now() > until {
            let missing = edges.iter().filter(|(_, edge)| !edge.serves);
            let lines = missing.map(|(name, edge)| format!("{name}: {}", out::cell(&edge.detail)));
            return Err(Failure::new(Exit::TimedOut, format!("not every edge serves {domain} yet"))
                .details(lines)
                .fix("the domain is stored and edges will pick it up; check `atoll domains list` and `atoll nodes`"));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn read(path: &Path) -> Outcome<String> {
    read_pem(path, FILE_BYTES_MAX).map_err(|error| Failure {
        exit: Exit::Usage,
        ..failure::io(format!("cannot read {}", path.display()), &error)
    })
}
