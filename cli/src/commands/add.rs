//! `atoll add`

mod clients;
pub(super) mod edit;
mod template;

use super::deploy::parse_manifest;
use crate::args::{AddArgs, DatabaseRuntime, Global};
use crate::failure::{self, Failure, Outcome};
use crate::out::{self, Format};
use atoll_api_types::nodes::{Ready, RegionReady};
use atoll_manifest::{MANIFEST_BYTES_MAX, Manifest};
use atoll_model::{RegionName, ServiceName, ServiceSpec};
use atoll_os::files::write_atomic;
use atoll_os::text;
use edit::ManifestText;
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use template::DatabaseService;

/// How long to wait for the platform: a manifest can be edited without one.
pub(super) const PLATFORM_WAIT: Duration = Duration::from_secs(5);

pub(super) async fn run(args: AddArgs, global: &Global) -> Outcome {
    let (name, summary) = add(&args, global).await?;
    if global.output == Format::Json {
        out::json(&summary);
    }
    out::note(&format!("then run `atoll deploy`, and `atoll connect {name}`"));
    Ok(())
}

/// Adds the database to the manifest, and says so. Returns its service's name, and a summary for `-o json`.
pub(super) async fn add(args: &AddArgs, global: &Global) -> Outcome<(ServiceName, Value)> {
    if args.image.is_some() && args.runtime.is_some_and(|runtime| runtime != DatabaseRuntime::Image) {
        return Err(
            Failure::usage("that `--runtime` uses no image").fix("leave out `--image` or `--runtime`")
        );
    }
    let manifest = parse_manifest(&args.file)?;
    let text = text::read_file(&args.file, MANIFEST_BYTES_MAX as u64)
        .map_err(|error| failure::io(format!("cannot read {}", manifest.file), &error))?;
    let text = ManifestText::parse(&text).map_err(|error| unchanged(&manifest, error.message()))?;
    let region =
        args.region.clone().or_else(|| text.first_region()).or_else(|| manifest.regions().next().cloned());
    let region = region.ok_or_else(|| Failure::usage("which region?").fix("choose one with --region"))?;
    let hosts = hosts_of(&region, global).await;
    let lacks_engine = hosts.as_ref().is_some_and(|hosts| hosts.lacks_container_engine);
    let runtime = args.runtime.unwrap_or_else(|| match lacks_engine && args.image.is_none() {
        false => DatabaseRuntime::Image,
        true if manifest.version > 1 => DatabaseRuntime::Provided,
        // COMPAT(3a0bc0ae): such a platform may have the programs, and no access to conda-forge.
        true => DatabaseRuntime::Host,
    });
    let image = (runtime == DatabaseRuntime::Image)
        .then(|| args.image.clone().unwrap_or_else(|| args.database.image()));
    let name = args.name.clone().unwrap_or_else(|| args.database.service_name());
    let mut service =
        DatabaseService { database: args.database, name, region, runtime, image, has_tls: false };
    let variable = args.variable.as_deref().unwrap_or_else(|| args.database.variable());
    let clients = clients::choose(&manifest, &args.clients)?;
    // COMPAT(3a0bc0ae): scripts may add the other variables themselves.
    let detects = args.variable.is_none() && manifest.version > 1;
    if detects && args.name.is_none() {
        service.name = clients::free_name(&manifest, &service, &clients);
    }
    check_names(&manifest, &service, variable, &clients)?;
    service.has_tls = detects && clients::require_tls(&manifest, &service, &clients);
    let variables = clients::variables(&manifest, &service, variable, &clients, detects);
    let edited = text.with_database(&service, &variables);
    if let Err(errors) = atoll_manifest::parse(&edited, &manifest.file, &manifest.folder) {
        let errors = errors.iter().map(|error| format!("{}: {}", error.key, error.what));
        return Err(unchanged(&manifest, "it would not be valid").details(errors));
    }
    replace(&args.file, &edited)
        .map_err(|error| failure::io(format!("cannot write {}", manifest.file), &error))?;
    report(&manifest, &service, variable, &clients);
    for (client, values) in variables.iter().filter(|(_, values)| values.len() > 1) {
        let names = Vec::from_iter(values.keys().map(String::as_str).filter(|name| *name != variable));
        out::note(&out::harmless(&format!(
            "{client} also gets the variables that it reads: {}",
            names.join(", ")
        )));
    }
    if variable == "DATABASE_URL" && !args.has_no_other_data {
        note_current_data(&manifest, &clients, detects);
    }
    note_hosts(&service, hosts.as_ref(), args.runtime.is_none() && args.image.is_none());
    let DatabaseService { name, region, image, .. } = &service;
    let summary = json!({
        "service": name, "region": region, "image": image, "secret": service.secret(), "variable": variable,
        "clients": clients,
    });
    Ok((service.name, summary))
}

