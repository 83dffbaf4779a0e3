//! Gives a volume to the SQLite database that a launched app has written among its files, before it has users.

use crate::api::{Api, encode};
use crate::args::{DeployArgs, Global, VolumeAddArgs};
use crate::commands::init::FILE;
use crate::commands::volumes::add::write_volume;
use crate::commands::{api, deploy};
use crate::failure::Outcome;
use crate::out;
use atoll_api_types::apps::AppStatus;
use atoll_bundle::is_database_file;
use atoll_detect::Service;
use std::path::Path;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A host looks at an instance's files at least twice a minute.
const POLLS_MAX: usize = 70;

/// Deploys again with the new volumes. Returns whether it has.
pub(super) async fn keep(services: &[Service], args: &DeployArgs, global: &Global) -> Outcome<bool> {
    let (api, app) = (api(global)?, deploy::parse_manifest(Path::new(FILE))?.app);
    let mut has_volumes = false;
    for service in services {
        out::note(&format!("looking for the SQLite database of `{}`", service.name));
        let findings = findings(&api, app.as_str(), &service.name).await?;
        let mut is_kept = has_database(&findings);
        let mut paths = Vec::from_iter(findings.iter().map(|path| volume_path(path)));
        paths.dedup();
        for path in paths {
            let service = service.name.parse().ok();
            let volume = VolumeAddArgs { path, service, name: None, size: None, file: FILE.into() };
            match write_volume(&volume) {
                Ok(()) => has_volumes = true,
                Err(failure) => {
                    out::note(&format!(
                        "warning: {} gets no volume: {}",
                        out::harmless(&volume.path),
                        failure.what
                    ));
                    is_kept = false;
                }
            }
        }
        if !is_kept {
            out::note(&service.sqlite_warning());
        }
    }
    if has_volumes {
        deploy::run(args.clone(), global).await?;
    }
    Ok(has_volumes)
}

/// Waits until a service has written a database outside its volumes, and returns the paths of all its data there.
async fn findings(api: &Api, app: &str, service: &str) -> Outcome<Vec<String>> {
    let mut findings = Vec::new();
    for _ in 0..POLLS_MAX {
        let status: AppStatus = api.get_as(&format!("/v1/status/{}", encode(app))).await?;
        let instances = status.instances.into_iter().filter(|one| one.service == service && !one.draining);
        findings = instances.flat_map(|one| one.ephemeral_data).collect();
        if has_database(&findings) {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(findings)
}

/// Hosts name a SQLite database by its file, and other data by its folder.
fn has_database(findings: &[String]) -> bool {
    findings.iter().any(|path| !path.ends_with('/'))
}

/// The path of a volume for a finding. Only a file with the ending of a database can be one by itself.
fn volume_path(found: &str) -> String {
    match found.rsplit_once('/') {
        Some((folder, _)) if !is_database_file(found) => folder,
        _ => found,
    }
    .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_are_no_sign_that_the_database_was_found() {
        assert!(!has_database(&["uploads/".to_owned()]));
        assert!(has_database(&["uploads/".to_owned(), "data/store".to_owned()]));
    }

    #[test]
    fn other_data_than_a_database_file_is_kept_with_its_folder() {
        for (found, expected) in [
            ("instance/a.db", "instance/a.db"),
            ("data/store", "data"),
            ("a/uploads/", "a/uploads"),
            ("/app/db/a.db", "/app/db"),
        ] {
            assert_eq!(volume_path(found), expected);
        }
    }
}
