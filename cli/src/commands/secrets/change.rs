//! What comes before and after a change of secrets: naming the apps that restart, and waiting for them.

use crate::api::Api;
use crate::args::SecretChangeArgs;
use crate::commands::{rollout, support};
use crate::failure::{Exit, Failure, Outcome};
use crate::{out, watch};
use atoll_api_types::decode;
use atoll_api_types::deploys::DeployStatus;
use atoll_api_types::secrets::SecretView;
use atoll_model::{AppName, SecretName};
use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;

/// The API's path for the secrets of an app, or of the organization.
pub(super) fn collection(app: Option<&AppName>) -> String {
    app.map_or_else(|| "/v1/secrets".to_owned(), |app| format!("/v1/apps/{app}/secrets"))
}

/// Names the apps that a change of the organization's secrets restarts, and asks on a terminal.
pub(super) async fn announce(
    api: &Api,
    app: Option<&AppName>,
    names: &[&SecretName],
    options: SecretChangeArgs,
) -> Outcome {
    if app.is_some() {
        return Ok(());
    }
    let is_terminal = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    let asks = is_terminal && !options.yes && !options.no_restart;
    let here = if options.yes { None } else { support::app_of_this_folder() };
    if options.no_restart && here.is_none() {
        return Ok(());
    }
    let mut secrets = api.list_as::<SecretView>(&collection(None)).await?;
    secrets.retain(|secret| names.iter().any(|name| name.as_str() == secret.name));
    let restarts = |secret: &SecretView| !options.no_restart && !secret.apps_to_restart.is_empty();
    if let Some(here) = here {
        let mut unasked = secrets.iter().filter(|secret| !(asks && restarts(secret)));
        unasked.try_for_each(|secret| check_is_user(secret, &here))?;
    }
    secrets.retain(restarts);
    if secrets.is_empty() {
        return Ok(());
    }
    let apps: BTreeSet<&str> =
        secrets.iter().flat_map(|secret| &secret.apps_to_restart).map(String::as_str).collect();
    let names: Vec<&str> = secrets.iter().map(|secret| secret.name.as_str()).collect();
    out::note(&out::harmless(&format!(
        "changing the organization's {} restarts {}; --app APP sets a value for one app",
        names.join(", "),
        Vec::from_iter(apps).join(", ")
    )));
    if asks && !support::agreed("continue?")? {
        return Err(Failure::failed("nothing was changed"));
    }
    Ok(())
}

/// Refuses a change that only other apps than this folder's would get: on other platforms, the same command sets a
/// secret of the folder's app.
fn check_is_user(secret: &SecretView, here: &str) -> Outcome {
    let users: BTreeSet<&str> = secret.used_by.iter().filter_map(|user| user.split('/').next()).collect();
    if users.is_empty() || users.contains(here) {
        return Ok(());
    }
    let what = format!(
        "the organization's secret {} is used by {}, and not by {here}, the app of this folder; nothing was changed",
        secret.name,
        Vec::from_iter(users).join(", ")
    );
    Err(Failure::usage(out::harmless(&what)).fix(format!(
        "add `--app {here}` to set it for {here} alone, or `--yes` to change it for the others"
    )))
}

/// Follows the deploys that give apps new instances. `restarts` has their ids by app.
pub(super) async fn follow(api: &Api, restarts: &BTreeMap<String, String>, wait: bool) -> Outcome {
    let mut failures = Vec::new();
    for (app, id) in restarts {
        let shown = out::harmless(app);
        crate::commands::warnings::note_quorum(api, app, None).await;
        if !wait {
            out::note(&format!("{shown} gets new instances; `atoll status {shown}` shows its progress"));
            continue;
        }
        let last: DeployStatus = decode(&rollout::wait(api, id, app).await?)?;
        let result = watch::conclude(api, &last, app).await.map_err(|failure| {
            if failure.exit != Exit::RolledBack {
                return failure;
            }
            failure.fix(format!(
                "{shown} returns to the previous value; fix the cause, and set it again or run `atoll restart {shown}`"
            ))
        });
        match result {
            Ok(_) => out::note(&format!("{shown} runs with the new value")),
            Err(failure) => failures.push(failure),
        }
    }
    // The exit code must not say that everything still runs if one app does not.
    failures.sort_by_key(|failure| failure.exit != Exit::RolledBack);
    let gravest = failures.pop();
    failures.iter().for_each(Failure::print);
    gravest.map_or(Ok(()), Err)
}
