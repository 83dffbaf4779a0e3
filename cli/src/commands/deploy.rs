//! `atoll deploy`, `plan`.

mod compatibility;
mod compose;
pub(super) mod database_versions;
mod preview;
mod removals;
pub(super) mod source;
mod unsafe_settings;

use super::build::platform::BuildOptions;
use super::plan::print_plan;
use super::rollout::wait_to_the_end;
use super::support::{agreed, busy_fix};
use super::{api_to_change, chosen, host_files, restart, rollback, upload, warnings};
use crate::api::Api;
use crate::args::{DeployArgs, Global, PlanArgs, RollbackArgs};
use crate::failure::{self, Exit, Failure, Outcome};
use crate::out;
use crate::program::program_fault;
use crate::watch;
use atoll_api_types::decode;
use atoll_api_types::deploys::{AcceptedDeploy, Cause, FailureCode, Plan, PlannedChange};
use atoll_manifest::{Manifest, ManifestError};
use atoll_model::app::CompiledApp;
use atoll_model::{RegionName, ServiceName};
use atoll_os::text;
use std::io::{IsTerminal, Read};
use std::path::Path;

pub(super) async fn run(args: DeployArgs, global: &Global) -> Outcome {
    if args.cancel {
        return restart::cancel(args.of, global).await;
    }
    if args.revision.is_some() {
        let DeployArgs { of, revision, leave_data, no_wait, dry_run, .. } = args;
        return rollback::run(RollbackArgs { of, revision, leave_data, no_wait, dry_run }, global).await;
    }
    let (mut manifest, mut preparation) = compose::read(&args.file, global).await?;
    let service = one_service(&manifest, args.of.as_deref(), args.service.as_deref())?;
    preparation.check_service(service.as_ref())?;
    if args.build && manifest.builds.is_empty() {
        let what = format!("no service of {} has `build`", manifest.file);
        return Err(Failure::usage(what).fix("add it, or deploy without --build"));
    }
    narrow(&mut manifest, service.as_ref());
    if let Some(name) =
        manifest.builds.keys().find(|name| args.local_build && manifest.sites.contains_key(*name))
    {
        let what = format!("--local-build makes images, and {name} is a static site");
        return Err(Failure::usage(what)
            .fix("deploy without --local-build, or build it yourself and remove its `build`"));
    }
    if let Some(name) = manifest.builds.iter().find(|(_, build)| args.local_build && !build.makes_image()) {
        let what =
            format!("--local-build makes images, and the build of {} runs in a host's sandbox", name.0);
        return Err(Failure::usage(what).fix("add `image` to its `build`, or deploy without --local-build"));
    }
    let DeployArgs { local_build: is_local, rebuild, is_pushed, dry_run, no_local_build, .. } = args;
    let is_preview = args.preview.is_some();
    let options = BuildOptions { is_local, rebuild, is_pushed, dry_run, no_local_build, is_preview };
    let real_app = manifest.app.clone();
    let preview = preview::parameters(&mut manifest, &args)?;
    preparation.narrow(&manifest, service.as_ref(), is_preview);
    if args.dry_run {
        return show_plan(&manifest, &preparation, service.as_ref(), global, (options, false)).await;
    }
    let api = api_to_change(global)?;
    let confirm = args.confirm.map(|count| format!("confirm={count}"));
    let leave_data = args.leave_data.then(|| "leave_data=true".to_owned());
    let parameters =
        confirm.into_iter().chain(leave_data).chain(service.as_ref().map(of_service)).chain(preview);
    let check_query = query(parameters.clone().chain(["dry_run=true&strict=true".to_owned()]));
    compatibility::check(&api, &manifest).await?;
    if !args.is_upgrade {
        database_versions::check(&api, &manifest, service.as_ref()).await?;
    }
    if is_preview {
        preview::note_missing_variables(&api, real_app.as_str(), manifest.app.as_str()).await;
    }
    let discards_data = warnings::note_before_deploy(
        &api,
        manifest.app.as_str(),
        service.as_ref().map(ServiceName::as_str),
        &manifest.services,
    )
    .await;
    let asks = discards_data && manifest.version > 1 && !args.leave_data && std::io::stdin().is_terminal();
    if asks && !agreed("deploy, and lose that data?")? {
        return Err(Failure::failed("nothing was deployed").fix("`atoll volumes add FOLDER` keeps that data"));
    }
    let keeps_data = args.is_unattended && !args.leave_data;
    let check_data = || {
        warnings::refuse_data_loss(
            &api,
            manifest.app.as_str(),
            &manifest.services,
            "atoll source deploy --leave-data",
        )
    };
    if keeps_data {
        check_data().await?;
    }
    let source = if is_pushed { args.source } else { source::of_checkout(&args.file) };
    let app = upload::upload(&api, &manifest, options).await;
    let app = app.inspect_err(|failure| print_build_failure(&manifest, failure, global))?;
    // An instance may have begun to write during the build.
    if keeps_data {
        check_data().await?;
    }
    let deploy = async {
        preparation.run(&api, &manifest, &app, &check_query).await?;
        let query = query(parameters.chain(preparation.parameters()));
        removals::note(&api, &app, service.as_ref()).await;
        let answer = watch::send(&api.naming(source), &app, &query)
            .await
            .map_err(|failure| in_file(&manifest, failure))
            .map_err(|failure| busy_fix(failure, manifest.app.as_str()))?;
        note_unseen_files(&app, &decode(&answer)?);
        preview::note_data(&app, &decode(&answer)?, args.allow_egress);
        wait_to_the_end(&api, answer, manifest.app.as_str(), args.no_wait, "deployed", global).await
    };
    deploy.await.inspect_err(|failure| preparation.note_failure(failure))
}

