//! Gets the values of the variables that a new app needs.

use crate::args::LaunchArgs;
use crate::commands::env::{self, Variables};
use crate::commands::remote_database::database_of;
use crate::commands::secrets::read_text;
use crate::failure::{self, Outcome};
use crate::out;
use atoll_api_types::dotenv::is_development_database;
use atoll_detect::{ConnectionPart, RequiredVariable};
use atoll_manifest::Manifest;
use atoll_os::text;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

const IGNORE_FILE: &str = ".atollignore";
const IGNORE_BYTES_MAX: u64 = 1 << 20;

/// The variables of the command line. `--env` overrides the file.
pub(super) async fn given(args: &LaunchArgs) -> Outcome<Variables> {
    let mut values = args.env_file.as_deref().map(env::from_file).transpose()?.unwrap_or_default();
    values.extend(env::from_arguments(&args.env).await?);
    Ok(values)
}

/// Drops the values for a developer's database, which would override those for a database that the launch has added.
pub(super) fn skip_development_databases(values: &mut Variables, manifest: &Manifest) {
    let clients = manifest.services.values().filter(|spec| !spec.is_database());
    let settings: BTreeSet<&String> = clients
        .flat_map(|spec| spec.env.keys().chain(spec.templates.keys()).chain(spec.secrets.keys()))
        .collect();
    for (_, spec) in manifest.services.iter().filter(|(_, spec)| spec.is_database()) {
        let Some(database) = database_of(&json!(spec)).map(atoll_detect::Database::from) else { continue };
        let is_its = |name: &String| settings.contains(name) && ConnectionPart::of(name, database).is_some();
        if values.iter().any(|(name, value)| is_its(name) && is_development_database(name, value)) {
            let names = Vec::from_iter(values.extract_if(.., |name, _| is_its(name)).map(|(name, _)| name));
            out::note(&format!("skipped {}: the app gets those of its own database", names.join(", ")));
        }
    }
}

/// Keeps a dotenv file out of the uploads, which a site would publish and a preview could read. Each folder above it may
/// be the context of a build, with an ignore file of its own.
pub(super) fn keep_private(file: &Path) -> Outcome {
    let Some(path) = env::path_in_project(file) else { return Ok(()) };
    for start in std::iter::once(0).chain(path.match_indices('/').map(|(at, _)| at + 1)) {
        let (folder, rest) = path.split_at(start);
        let list = format!("{folder}{IGNORE_FILE}");
        let unwritable = |error| failure::io(format!("cannot add {path} to {list}"), &error);
        let present = match text::read_file(Path::new(&list), IGNORE_BYTES_MAX) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            present => present.map_err(unwritable)?,
        };
        let pattern = ['\\', '*', '?', '[', ' ']
            .iter()
            .fold(format!("/{rest}"), |pattern, special| pattern.replace(*special, &format!("\\{special}")));
        if present.lines().all(|line| line != pattern) {
            let separator = if present.is_empty() || present.ends_with('\n') { "" } else { "\n" };
            std::fs::write(&list, format!("{present}{separator}{pattern}\n")).map_err(unwritable)?;
            out::note(&out::harmless(&format!("added {rest} to {list}, so that it is not uploaded")));
        }
    }
    Ok(())
}

/// Asks for the required variables that have no value yet, and names those that still lack one.
pub(super) async fn complete(
    values: &mut Variables,
    stored: &[String],
    required: &[RequiredVariable],
    asks: bool,
) -> Outcome {
    for variable @ RequiredVariable { name, .. } in required {
        if values.contains_key(name) || stored.contains(name) {
            continue;
        }
        let what = out::harmless(&variable.to_string());
        if asks {
            out::note(&what);
            values
                .extend(Some((name.clone(), read_text(name).await?)).filter(|(_, value)| !value.is_empty()));
        }
        if !values.contains_key(name) {
            let what = if asks { format!("{name} has no value") } else { what };
            out::note(&format!("warning: {what}; set it with `atoll env set {name}`"));
        }
    }
    Ok(())
}
