//! Helpers that several commands share: which app or service is meant, confirmations, and advice.

use crate::api::encode;
use crate::failure::{Failure, Outcome};
use crate::out;
use atoll_manifest::{MANIFEST_BYTES_MAX, Manifest};
use atoll_model::AppName;
use atoll_os::text;
use std::io::{BufRead, Write};
use std::path::Path;

/// Returns the app in `./atoll.toml`, if the file can be read.
pub(super) fn app_of_this_folder() -> Option<String> {
    manifest_of_this_folder().map(|manifest| manifest.app.to_string())
}

/// Returns the manifest `./atoll.toml`, if it can be read.
pub(super) fn manifest_of_this_folder() -> Option<Manifest> {
    let text = text::read_file(Path::new("atoll.toml"), MANIFEST_BYTES_MAX as u64).ok()?;
    let folder = std::env::current_dir().ok()?;
    atoll_manifest::parse(&text, "atoll.toml", &folder).ok()
}

/// Returns the given app, or the app of this folder.
pub(super) fn named_or_here(of: Option<String>) -> Outcome<String> {
    of.or_else(app_of_this_folder).ok_or_else(|| {
        Failure::usage("which app?")
            .fix("name the app with -a APP, or run this in the folder of its atoll.toml")
    })
}

pub(super) const FIX: &str = "write APP/SERVICE, such as shop/web; `atoll services` lists services";

pub(super) fn unclear(text: &str) -> String {
    format!("`{}` is not a service", out::harmless(text))
}

/// Splits `APP/SERVICE`.
pub(super) fn app_and_service(text: &str) -> Outcome<(&str, &str)> {
    text.split_once('/')
        .filter(|(app, service)| !app.is_empty() && !service.is_empty())
        .ok_or_else(|| Failure::usage(unclear(text)).fix(FIX))
}

/// Returns `APP/SERVICE` for a `[APP/]SERVICE` of this app.
pub(super) fn qualified(app: &str, service: &str) -> Outcome<String> {
    match service.split_once('/') {
        Some((named, _)) => same_app(named, app).map(|()| service.to_owned()),
        None => Ok(format!("{}/{service}", checked_app(app)?)),
    }
}

/// An empty name, as from an unset variable, must not come to mean all apps.
pub(super) fn checked_app(app: &str) -> Outcome<String> {
    app.parse::<AppName>().map(|app| app.to_string()).map_err(|error| {
        Failure::usage(out::harmless(&error.to_string())).place("--app").fix("`atoll apps` lists the names")
    })
}

pub(super) fn same_app(one: &str, other: &str) -> Outcome {
    if one == other {
        return Ok(());
    }
    let what = out::harmless(&format!("two apps are named: `{one}` and `{other}`"));
    Err(Failure::usage(what).fix("name the app once, or leave out --app"))
}

/// Adds what to do if another deploy of the app is running.
pub(super) fn busy_fix(failure: Failure, app: &str) -> Failure {
    match failure.busy {
        true => {
            failure.fix(format!("try again when it has finished; `atoll status {app}` shows its progress"))
        }
        false => failure,
    }
}

pub(super) fn with_org(path: &str, org: Option<&str>) -> String {
    org.map_or_else(|| path.to_owned(), |org| format!("{path}?org={}", encode(org)))
}

/// Asks a yes-or-no question on the terminal. Anything but yes means no.
pub(crate) fn agreed(question: &str) -> Outcome<bool> {
    let _shown_or_not = write!(std::io::stderr().lock(), "{question} [y/N] ");
    let mut typed = String::new();
    std::io::stdin()
        .lock()
        .read_line(&mut typed)
        .map_err(|error| crate::failure::io("cannot read", &error))?;
    Ok(matches!(typed.trim().to_lowercase().as_str(), "y" | "yes"))
}
