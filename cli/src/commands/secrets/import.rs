//! `atoll secrets import`: sets all secrets of a dotenv file in one change.

use super::change::{announce, collection, follow};
use crate::api::Api;
use crate::args::{Global, SecretChangeArgs};
use crate::failure::{Exit, Failure, Outcome, io};
use crate::out::{self, Format};
use atoll_api_types::secrets::SecretsResponse;
use atoll_api_types::{decode, dotenv};
use atoll_model::secret::SECRET_BYTES_MAX;
use atoll_model::{AppName, SecretName};
use atoll_os::text;
use http::Method;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;

const FILE_BYTES_MAX: u64 = 1024 * 1024;

pub(super) async fn run(
    api: &Api,
    file: &Path,
    app: Option<&AppName>,
    options: SecretChangeArgs,
    global: &Global,
) -> Outcome {
    let values = read(file)?;
    announce(api, app, &values.keys().collect::<Vec<_>>(), options).await?;
    let body = json!({ "values": values, "restart": !options.no_restart });
    let answer = api.change(Method::PATCH, &collection(app), Some(&body)).await?;
    let SecretsResponse { secrets, restarts } = decode(&answer)?;
    for secret in &secrets {
        out::note(&format!("set {}, version {}", out::harmless(&secret.name), secret.version));
    }
    let mut unused = secrets.iter().filter(|secret| secret.used_by.is_empty()).peekable();
    if unused.peek().is_some() {
        out::note(
            "no service uses these yet: import them with `atoll env import`, or write under `[env]` in atoll.toml",
        );
    }
    for name in unused.map(|secret| out::harmless(&secret.name)) {
        out::note(&format!("  {} = {{ secret = \"{name}\" }}", name.replace('.', "_")));
    }
    follow(api, &restarts, !options.no_wait).await?;
    if global.output == Format::Json {
        out::json(&answer);
    }
    Ok(())
}

pub(in crate::commands) fn read(file: &Path) -> Outcome<BTreeMap<SecretName, String>> {
    let (shown, content) = match file == Path::new("-") {
        true => ("stdin".to_owned(), text::read(std::io::stdin().lock(), FILE_BYTES_MAX)),
        false => (out::harmless(&file.display().to_string()), text::read_file(file, FILE_BYTES_MAX)),
    };
    let content = content
        .map_err(|error| Failure { exit: Exit::Usage, ..io(format!("cannot read {shown}"), &error) })?;
    let refused = |line: usize, what: String| Failure::usage(what).place(format!("{shown}:{line}"));
    let entries = dotenv::parse(&content).map_err(|(line, error)| refused(line, error.to_string()))?;
    let mut values = BTreeMap::new();
    for dotenv::Entry { line, name, value, looks_like_variable } in entries {
        let note = |what: &str| out::note(&format!("{shown}:{line}: {name} {what}"));
        if value.len() > SECRET_BYTES_MAX {
            return Err(refused(line, format!("a secret has at most {} KiB", SECRET_BYTES_MAX / 1024)));
        }
        if values.remove(&name).is_some() {
            note("is set again, and the later line counts");
        }
        if looks_like_variable {
            note("has a `$`, which is stored as it is and not expanded");
        }
        if value.is_empty() {
            note("is empty, and is skipped");
        } else {
            values.insert(name, value);
        }
    }
    if values.is_empty() {
        return Err(Failure::usage(format!("{shown} has no values")).fix("write one NAME=value in each line"));
    }
    Ok(values)
}