/// Warns where the app would go on with its present database, or find the new one empty.
fn note_current_data(manifest: &Manifest, clients: &[ServiceName], detects: bool) {
    if !detects && manifest.folder.join("artisan").is_file() {
        out::note(&format!(
            "warning: Laravel 11 and later stay with SQLite until you rename that variable to DB_URL in {}, and set DB_CONNECTION",
            manifest.file
        ));
    }
    for name in clients.iter().filter(|name| !manifest.services[*name].volumes.is_empty()) {
        out::note(&format!(
            "warning: the new database starts empty: data in the volume of `{name}` is not copied to it"
        ));
    }
}

pub(super) fn unchanged(manifest: &Manifest, why: &str) -> Failure {
    Failure::usage(format!("{} was not changed: {why}", manifest.file))
}

/// What the region's hosts can run; `None` if the platform does not say.
pub(super) async fn hosts_of(region: &RegionName, global: &Global) -> Option<RegionReady> {
    let api = super::api(global).ok()?;
    let mut ready: Ready = tokio::time::timeout(PLATFORM_WAIT, api.readiness()).await.ok()?.ok()?;
    ready.regions.remove(region.as_str())
}

/// Refuses to replace anything: the app would use another database from its next deploy on.
fn check_names(
    manifest: &Manifest,
    service: &DatabaseService,
    variable: &str,
    clients: &[ServiceName],
) -> Outcome {
    let (name, secret) = (&service.name, service.secret());
    if manifest.services.contains_key(name) {
        return Err(unchanged(manifest, &format!("it already has a service `{name}`"))
            .fix("choose another with --name"));
    }
    if manifest.services.values().flat_map(ServiceSpec::variable_secrets).any(|used| used.as_str() == secret)
    {
        return Err(unchanged(manifest, &format!("it already uses the secret `{secret}`"))
            .fix("choose another service name with --name"));
    }
    if variable == service.call_variable() {
        return Err(unchanged(manifest, &format!("`calls` sets {variable} for a service named `{name}`"))
            .fix("choose another --name or --variable"));
    }
    let has_variable = |spec| clients::has_variable(spec, variable);
    match clients.iter().find(|client| manifest.services.get(*client).is_some_and(has_variable)) {
        Some(client) => Err(unchanged(manifest, &format!("`{client}` already has {variable}"))
            .fix("remove it from `env`, or choose another with --variable")),
        None => Ok(()),
    }
}

/// Replaces the file's content as a whole. Keeps its mode, and a link to it.
pub(super) fn replace(file: &Path, text: &str) -> std::io::Result<()> {
    let file = file.canonicalize()?;
    write_atomic(&file, text.as_bytes(), atoll_os::files::mode(&file.metadata()?) & 0o777)
}

fn report(manifest: &Manifest, service: &DatabaseService, variable: &str, clients: &[ServiceName]) {
    let DatabaseService { name, region, .. } = service;
    let source = match &service.image {
        Some(image) => format!("the image {image}"),
        None if service.runtime == DatabaseRuntime::Provided => "programs from conda-forge".to_owned(),
        None => "the hosts' own programs".to_owned(),
    };
    out::note(&format!("added `{name}` to {}: it runs in {region}, with {source}", manifest.file));
    match clients.iter().map(ServiceName::as_str).collect::<Vec<_>>().join(", ").as_str() {
        "" => out::note(&format!("its URL is {}", service.url())),
        clients => out::note(&format!("{variable} has its URL in {clients}")),
    }
}

/// Says what the region's hosts need. `is_detected`: nobody has chosen the runtime.
fn note_hosts(service: &DatabaseService, hosts: Option<&RegionReady>, is_detected: bool) {
    let region = &service.region;
    let lacks_engine = hosts.is_some_and(|hosts| hosts.lacks_container_engine);
    match &service.image {
        None if service.runtime == DatabaseRuntime::Provided => {}
        None => {
            let why = if is_detected {
                format!("no host in {region} has a container engine, so ")
            } else {
                String::new()
            };
            out::note(&format!(
                "note: {why}each host there needs `apt-get install {}`; `--runtime provided` needs nothing",
                service.database.package()
            ));
        }
        Some(_) if lacks_engine => out::note(&format!("warning: no host in {region} has a container engine")),
        Some(_) if hosts.is_none() && is_detected => out::note(&format!(
            "note: no platform said whether the hosts in {region} have a container engine; without one, use `--runtime provided`"
        )),
        Some(_) => {}
    }
    if hosts.is_some_and(|hosts| hosts.lacks_private_networks) {
        out::note(&format!(
            "warning: the URL needs private networks, and a host in {region} has none: set `host.network = \"isolated\"` \
             (`atoll dev --isolate`); `atoll doctor` says why they are off"
        ));
    }
}