/// Builds one service and has control check it, so that its deploy is quick and unlikely to be refused.
pub(super) async fn prepare(args: &DeployArgs, global: &Global) -> Outcome {
    let (mut manifest, api) = (read_manifest(&args.file)?, api_to_change(global)?);
    let service = one_service(&manifest, args.of.as_deref(), None)?;
    narrow(&mut manifest, service.as_ref());
    let app = upload::upload(&api, &manifest, BuildOptions::default()).await?;
    watch::send(&api, &app, &format!("{}&strict=true", plan_query(service.as_ref())))
        .await
        .map(drop)
        .map_err(|failure| in_file(&manifest, failure))
}

/// Gives programs the `cause` that any other failed deploy has. Before a deploy is sent, only builds have this status.
fn print_build_failure(manifest: &Manifest, failure: &Failure, global: &Global) {
    if global.output == out::Format::Json && failure.exit == Exit::RolledBack {
        let (message, output) = (failure.what.clone(), failure.details.clone());
        let cause = Cause { code: FailureCode::Build, message, output, ..Cause::default() };
        out::json(&serde_json::json!({ "app": manifest.app, "cause": cause }));
    }
}

/// Builds only this service, if one is named: the others stay as they are.
fn narrow(manifest: &mut Manifest, service: Option<&ServiceName>) {
    let is_deployed = |name: &ServiceName| service.is_none_or(|service| service == name);
    manifest.sites.retain(|name, _| is_deployed(name) || !manifest.builds.contains_key(name));
    manifest.builds.retain(|name, _| is_deployed(name));
}

/// Warns that a service counts as unchanged although most of its files were not looked at.
fn note_unseen_files(app: &CompiledApp, accepted: &AcceptedDeploy) {
    let is_unchanged = |name: &ServiceName| accepted.unchanged.iter().any(|service| service == name.as_str());
    let in_folder = app.services.iter().filter(|(_, spec)| {
        !matches!(&*spec.working_dir, "" | "/") && !spec.is_external() && spec.schedule.is_none()
    });
    for (name, _) in in_folder.filter(|(name, _)| is_unchanged(name)) {
        let name = format!("{}/{name}", app.app);
        out::note(&format!(
            "warning: {name} has no `files`, so a deploy sees only changes to what `run` names; after other edits, \
             add `files` or run `atoll restart {name}`"
        ));
    }
}

/// Returns the single service to deploy, if `--service` or `APP/SERVICE` names one.
fn one_service(manifest: &Manifest, of: Option<&str>, service: Option<&str>) -> Outcome<Option<ServiceName>> {
    let (app, named) = of.map_or((None, None), |of| match of.split_once('/') {
        Some((app, service)) => (Some(app), Some(service)),
        None => (Some(of), None),
    });
    if let Some(app) = app.filter(|app| *app != manifest.app.as_str()) {
        let what =
            format!("{} is the manifest of {}, not of {}", manifest.file, manifest.app, out::harmless(app));
        return Err(Failure::usage(what)
            .fix("choose the manifest with -f FILE, or change its `app` to deploy it as a new app"));
    }
    let Some(name) = service.or(named) else { return Ok(None) };
    let known = || manifest.services.keys().map(ServiceName::as_str).collect::<Vec<_>>().join(", ");
    match manifest.services.keys().find(|known| known.as_str() == name) {
        Some(found) => Ok(Some(found.clone())),
        None => Err(Failure::usage(format!(
            "{} has no service `{}`; its services are {}",
            manifest.file,
            out::harmless(name),
            known()
        ))),
    }
}

fn of_service(service: &ServiceName) -> String {
    format!("service={service}")
}

fn query(parts: impl Iterator<Item = String>) -> String {
    let parts: Vec<String> = parts.collect();
    if parts.is_empty() { String::new() } else { format!("?{}", parts.join("&")) }
}

