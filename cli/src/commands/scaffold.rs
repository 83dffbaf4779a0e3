//! What `atoll init` and `atoll import` need to write a first manifest.

mod repository;

pub(super) use repository::LocalRepository;

use crate::api::Api;
use crate::args::Global;
use crate::failure::{self, Failure, Outcome};
use atoll_api_types::nodes::SiteView;
use atoll_model::{AppName, RegionName};
use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::time::Duration;

/// How long to wait for the platform's regions.
const REGIONS_WAIT: Duration = Duration::from_millis(900);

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

/// Returns the platform's regions, or `fra`, the first region of `atoll dev`, if none are known.
pub(super) async fn regions(global: &Global) -> Vec<RegionName> {
    let api = super::api(global);
    let asked = async |api: Api| api.list_as::<SiteView>("/v1/sites").await;
    let sites = match api {
        Ok(api) => tokio::time::timeout(REGIONS_WAIT, asked(api)).await.ok().and_then(Result::ok),
        Err(_) => None,
    };
    let known: BTreeSet<RegionName> =
        sites.iter().flatten().filter_map(|site| site.region.parse().ok()).collect();
    if known.is_empty() { "fra".parse().into_iter().collect() } else { known.into_iter().collect() }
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
