//! What `atoll init` and `atoll import` need to write a first manifest.

mod repository;

pub(super) use repository::{LocalRepository, confine_to, is_confined, is_readable};

use crate::args::Global;
use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_model::{AppName, RegionName};
use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::time::Duration;

/// How long to wait for the platform's regions.
const REGIONS_WAIT: Duration = Duration::from_secs(5);

/// Writes a manifest. Overwrites one only with `force`; otherwise, `fix` says what to do.
pub(super) fn write(path: &Path, text: &str, force: bool, fix: &str) -> Outcome {
    let mut options = OpenOptions::new();
    let options = match force {
        true => options.write(true).create(true).truncate(true),
        false => options.write(true).create_new(true),
    };
    let mut file = options.open(path).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => exists(path, fix),
        _ => failure::io(format!("cannot write {}", path.display()), &error),
    })?;
    file.write_all(text.as_bytes())
        .map_err(|error| failure::io(format!("cannot write {}", path.display()), &error))
}

pub(super) fn exists(path: &Path, fix: &str) -> Failure {
    Failure::failed(format!("{} already exists; it was not changed", path.display())).fix(fix)
}

/// Makes an app name from the folder's name.
pub(super) fn app_of(folder: &Path) -> AppName {
    let name = folder.file_name().map(|name| name.to_string_lossy()).unwrap_or_default();
    atoll_import::app_name(&name)
        .or_else(|| "app".parse().ok())
        .unwrap_or_else(|| unreachable!("`app` is a name"))
}

/// Returns the platform's regions. Without them it returns `fra`, the first region of `atoll dev`, and says so if a
/// platform is selected.
pub(super) async fn regions(global: &Global) -> Vec<RegionName> {
    if let Ok(api) = super::api(global) {
        let cause = match tokio::time::timeout(REGIONS_WAIT, api.readiness()).await {
            Ok(Ok(readiness)) if readiness.regions.is_empty() => "it has none yet".to_owned(),
            Ok(Ok(readiness)) => return super::regions::for_new_app(&readiness),
            Ok(Err(failure)) => out::harmless(&failure.what),
            Err(_elapsed) => format!("no answer within {} s", REGIONS_WAIT.as_secs()),
        };
        out::note(&format!(
            "warning: cannot list the platform's regions ({cause}); compare the manifest's [regions] with `atoll regions`"
        ));
    }
    "fra".parse().into_iter().collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_folder_s_name_becomes_an_app_s() {
        for (folder, app) in [
            ("/home/me/My Shop_2", "my-shop-2"),
            ("/home/me/2024-site", "site"),
            ("/", "app"),
            ("/x/größe", "gr-e"),
            ("/x/a-very-long-name-that-goes-on-and-on-and-on", "a-very-long-name-that-goes-on-an"),
        ] {
            assert_eq!(app_of(Path::new(folder)).as_str(), app);
        }
    }

    #[test]
    fn a_manifest_that_is_there_stays() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("atoll.toml");
        write(&path, "mine", false, "").unwrap();
        assert!(write(&path, "other", false, "").unwrap_err().what.contains("already"));
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "mine");
        write(&path, "new", true, "").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "new");
    }
}
