//! `atoll platform …`

pub(super) mod recovery;

use super::{api, api_to_change};
use crate::api::Api;
use crate::args::{Global, PlatformArgs, PlatformCommand};
use crate::failure::{self, Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::decode;
use atoll_api_types::settings::{
    FILE_BYTES_MAX, SettingView, SettingsChange, SettingsPatch, SettingsView, for_each_path,
};
use http::Method;
use serde_json::{Map, Value, json};
use std::path::Path;
use std::time::Duration;

const PATH: &str = "/v1/platform/settings";
const APPLIED_WITHIN: Duration = Duration::from_secs(120);
const LOOK_EVERY: Duration = Duration::from_millis(300);
const KEY_PARTS_MAX: usize = 8;
/// The endings of keys whose values are text even if they look like numbers.
const TEXT_KEYS: [&str; 4] = ["_id", "_file", "bucket", "prefix"];

pub(super) async fn run(args: PlatformArgs, global: &Global) -> Outcome {
    let api = if matches!(args.command, PlatformCommand::Get { .. }) {
        api(global)?
    } else {
        api_to_change(global)?
    };
    let (view, mut patch) =
        (read(&api).await?, SettingsPatch { confirm: args.yes, ..SettingsPatch::default() });
    match args.command {
        PlatformCommand::Get { key } => {
            show(view, key.as_deref(), global.output);
            return Ok(());
        }
        PlatformCommand::Backup => return recovery::back_up(&api, global.output).await,
        PlatformCommand::Recover { map_region } => {
            return recovery::run(&api, &map_region, global.output).await;
        }
        PlatformCommand::Set { settings, file } => patch.set = changes(&settings, file.as_deref())?,
        PlatformCommand::Unset { keys } => {
            for key in &keys {
                if !view.settings.iter().any(|setting| is_below(setting, key)) {
                    return Err(Failure::usage(format!("`{}` is not set", out::harmless(key)))
                        .fix("`atoll platform get` lists the keys"));
                }
                insert(&mut patch.set, key, Value::Null);
            }
        }
        PlatformCommand::Reset { sections } => {
            patch.reset = sections.iter().map(|name| relative(name).to_owned()).collect()
        }
    }
    let (change, view) = apply(&api, &patch).await?;
    show(view, None, global.output);
    if let Some(name) = patch.set.get("public_name").and_then(Value::as_str).filter(|_| change.changed) {
        out::note(&format!(
            "note: {name} needs DNS records that lead to the edges; `atoll doctor` says if it gets no certificate"
        ));
    }
    if change.changed && patch.set.get("backups").is_some_and(Value::is_object) {
        out::note(
            "note: a new storage now gets a backup of each volume that had one, unless it is `replaced`; `atoll backups` shows them",
        );
        if patch.set["backups"]["s3"]["bucket"].is_string() {
            out::note(
                "note: keep a copy of `backups.key` from a control node's data folder: it is the recovery key",
            );
        }
        if patch.set["backups"]["folder"].is_string() {
            out::note(
                "note: only the leader has checked the folder; other control nodes need the same share there, and `ReadWritePaths=` for it",
            );
        }
    }
    Ok(())
}

/// Stores a change, and waits until it is in effect.
pub(super) async fn apply(api: &Api, patch: &SettingsPatch) -> Outcome<(SettingsChange, SettingsView)> {
    let change: SettingsChange = decode(&api.change(Method::POST, PATH, Some(&json!(patch))).await?)?;
    super::warnings::note_warnings(&change.warnings);
    out::note(if change.changed {
        "stored; waiting for control to apply it…"
    } else {
        "nothing has changed"
    });
    let view = wait_until_applied(api, change.version).await?;
    Ok((change, view))
}

async fn read(api: &Api) -> Outcome<SettingsView> {
    let too_old = || {
        Failure::failed("control runs an earlier version, which has its settings in files")
            .fix("upgrade it with `atoll upgrade FILE`")
    };
    Ok(decode(&api.get_if_known(PATH).await?.ok_or_else(too_old)?)?)
}

async fn wait_until_applied(api: &Api, version: u64) -> Outcome<SettingsView> {
    let not_applied = || Failure::failed("the settings are stored, but not in effect yet");
    let wait = async {
        loop {
            match read(api).await {
                Ok(view) if view.applied_version >= version && view.errors.is_empty() => return Ok(view),
                Ok(view) if view.applied_version >= version => return Err(not_applied().details(view.errors)),
                Ok(view) if !view.restarts => {
                    return Err(
                        not_applied().fix("restart the leading control node: it runs without --hot-restart")
                    );
                }
                _ => tokio::time::sleep(LOOK_EVERY).await,
            }
        }
    };
    tokio::time::timeout(APPLIED_WITHIN, wait)
        .await
        .map_err(|_| not_applied().fix("check control with `atoll doctor`, and read its log"))?
}

fn show(mut view: SettingsView, key: Option<&str>, format: Format) {
    view.settings.retain(|setting| key.is_none_or(|key| is_below(setting, key)));
    if format == Format::Json {
        return out::json(&json!(view));
    }
    let row = |SettingView { key, value, source }: &SettingView| {
        let text = if value.is_null() { Some("(not set)") } else { value.as_str() };
        json!({ "key": key, "source": source, "value": text.map_or_else(|| value.to_string(), str::to_owned) })
    };
    let columns = [Column("KEY", "key"), Column("SOURCE", "source"), Column("VALUE", "value")];
    out::table(
        &columns,
        &Vec::from_iter(view.settings.iter().map(row)),
        "no such setting differs from its default",
    );
    view.errors
        .iter()
        .for_each(|error| out::note(&format!("warning: not in effect: {}", out::harmless(error))));
    if view.applied_version != view.version {
        out::note("warning: the latest change takes effect when the leading control node has restarted");
    }
}

/// The key below `[control]`, which people copy from a node's file with or without that prefix.
fn relative(key: &str) -> &str {
    key.strip_prefix("control.").unwrap_or(key)
}

fn is_below(setting: &SettingView, key: &str) -> bool {
    setting.key.strip_prefix(relative(key)).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// The settings of the file and then those of the command line, with the contents of the files that they name.
fn changes(assignments: &[String], file: Option<&Path>) -> Outcome<Map<String, Value>> {
    let mut keys = file.map(read_settings).transpose()?.unwrap_or_default();
    for assignment in assignments {
        let (key, text) =
            assignment.split_once('=').ok_or_else(|| Failure::usage("write each setting as KEY=VALUE"))?;
        let value = match text.parse::<toml::Value>() {
            Ok(value) if value.is_str() || !TEXT_KEYS.iter().any(|ending| key.ends_with(ending)) => {
                json!(value)
            }
            _ => json!(text),
        };
        insert(&mut keys, key.trim(), value);
    }
    with_contents(keys)
}

/// Puts the contents of files in place of their paths.
pub(super) fn with_contents(mut keys: Map<String, Value>) -> Outcome<Map<String, Value>> {
    let mut results = Vec::new();
    for_each_path(&mut keys, &mut |path| {
        results.push(read_file(Path::new(path)).map(|contents| *path = contents))
    });
    results.into_iter().collect::<Outcome>().map(|()| keys)
}

fn read_settings(file: &Path) -> Outcome<Map<String, Value>> {
    let invalid = |error: toml::de::Error| {
        Failure::usage(format!("{} is not valid TOML", file.display()))
            .details(error.to_string().lines().map(out::harmless))
    };
    let mut keys: Map<String, Value> = toml::from_str(&read_file(file)?).map_err(invalid)?;
    if let Some(Value::Object(below)) = keys.remove("control") {
        keys.extend(below);
    }
    if keys.is_empty() {
        return Err(Failure::usage(format!("{} has no settings", file.display())));
    }
    for_each_path(&mut keys, &mut |path| *path = file.with_file_name(&*path).display().to_string());
    Ok(keys)
}

fn read_file(path: &Path) -> Outcome<String> {
    atoll_os::text::read_file(path, FILE_BYTES_MAX)
        .map_err(|error| failure::io(format!("cannot read {} on this machine", path.display()), &error))
}

fn insert(keys: &mut Map<String, Value>, key: &str, value: Value) {
    let mut parts = relative(key).splitn(KEY_PARTS_MAX, '.');
    let mut place = keys.entry(parts.next().unwrap_or_default()).or_insert(Value::Null);
    for part in parts {
        if !place.is_object() {
            *place = json!({});
        }
        place = &mut place[part];
    }
    *place = value;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_their_types_and_files_their_contents() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("oidc.toml");
        std::fs::write(&file, "\u{feff}[control.oidc]\r\nclient_secret_file = 'secret'\r\n").unwrap();
        std::fs::write(folder.path().join("secret"), "hush").unwrap();
        let assignments =
            ["control.oidc.client_id=123", "usage.days=9", "registries=['a:1']", "public_name=a.b"]
                .map(String::from);
        assert_eq!(
            json!(changes(&assignments, Some(&file)).unwrap()),
            json!({ "oidc": { "client_secret_file": "hush", "client_id": "123" }, "usage": { "days": 9 }, "registries": ["a:1"], "public_name": "a.b" })
        );
    }
}