fn plan_query(service: Option<&ServiceName>) -> String {
    query(std::iter::once("dry_run=true".to_owned()).chain(service.map(of_service)))
}

pub(super) async fn plan(args: PlanArgs, global: &Global) -> Outcome {
    let (mut manifest, mut preparation) = compose::read(&args.file, global).await?;
    let service = one_service(&manifest, global.app.as_deref(), args.service.as_deref())?;
    narrow(&mut manifest, service.as_ref());
    preparation.narrow(&manifest, service.as_ref(), false);
    let options =
        BuildOptions { dry_run: true, no_local_build: args.no_local_build, ..BuildOptions::default() };
    show_plan(&manifest, &preparation, service.as_ref(), global, (options, args.exit_code)).await
}

async fn show_plan(
    manifest: &Manifest,
    preparation: &compose::Preparation,
    service: Option<&ServiceName>,
    global: &Global,
    (options, exit_code): (BuildOptions, bool),
) -> Outcome {
    let api = Api::new(&chosen(global)?)?;
    compatibility::check(&api, manifest).await?;
    let app = preparation.for_plan(upload::upload(&api, manifest, options).await?);
    let mut answer =
        watch::send(&api, &app, &plan_query(service)).await.map_err(|failure| in_file(manifest, failure))?;
    preparation.correct(&mut answer);
    print_plan(&answer, global)?;
    database_versions::warn(&api, manifest, service).await?;
    if exit_code && decode::<Plan>(&answer)?.changes.iter().any(changes_desired_state) {
        Err(Failure::silent(Exit::Changes))
    } else {
        Ok(())
    }
}

/// Whether a change affects the desired state. Restarts of unchanged services don't: a script that
/// asks whether the manifest is deployed gets a yes.
fn changes_desired_state(change: &PlannedChange) -> bool {
    change.action != "restart" && change.action != "keep"
}

/// Reads a manifest, but none of the files that it names.
pub(super) fn parse_manifest(file: &Path) -> Outcome<Manifest> {
    let shown = file.display().to_string();
    let missing = |error: &std::io::Error| {
        let mut failure = failure::io(format!("cannot read {shown}"), error);
        failure.exit = Exit::Usage;
        failure.fix("choose the manifest with -f FILE, or create ./atoll.toml with `atoll init`")
    };
    let mut bytes = Vec::new();
    let opened = std::fs::File::open(file).map_err(|error| missing(&error))?;
    // Reads one byte more than allowed, so that a file that is too long is rejected and not cut.
    opened
        .take(atoll_manifest::MANIFEST_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| missing(&error))?;
    let text = text::decode(bytes).map_err(|error| {
        Failure::usage(format!("the manifest can't be read: {error}"))
            .place(format!("{shown}:{}", error.line()))
    })?;
    let folder =
        file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."));
    let folder = folder.canonicalize().map_err(|error| missing(&error))?;
    atoll_manifest::parse(&text, &shown, &folder).map_err(|errors| invalid(&errors))
}

/// Reads and checks a manifest, including the programs that it names.
pub(super) fn read_manifest(file: &Path) -> Outcome<Manifest> {
    let mut manifest = parse_manifest(file)?;
    let unread = host_files::read(&mut manifest);
    let faults: Vec<ManifestError> = manifest
        .services
        .iter()
        // Programs among a service's `files` are checked when the files are packed.
        .filter(|(name, _)| !manifest.files.contains_key(*name) && !manifest.builds.contains_key(*name))
        .filter_map(|(name, spec)| Some(manifest.run_error(name, program_fault(spec)?)))
        .chain(unread)
        .collect();
    if !faults.is_empty() {
        return Err(invalid(&faults));
    }
    unsafe_settings::note(&manifest);
    for warning in manifest.route_warnings() {
        out::note(&format!("warning: {}", out::harmless(&warning.to_string())));
    }
    Ok(manifest)
}

fn invalid(errors: &[ManifestError]) -> Failure {
    let what = match errors {
        [only] => only.to_string(),
        _ => format!("the manifest has {} errors", errors.len()),
    };
    let failure = Failure::usage(out::harmless(&what));
    if errors.len() < 2 { failure } else { failure.details(errors.iter().map(ToString::to_string)) }
}

