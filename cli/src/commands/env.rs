//! `atoll env`

use super::rollout::wait_to_the_end;
use super::secrets::{read_dotenv, read_text};
use super::support::{app_of_this_folder, busy_fix, named_or_here};
use super::{api, api_to_change, lists, warnings};
use crate::api::{Api, encode};
use crate::args::{EnvArgs, EnvCommand, EnvRolloutArgs, EnvScopeArgs, Global};
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::secrets::SecretView;
use atoll_model::variable::secret_of_variable;
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::Path;

const COLUMNS: [Column; 4] = [
    Column("NAME", "variable"),
    Column("USED BY", "used_by"),
    Column("AGE", "set_ms"),
    Column("SET BY", "by"),
];

pub(super) type Variables = BTreeMap<String, String>;

pub(super) async fn run(args: EnvArgs, global: &Global) -> Outcome {
    let app = named_or_here(global.app.clone())?;
    let to_set = |values: Variables, EnvScopeArgs { services }: EnvScopeArgs| {
        let services = (!services.is_empty()).then_some(services);
        json!({ "set": values, "services": services })
    };
    let (edit, rollout) = match args.command {
        None | Some(EnvCommand::List) => return list(&app, global).await,
        Some(EnvCommand::Set { variables, scope, rollout }) => {
            (to_set(from_arguments(&variables).await?, scope), rollout)
        }
        Some(EnvCommand::Import { file, scope, rollout }) => {
            if let Some(path) = path_in_project(&file).filter(|_| app_of_this_folder().is_some()) {
                out::note(&out::harmless(&format!(
                    "warning: a deploy may upload {path} with the app's files: move it away, or list it in .atollignore"
                )));
            }
            (to_set(from_file(&file)?, scope), rollout)
        }
        Some(EnvCommand::Unset { names, rollout }) => {
            let names = names.iter().map(|name| checked(name)).collect::<Outcome<Vec<_>>>()?;
            (json!({ "unset": names }), rollout)
        }
    };
    apply(&app, edit, rollout, global).await
}

fn checked(name: &str) -> Outcome<String> {
    secret_of_variable(name).map(|_| name.to_owned()).map_err(Failure::usage)
}

/// Reads `NAME=VALUE`. The value of a bare `NAME` comes from the terminal or from stdin.
pub(super) async fn from_arguments(arguments: &[String]) -> Outcome<Variables> {
    let split = arguments.iter().map(|argument| match argument.split_once('=') {
        Some((name, value)) => Ok((checked(name)?, Some(value.to_owned()))),
        None => Ok((checked(argument)?, None)),
    });
    let split = split.collect::<Outcome<Vec<_>>>()?;
    if split.iter().filter(|(_, value)| value.is_none()).count() > 1 && !std::io::stdin().is_terminal() {
        return Err(Failure::usage("stdin can hold only one value")
            .fix("write NAME=VALUE without spaces around `=`, or use `atoll env import -`"));
    }
    let mut values = Variables::new();
    for (name, given) in split {
        let value = match given {
            Some(value) => value,
            None => Some(read_text(&name).await?).filter(|value| !value.is_empty()).ok_or_else(|| {
                Failure::usage("a variable has no value")
                    .fix("write NAME=VALUE without spaces around `=`, or NAME= for an empty value")
            })?,
        };
        values.insert(name, value);
    }
    Ok(values)
}

/// Reads a dotenv file. One for development often has `PORT`, which is no reason to refuse it.
pub(super) fn from_file(file: &Path) -> Outcome<Variables> {
    let mut values =
        Variables::from_iter(read_dotenv(file)?.into_iter().map(|(name, value)| (name.to_string(), value)));
    values.retain(|name, _| {
        secret_of_variable(name).inspect_err(|why| out::note(&format!("{name} is skipped: {why}"))).is_ok()
    });
    Ok(values)
}

/// The path of a dotenv file in the current folder, if a deploy from there may upload it.
pub(super) fn path_in_project(file: &Path) -> Option<String> {
    let (file, folder) = (file.canonicalize().ok()?, Path::new(".").canonicalize().ok()?);
    let path = file.strip_prefix(folder).ok().filter(|path| *path != Path::new(".env"))?;
    Some(Vec::from_iter(path.iter().map(|part| part.to_string_lossy())).join("/"))
}

