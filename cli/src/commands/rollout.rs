//! Waits for an accepted deploy, rollback, restart or change of scale, and reports its result.

use super::interrupted;
use super::warnings::note_warnings;
use crate::api::Api;
use crate::args::Global;
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Format};
use crate::watch;
use crate::watch::progress::Progress;
use atoll_api_types::decode;
use atoll_api_types::deploys::{AcceptedDeploy, DeployStatus};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of URLs shown on a terminal after a deploy.
const URLS_MAX: usize = 5;

/// Fails if a release was aborted before its deploy had ended: the rest of the deploy then goes on without it.
fn check_not_aborted(accepted: &AcceptedDeploy, ended: &DeployStatus, app: &str) -> Outcome {
    let mut wanted = accepted.revisions.iter();
    match wanted.find(|(service, id)| {
        ended.services.get(*service).is_some_and(|deployed| deployed.as_ref() != Some(id))
    }) {
        None => Ok(()),
        Some((service, _)) => {
            let what = format!(
                "the release of {app}/{} was aborted; its previous revision serves",
                out::harmless(service)
            );
            Err(Failure::new(Exit::RolledBack, what).fix(format!("`atoll release status {app}` says why")))
        }
    }
}

/// Waits until an accepted deploy has ended. `done` completes the sentence "APP is …".
pub(super) async fn wait_to_the_end(
    api: &Api,
    answer: Value,
    app: &str,
    no_wait: bool,
    done: &str,
    global: &Global,
) -> Outcome {
    let id = watch::deploy_id(&answer)?;
    let shown = out::harmless(app);
    let accepted: AcceptedDeploy = decode(&answer)?;
    if accepted.replaces.is_some() {
        out::note(&format!("this replaces the running deploy of {shown}"));
    }
    note_warnings(&accepted.warnings);
    for service in &accepted.unchanged {
        out::note(&format!("{shown}/{}  unchanged, its instances keep running", out::harmless(service)));
    }
    for service in accepted.starts_first.iter().filter(|service| !accepted.unchanged.contains(service)) {
        out::note(&format!(
            "{shown}/{}  starts first, because a release command needs it",
            out::cell(service)
        ));
    }
    for (service, job) in &accepted.waits_for {
        let (service, job) = (out::harmless(service), out::cell(job));
        out::note(&format!("{shown}/{service}  runs its release command first: `atoll logs {job} -f`"));
    }
    if no_wait {
        out::note(&format!("deploy {id} of {shown} accepted; `atoll status {shown}` shows its progress"));
        if global.output == Format::Json {
            out::json(&answer);
        }
        return Ok(());
    }
    let mut response = wait(api, &id, app).await?;
    let last: DeployStatus = decode(&response)?;
    let outcome = watch::conclude(api, &last, app).await;
    let (started_ms, shortfalls) = (last.started_ms, shortfalls(&last, &accepted.unchanged, &shown));
    let lines = match outcome {
        Ok(()) => super::warnings::after_deploy(api, app, started_ms).await,
        Err(_) => Vec::new(),
    };
    if global.output == Format::Json {
        let of_status = lines.iter().filter_map(|line| line.strip_prefix("warning: "));
        let mut warnings = [&accepted.warnings[..], &last.warnings].concat();
        warnings.extend(
            of_status.map(str::to_owned).chain(shortfalls.iter().filter(|_| outcome.is_ok()).cloned()),
        );
        if let Some(fields) = response.as_object_mut().filter(|_| !warnings.is_empty()) {
            fields.insert("warnings".to_owned(), warnings.into());
        }
        out::json(&response);
    }
    super::retained_data::note_since(api, app, started_ms, outcome.is_ok()).await;
    outcome?;
    check_not_aborted(&accepted, &last, &shown)?;
    lines.iter().for_each(|line| out::note(line));
    note_warnings(&shortfalls);
    let services = super::external::note_endpoints(api, app, started_ms).await;
    // A restart or a change of scale has nothing to do with external services.
    let is_deployed = |service: &str| done == "deployed" && accepted.revisions.contains_key(service);
    if let Some(failure) = super::external::discovery_failure(&services, is_deployed) {
        return Err(failure);
    }
    if global.output == Format::Json {
        return Ok(());
    }
    out::note(&format!("{shown} is {done}"));
    super::domains::note_pending(api, app).await;
    super::release::note_under_way(api, app).await;
    let urls = &last.urls;
    // People need only the first few; programs get all.
    let shown = if out::size().is_some() { URLS_MAX } else { urls.len() };
    urls.iter().take(shown).for_each(|url| out::data(&out::harmless(url)));
    if urls.len() > shown {
        out::note(&format!("and {} more: `atoll domains {app}`", urls.len() - shown));
    }
    Ok(())
}

/// Warns of services with fewer healthy instances than wanted. A deploy succeeds without those that were there before it.
fn shortfalls(deploy: &DeployStatus, unchanged: &[String], app: &str) -> Vec<String> {
    let services = BTreeSet::from_iter(deploy.regions.values().flat_map(BTreeMap::keys));
    let warning = |service: &String| {
        let counts = || deploy.regions.values().filter_map(|services| services.get(service));
        let healthy: u32 = counts().map(|counts| counts.healthy.min(counts.wanted)).sum();
        let wanted: u32 = counts().map(|counts| counts.wanted).sum();
        let name = format!("{app}/{}", out::harmless(service));
        (healthy < wanted).then(|| match unchanged.contains(service) {
            true => format!(
                "{name} is unchanged, but only {healthy} of {wanted} instances are healthy; `atoll status {app}` \
                 says why, and `atoll restart {name}` restarts them"
            ),
            false => format!("only {healthy} of {wanted} instances of {name} are healthy; `atoll status {app}` says why"),
        })
    };
    services.into_iter().filter_map(warning).collect()
}

/// Follows a deploy and prints its progress. Ctrl-C detaches; the deploy continues.
pub(super) async fn wait(api: &Api, id: &str, app: &str) -> Outcome<Value> {
    let mut progress = Progress::new(app);
    tokio::select! {
        ended = watch::follow(api, id, Some(&mut progress)) => ended,
        _ = tokio::signal::ctrl_c() => {
            out::note(&format!("\ndetached; it continues. `atoll status {app}` shows its progress, \
                                `atoll deploy --cancel {app}` cancels it"));
            Err(interrupted())
        }
    }
}