/// Adds the place in the file to each fault that control found.
fn in_file(manifest: &Manifest, mut failure: Failure) -> Failure {
    let faults = std::mem::take(&mut failure.faults);
    let (placed, rest): (Vec<_>, Vec<_>) = faults
        .into_iter()
        .map(|(field, message)| (place_of(manifest, &field, &message), field, message))
        .partition(|fault| fault.0.is_some());
    failure.faults = rest.into_iter().map(|(_, field, message)| (field, message)).collect();
    if placed.is_empty() {
        return failure;
    }
    failure.exit = Exit::Usage;
    let mut lines: Vec<String> =
        placed.into_iter().filter_map(|(error, ..)| error.map(|error| error.to_string())).collect();
    // Several services in the same unknown region are one mistake in the file.
    lines.dedup();
    match lines.as_slice() {
        [only] if failure.faults.is_empty() => failure.what = out::harmless(only),
        _ => failure.details.extend(lines),
    }
    failure
}

fn place_of(manifest: &Manifest, field: &str, message: &str) -> Option<ManifestError> {
    if let Some((number, key)) = field.strip_prefix("hosts[").and_then(|rest| rest.split_once("].")) {
        let number = number.parse().ok()?;
        if let Some((route, _)) = key.strip_prefix("routes[").and_then(|rest| rest.split_once(']')) {
            return Some(manifest.route_error(number, route.parse().ok()?, message));
        }
        let error = manifest.host_error(number, message);
        return match key {
            "tls.client.ca" | "advertise" => Some(ManifestError { key: format!("host.{key}"), ..error }),
            _ if key.starts_with("protection") => {
                let rule = key
                    .split(['.', '['])
                    .nth(1)
                    .map(|kind| format!(".{}", kind.replace("limits", "limit").replace("filters", "filter")));
                Some(ManifestError { key: format!("host{}", rule.unwrap_or_default()), ..error })
            }
            _ => key.starts_with("domains").then_some(error),
        };
    }
    let mut parts = field.split('.');
    let (Some("services"), Some(service), Some(what)) = (parts.next(), parts.next(), parts.next()) else {
        return None;
    };
    match (what, parts.next()) {
        ("regions", Some(region)) => Some(manifest.region_error(&RegionName::new(region).ok()?, message)),
        ("secrets" | "templates", Some(variable)) => {
            manifest.variable_error(&ServiceName::new(service).ok()?, variable, message)
        }
        ("bundle", _) => Some(manifest.files_error(&ServiceName::new(service).ok()?, message)),
        ("run", _) => Some(manifest.run_error(&ServiceName::new(service).ok()?, message)),
        ("image" | "release_after" | "depends_on", _) => {
            let error = manifest.run_error(&ServiceName::new(service).ok()?, message);
            Some(ManifestError { key: format!("service.{service}.{what}"), ..error })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    const LEAST: &str =
        "manifest = 1\napp = \"shop\"\n[regions]\nxyz = { min = 1 }\n[service.web]\nrun = [\"/bin/sh\"]\n";

    fn write(text: &str) -> (tempfile::TempDir, std::path::PathBuf) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("atoll.toml");
        std::fs::write(&path, text).unwrap();
        (folder, path)
    }

    #[test]
    fn control_s_faults_get_their_line() {
        let (_folder, path) = write(&format!("{LEAST}[[host]]\ndomains = [\"a.b\"]\n"));
        let manifest = read_manifest(&path).unwrap();
        let mut failure = Failure::failed("the app cannot be deployed as it is");
        failure.faults = vec![
            ("services.web.regions.xyz".to_owned(), "unknown region `xyz`; the regions are fra".to_owned()),
            ("services".to_owned(), "other".to_owned()),
            ("hosts[0].domains[0]".to_owned(), "no domain of this app".to_owned()),
        ];
        let failure = in_file(&manifest, failure);
        assert_eq!(failure.exit, Exit::Usage);
        assert!(
            failure.details[0]
                .ends_with("atoll.toml:4:1: regions.xyz: unknown region `xyz`; the regions are fra")
        );
        assert!(failure.details[1].ends_with("atoll.toml:8:11: host.domains: no domain of this app"));
        assert_eq!(failure.faults.len(), 1);
    }

    #[test]
    fn an_absent_program_is_found_before_anything_is_sent() {
        let (_folder, path) = write(&LEAST.replace("/bin/sh", "./not-there"));
        let failure = read_manifest(&path).unwrap_err();
        assert_eq!(failure.exit, Exit::Usage);
        assert!(failure.what.contains("atoll.toml:6:1: service.web.run:"), "{failure}");
    }

    #[test]
    fn a_manifest_that_cannot_be_read_is_wrong_usage() {
        let (folder, path) = write("\u{0}");
        assert_eq!(read_manifest(&path).unwrap_err().exit, Exit::Usage);
        assert_eq!(read_manifest(&folder.path().join("none")).unwrap_err().exit, Exit::Usage);
        assert_eq!(read_manifest(folder.path()).unwrap_err().exit, Exit::Usage);
        std::fs::write(&path, b"a = 1\n\xff\xfe").unwrap();
        assert!(read_manifest(&path).unwrap_err().place.unwrap().ends_with(":2"));
    }
}