async fn list(app: &str, global: &Global) -> Outcome {
    let mut rows = api(global)?.list(&secrets_path(app)).await?;
    rows.retain(|row| row["variable"].is_string());
    if global.output == Format::Json {
        out::json(&Value::Array(rows));
        return Ok(());
    }
    lists::for_people(&mut rows);
    out::table(&COLUMNS, &rows, "no variables besides the manifest's; `atoll env set NAME=VALUE` sets one");
    Ok(())
}

fn secrets_path(app: &str) -> String {
    format!("/v1/apps/{}/secrets", encode(app))
}

/// The names of an app's variables.
pub(super) async fn names(api: &Api, app: &str) -> Outcome<Vec<String>> {
    let secrets = api.list_as::<SecretView>(&secrets_path(app)).await?;
    Ok(secrets.into_iter().filter_map(|secret| secret.variable).collect())
}

async fn send(api: &Api, app: &str, edit: &Value) -> Outcome<Value> {
    let answer =
        api.change(Method::PATCH, &format!("/v1/apps/{}/variables", encode(app)), Some(edit)).await?;
    let set = edit["set"].as_object().into_iter().flatten().map(|(name, _)| name.as_str());
    let unset = edit["unset"].as_array().into_iter().flatten().filter_map(Value::as_str);
    for (verb, names) in [("set", Vec::from_iter(set)), ("unset", Vec::from_iter(unset))] {
        if !names.is_empty() {
            out::note(&out::harmless(&format!("{app}  {verb} {}", names.join(", "))));
        }
    }
    Ok(answer)
}

/// Sets variables for a deploy that follows.
pub(super) async fn store(api: &Api, app: &str, values: &Variables) -> Outcome {
    send(api, app, &json!({ "set": values, "deploy": false })).await.map(drop)
}

async fn apply(app: &str, mut edit: Value, rollout: EnvRolloutArgs, global: &Global) -> Outcome {
    let (api, shown) = (api_to_change(global)?, out::harmless(app));
    edit["deploy"] = (!rollout.no_deploy).into();
    if !rollout.no_deploy {
        if !rollout.leave_data {
            warnings::refuse_data_loss(&api, app, &Default::default(), "--leave-data").await?;
        }
        warnings::note_before_change(&api, app, None).await;
    }
    let mut answer = send(&api, app, &edit).await.map_err(|failure| busy_fix(failure, app))?;
    let Some(deploy) = answer.get_mut("deploy").map(Value::take) else {
        out::note(&match rollout.no_deploy {
            true => format!("the next deploy of {shown} applies this"),
            false => format!("{shown} is not deployed yet; its first deploy applies this"),
        });
        if global.output == Format::Json {
            out::json(&answer);
        }
        return Ok(());
    };
    let outcome =
        wait_to_the_end(&api, deploy, app, rollout.no_wait, "running with its variables", global).await;
    outcome.map_err(|failure| match failure.exit {
        Exit::RolledBack => failure.fix(format!(
            "{shown} runs as before, but its next deploy tries this change again: correct it with `atoll env set` or \
             `atoll env unset`"
        )),
        _ => failure,
    })?;
    note_kept_values(&api, app, &edit["unset"]).await;
    Ok(())
}

async fn note_kept_values(api: &Api, app: &str, unset: &Value) {
    let Some(unset) = unset.as_array() else { return };
    // The deploy has succeeded, so a failure here is none of the command.
    let secrets = api.list_as::<SecretView>(&secrets_path(app)).await.unwrap_or_default();
    let names = unset.iter().filter_map(|name| secret_of_variable(name.as_str()?).ok());
    for name in names.filter(|name| secrets.iter().any(|secret| secret.name == name.as_str())) {
        let note =
            format!("rollbacks still have its value; `atoll secrets remove {name} --app {app}` deletes that");
        out::note(&out::harmless(&note));
    }
}
