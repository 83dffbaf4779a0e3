//! `atoll launch`

mod first_request;
mod open_port;
mod schema;
mod setup_script;
mod sqlite;
mod unused_databases;
mod variables;

use super::init::{Draft, FILE, FirstDeploy};
use super::support::agreed;
use super::{api, api_to_change, deploy, env};
use crate::api::Api;
use crate::args::{Database, DeployArgs, Global, LaunchArgs};
use crate::failure::{Failure, Outcome};
use crate::out;
use atoll_api_types::nodes::Ready;
use atoll_detect::RequiredVariable;
use atoll_model::AppName;
use setup_script::PendingScript;
use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::path::Path;

pub(super) async fn run(args: LaunchArgs, global: &Global) -> Outcome {
    let asks = !args.yes;
    if asks && !std::io::stdin().is_terminal() {
        return Err(Failure::usage("`atoll launch` asks questions, and this is no terminal")
            .fix("add --yes to accept what it detects"));
    }
    // What is written depends on the platform's hosts, so nothing is written without one.
    let _reachable: Ready = api(global)?.readiness().await?;
    let (mut values, mut required, mut first) =
        (variables::given(&args).await?, Vec::new(), FirstDeploy::default());
    let is_detected = !Path::new(FILE).exists();
    if is_detected {
        (required, first) = write_manifest(&args, global).await?;
    } else if args.init.dockerfile || args.init.no_databases {
        return Err(Failure::usage(format!("{FILE} already exists, and these options are for a new one"))
            .fix("remove the file, or run `atoll deploy`"));
    } else {
        out::note(&format!("{FILE} already exists; it is deployed as it is"));
    }
    if is_detected {
        variables::skip_development_databases(&mut values, &deploy::parse_manifest(Path::new(FILE))?);
    }
    args.env_file.as_deref().map(variables::keep_private).transpose()?;
    if !values.is_empty() || !required.is_empty() {
        let (api, app) = (api_to_change(global)?, deploy::parse_manifest(Path::new(FILE))?.app);
        variables::complete(&mut values, &env::names(&api, app.as_str()).await?, &required, asks).await?;
        if !values.is_empty() {
            env::store(&api, app.as_str(), &values).await?;
        }
    }
    if asks && !agreed("deploy now?")? {
        first.warnings().for_each(|text| out::note(&text));
        out::note("nothing was deployed; run `atoll deploy` when you are ready");
        return Ok(());
    }
    let args = DeployArgs { of: args.init.app, file: FILE.into(), ..DeployArgs::default() };
    Box::pin(deploy_new_app(first, &args, is_detected, global)).await?;
    note_unused_databases(global).await
}

async fn deploy_new_app(
    mut first: FirstDeploy,
    args: &DeployArgs,
    is_detected: bool,
    global: &Global,
) -> Outcome {
    let result = async {
        if let Some(schema) = first.schema.take() {
            schema::load(schema, args, global).await?;
        }
        let script = match &first.with_script {
            Some(service) => PendingScript::prepare(service, args, global).await?,
            None => None,
        };
        first.with_script.take_if(|_| script.is_none());
        deploy_until_port_fits(args, is_detected, global).await?;
        if let Some(script) = script {
            first.with_script = None;
            script.run(global).await?;
        }
        // Some apps create their database at the first request.
        check(None, global).await?;
        if sqlite::keep(&std::mem::take(&mut first.with_sqlite), args, global).await? {
            check(None, global).await?;
        }
        Ok(())
    };
    // A repeated launch deploys the manifest as it is.
    result.await.inspect_err(|_| first.warnings().for_each(|text| out::note(&text)))
}

/// Deploys, and checks that the app answers. With `zone`, only a URL in it is requested.
pub(super) async fn deploy_and_check(
    args: &DeployArgs,
    is_detected: bool,
    zone: Option<&str>,
    global: &Global,
) -> Outcome {
    deploy_until_port_fits(args, is_detected, global).await?;
    check(zone, global).await
}

async fn deploy_until_port_fits(args: &DeployArgs, is_detected: bool, global: &Global) -> Outcome {
    // Each round gives one more service a `port`.
    while let Err(failure) = deploy::run(args.clone(), global).await {
        if !(is_detected && open_port::adopt(Path::new(FILE), &failure)?) {
            return Err(failure);
        }
    }
    Ok(())
}

async fn check(zone: Option<&str>, global: &Global) -> Outcome {
    first_request::check(&api(global)?, deploy::parse_manifest(Path::new(FILE))?.app.as_str(), zone).await
}

pub(super) async fn note_unused_databases(global: &Global) -> Outcome {
    unused_databases::note(&api(global)?, &deploy::parse_manifest(Path::new(FILE))?).await;
    Ok(())
}

/// Names the required variables that an app lacks.
pub(super) async fn note_missing_variables(
    api: &Api,
    app: &AppName,
    required: &[RequiredVariable],
) -> Outcome {
    let stored = env::names(api, app.as_str()).await?;
    variables::complete(&mut env::Variables::new(), &stored, required, false).await
}

/// Returns the variables that the app needs besides, and the further steps for a new app.
async fn write_manifest(args: &LaunchArgs, global: &Global) -> Outcome<(Vec<RequiredVariable>, FirstDeploy)> {
    let mut draft = Draft::detect(&args.init, global).await?;
    draft.require_detected()?;
    let taken = draft.taken_name(&api(global)?).await?;
    match &taken {
        Some(app) if args.init.app.is_none() => {
            return Err(Failure::failed(format!(
                "the app `{app}` exists already, and this project would replace it"
            ))
            .fix(format!(
                "choose another name with `atoll launch NAME`, or replace it with `atoll launch {app}`"
            )));
        }
        Some(app) => out::note(&format!("warning: this project replaces the existing app `{app}`")),
        None => {}
    }
    draft.show();
    let mut chosen = BTreeSet::new();
    for database in draft.databases() {
        let title = Database::from(database).title();
        if args.yes || agreed(&format!("the app has a driver for {title}; add {title} to it?"))? {
            chosen.insert(database);
        }
    }
    let required = draft.required_variables();
    draft.is_launched = taken.is_none();
    draft.save(&chosen, global).await.map(|(_, first)| (required, first))
}
