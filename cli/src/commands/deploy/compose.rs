//! Deploys a Compose file as it is: imports it in memory, sets its secrets, and starts new dependencies first.

use super::{in_file, invalid, of_service, read_manifest};
use crate::api::Api;
use crate::args::Global;
use crate::commands::import::{self, Source};
use crate::commands::support::busy_fix;
use crate::commands::{api, rollout};
use crate::failure::{Exit, Failure, Outcome};
use crate::{out, watch};
use atoll_api_types::decode;
use atoll_api_types::secrets::{SecretView, SecretsResponse};
use atoll_api_types::states::VolumeState;
use atoll_api_types::volumes::{VolumeMountView, VolumesView};
use atoll_import::{DeployedApp, DeployedVolume, Import, SecretValues};
use atoll_manifest::Manifest;
use atoll_model::app::CompiledApp;
use atoll_model::secret::GeneratedSecret;
use atoll_model::{RegionName, SecretName, ServiceName, ServiceSpec, Volume};
use http::Method;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The variables that the images of databases read only when they create their data.
const INITIAL_PASSWORDS: [&str; 7] = [
    "POSTGRES_PASSWORD",
    "MYSQL_PASSWORD",
    "MYSQL_ROOT_PASSWORD",
    "MARIADB_PASSWORD",
    "MARIADB_ROOT_PASSWORD",
    "MONGO_INITDB_ROOT_PASSWORD",
    "RABBITMQ_DEFAULT_PASS",
];

/// What a deploy does besides sending the manifest. For `atoll.toml`, that is nothing.
#[derive(Debug, Default)]
pub(super) struct Preparation {
    secrets: SecretValues,
    /// The secrets that the app has already, with their versions.
    stored: BTreeMap<String, u64>,
    /// Services that others depend on, and that are new or get a new volume.
    start_first: Vec<ServiceName>,
    /// The services with a release command. Each deploy runs them, as each `docker compose up` does: their secrets or
    /// their database may be new, also from an earlier command.
    commands: Vec<String>,
    /// See [`Import::awaited_commands`].
    awaited_commands: BTreeMap<String, String>,
    /// The services of `start_first` that have been deployed.
    started: Vec<String>,
    /// Whether a stored secret has got another value.
    has_changed_secrets: bool,
}

/// What the platform has of an app.
#[derive(Default)]
struct Existing {
    app: DeployedApp,
    services: BTreeSet<String>,
    secret_versions: BTreeMap<String, u64>,
    /// Where it runs, preferably where it has data.
    region: Option<RegionName>,
}

impl Existing {
    /// Whether a service is new, or has a new volume: a migration must not run before it has that.
    fn lacks(&self, service: &str, spec: &ServiceSpec) -> bool {
        let own = || self.app.volumes.iter().filter(|((owner, _), _)| owner == service);
        let is_new = |volume: &Volume| own().all(|(_, old)| old.name != volume.name.as_str());
        !self.services.contains(service) || spec.volumes.iter().any(is_new)
    }

    fn add_mounts(&mut self, service: &str, mounts: Vec<VolumeMountView>) {
        for VolumeMountView { name, path, source } in mounts {
            self.app.volumes.insert((service.to_owned(), path), DeployedVolume { name, source });
        }
    }
}

/// Reads a manifest, or makes one of a Compose file.
pub(super) async fn read(file: &Path, global: &Global) -> Outcome<(Manifest, Preparation)> {
    if !file.extension().is_some_and(|end| end == "yaml" || end == "yml") {
        return Ok((read_manifest(file)?, Preparation::default()));
    }
    let source = Source::compose(file)?;
    let api = api(global)?;
    let mut regions = regions(&api).await?;
    // The app's name is in the file, and what the app has decides how the file is read.
    let existing = existing(&api, &source.for_deploy(&regions, &DeployedApp::default())?.app).await?;
    if let Some(own) = existing.region.clone() {
        regions.retain(|region| *region != own);
        regions.insert(0, own);
    }
    let import = source.for_deploy(&regions, &existing.app)?;
    report(&source, &import, regions.first())?;
    let name = format!("{} (as imported)", source.name);
    let mut manifest =
        atoll_manifest::parse(&import.manifest, &name, &source.here()).map_err(|errors| invalid(&errors))?;
    for (service, spec) in &mut manifest.services {
        spec.compose_inputs = import.compose_inputs.get(service.as_str()).cloned().unwrap_or_default();
        for volume in &mut spec.volumes {
            volume.source =
                import.volume_sources.get(&(service.to_string(), volume.name.to_string())).cloned();
        }
    }
    let dependencies = import
        .start_first
        .iter()
        .filter_map(|name| manifest.services.get_key_value(&name.parse::<ServiceName>().ok()?));
    let start_first: Vec<ServiceName> = dependencies
        .filter(|(name, spec)| existing.lacks(name.as_str(), spec))
        .map(|(name, _)| name.clone())
        .collect();
    let with_command = manifest.services.iter().filter(|(_, spec)| !spec.release_command.is_empty());
    let commands = with_command.map(|(name, _)| name.to_string()).collect();
    let awaited_commands = import.awaited_commands;
    let (secrets, stored) = (import.secrets, existing.secret_versions);
    Ok((
        manifest,
        Preparation { secrets, stored, start_first, commands, awaited_commands, ..Preparation::default() },
    ))
}

async fn regions(api: &Api) -> Outcome<Vec<RegionName>> {
    let regions = crate::commands::regions::for_new_app(&api.readiness().await?);
    if regions.is_empty() {
        return Err(Failure::failed("the platform has no region")
            .fix("have an operator add one with `atoll nodes add`"));
    }
    Ok(regions)
}

async fn existing(api: &Api, app: &str) -> Outcome<Existing> {
    let mut found = Existing::default();
    let secrets = api.list_as::<SecretView>(&format!("/v1/apps/{app}/secrets")).await?;
    for SecretView { name, used_by, version, .. } in secrets {
        let users = used_by.iter().filter_map(|user| user.strip_prefix(app)?.strip_prefix('/'));
        let users = BTreeSet::from_iter(users.map(str::to_owned));
        found.app.secret_users.extend((!users.is_empty()).then(|| (name.clone(), users)));
        found.secret_versions.insert(name.clone(), version);
        found.app.secrets.insert(name);
    }
    let Some(detail) = api.get_if_known(&format!("/v1/apps/{app}")).await? else {
        // The volumes of a deleted app wait for services with their owners' names.
        let sets: Vec<VolumesView> = api.list_as(&format!("/v1/volumes?app={app}")).await?;
        for set in sets.into_iter().filter(|set| set.state == VolumeState::Free) {
            found.add_mounts(&set.service, set.mounts);
            found.app.volume_owners.insert(set.service);
            found.region = found.region.or_else(|| set.manifest_region.unwrap_or(set.region).parse().ok());
        }
        return Ok(found);
    };
    super::removals::refuse_lost_protections(&detail)?;
    found.app.has_revisions = true;
    let revisions = detail["spec"].as_object().into_iter().flatten();
    for (service, revision) in revisions.filter(|(_, revision)| revision.is_object()) {
        let spec = &revision["spec"];
        let volumes = ["volumes", "shared_volumes"].iter().filter_map(|key| spec[key].as_array()).flatten();
        // A volume without a path is not one of a container.
        let mounts = volumes.filter(|volume| volume["path"].is_string()).map(decode);
        let mounts: Vec<VolumeMountView> = mounts.collect::<Result<_, _>>()?;
        found.app.volume_owners.extend(spec["volumes"].get(0).map(|_| service.clone()));
        if found.region.is_none() || !mounts.is_empty() {
            let mut regions = spec["regions"].as_object().into_iter().flatten();
            found.region = regions.find_map(|(name, _)| name.parse().ok());
        }
        let variables = spec["compose_inputs"].as_array().into_iter().flatten().filter_map(Value::as_str);
        found.app.compose_inputs.extend(variables.map(str::to_owned));
        let port = spec["image"]["port"].as_u64().filter(|_| spec["public"] == true);
        found.app.public_ports.extend(port.and_then(|port| Some((service.clone(), port.try_into().ok()?))));
        found.add_mounts(service, mounts);
        found.services.insert(service.clone());
    }
    Ok(found)
}

/// Says what is not carried over, and refuses if the app needs that.
fn report(source: &Source, import: &Import, region: Option<&RegionName>) -> Outcome {
    let lines = |to_do: bool| {
        let notes = import.notes.iter().filter(move |note| note.to_do == to_do);
        notes.map(|note| import::line(&source.name, note))
    };
    if lines(true).next().is_some() {
        let what = format!("{} can't be deployed as it is; nothing was changed", source.name);
        return Err(Failure::usage(what).details(lines(true)).fix(format!(
            "correct these, or write a manifest with `atoll import {}` and edit that",
            source.name
        )));
    }
    let files = [std::slice::from_ref(&source.name), &import.other_files].concat().join(", ");
    let region = region.map(RegionName::as_str).unwrap_or_default();
    out::note(&out::harmless(&format!("app {} in {region}, from {files}", import.app)));
    if lines(false).next().is_some() {
        out::note("not carried over:");
        lines(false).for_each(|line| out::note(&format!("  {line}")));
    }
    Ok(())
}

/// Names the variables that the secrets of a refusal lack.
fn with_unset_variables(failure: Failure, incomplete: &BTreeMap<&String, &String>) -> Failure {
    let named = incomplete.iter().filter(|(secret, _)| failure.what.contains(&format!("`{secret}`")));
    let variables = BTreeSet::from_iter(named.map(|(_, variable)| variable.as_str()));
    if variables.is_empty() {
        return failure;
    }
    failure.fix(format!(
        "this machine lacks {}: set that in `.env` or in the environment, also if you mean its default",
        Vec::from_iter(variables).join(" and ")
    ))
}

impl Preparation {
    /// Keeps what a deploy of one service, or of a preview, is to do.
    pub(super) fn narrow(&mut self, manifest: &Manifest, service: Option<&ServiceName>, is_preview: bool) {
        if is_preview {
            // A preview never gets the app's secrets.
            *self = Self { commands: std::mem::take(&mut self.commands), ..Self::default() };
        } else if let Some(spec) = service.and_then(|service| manifest.services.get(service)) {
            self.secrets.values.retain(|name, _| spec.variable_secrets().any(|used| used.as_str() == name));
            self.start_first.clear();
            self.commands.retain(|name| service.is_some_and(|service| service.as_str() == name));
        }
    }

    /// Refuses to deploy one service without a migration that it awaits.
    pub(super) fn check_service(&self, service: Option<&ServiceName>) -> Outcome {
        let Some((name, owner)) = service.and_then(|name| self.awaited_commands.get_key_value(name.as_str()))
        else {
            return Ok(());
        };
        let what = format!("`{name}` awaits a one-off service that runs only when `{owner}` is deployed");
        Err(Failure::usage(what).fix("deploy the whole file: services without changes keep running"))
    }

    /// The query parameters of the deploy that follows [`Self::run`].
    pub(super) fn parameters(&self) -> impl Iterator<Item = String> + use<> {
        let commands =
            (!self.commands.is_empty()).then(|| format!("run_release_commands={}", self.commands.join(",")));
        commands.into_iter().chain((!self.secrets.values.is_empty()).then(|| "apply_secrets=true".to_owned()))
    }

    /// Makes an app acceptable for a plan, which sets no secrets: control takes the missing ones as generated.
    pub(super) fn for_plan(&self, mut app: CompiledApp) -> CompiledApp {
        let missing = self.secrets.values.keys().filter(|name| !self.stored.contains_key(*name));
        let generated = GeneratedSecret { length: *GeneratedSecret::LENGTH.start() };
        app.generated_secrets
            .extend(missing.filter_map(|name| Some((name.parse::<SecretName>().ok()?, generated))));
        app
    }

    /// Makes a plan of [`Self::for_plan`] say where the secrets really come from.
    pub(super) fn correct(&self, plan: &mut Value) {
        let changes = plan.get_mut("changes").and_then(Value::as_array_mut).into_iter().flatten();
        for change in changes.filter(|change| change["object"] == "secret" && !self.secrets.values.is_empty())
        {
            change["detail"] = json!("from the Compose file or its variables");
        }
        let stored = self.secrets.values.keys().filter(|name| self.stored.contains_key(*name));
        let stored: Vec<&str> = stored.map(String::as_str).collect();
        if !stored.is_empty() {
            let names = stored.join(", ");
            out::note(&format!(
                "a plan can't compare secrets: a deploy sets {names}, and restarts what uses a changed one"
            ));
        }
    }

    /// Does what must precede the deploy of `app`. `check_query` asks whether control would accept that deploy.
    pub(super) async fn run(
        &mut self,
        api: &Api,
        manifest: &Manifest,
        app: &CompiledApp,
        check_query: &str,
    ) -> Outcome {
        if self.secrets.values.is_empty() && self.start_first.is_empty() {
            return Ok(());
        }
        // Nothing changes if control would refuse the app.
        watch::send(api, &self.for_plan(app.clone()), check_query)
            .await
            .map_err(|failure| busy_fix(in_file(manifest, failure), manifest.app.as_str()))?;
        let (name, values) = (app.app.as_str(), &self.secrets.values);
        if !values.is_empty() {
            // The last deploy restarts their users, after its release commands and with their new revisions.
            let mut body = json!({ "values": values, "restart": false });
            // A default must not replace the value that a machine with the variable has set.
            let incomplete = self.secrets.unset_variables.iter();
            let incomplete =
                BTreeMap::from_iter(incomplete.filter(|(name, _)| self.stored.contains_key(*name)));
            if !incomplete.is_empty() {
                body["create_only"] = json!(Vec::from_iter(incomplete.keys()));
            }
            let answer = api.change(Method::PATCH, &format!("/v1/apps/{name}/secrets"), Some(&body)).await;
            let answer = answer.map_err(|failure| with_unset_variables(failure, &incomplete))?;
            let is_changed = |secret: &SecretView| {
                self.stored.get(&secret.name).is_some_and(|version| *version != secret.version)
            };
            let mut changed = decode::<SecretsResponse>(&answer)?.secrets;
            changed.retain(is_changed);
            self.has_changed_secrets = !changed.is_empty();
            self.note_initial_passwords(app, &changed);
            out::note(&format!(
                "{name}  secrets set: {}",
                Vec::from_iter(values.keys().map(String::as_str)).join(", ")
            ));
        }
        for service in &self.start_first {
            out::note(&format!("{name}/{service}  starts first, because others need it"));
            // The whole app has passed the check. On its own, this part would seem to leave the others' data behind.
            let query = format!("?{}&leave_data=true&intermediate=true", of_service(service));
            let answer = watch::send(api, app, &query).await;
            let id = watch::deploy_id(&answer.map_err(|failure| in_file(manifest, failure))?)?;
            watch::conclude(api, &decode(&rollout::wait(api, &id, name).await?)?, name).await?;
            self.started.push(service.to_string());
        }
        Ok(())
    }

    /// Warns of a changed password that a database with data ignores, while its clients use it.
    fn note_initial_passwords(&self, app: &CompiledApp, changed: &[SecretView]) {
        let with_data = app
            .services
            .iter()
            .filter(|(name, spec)| !spec.volumes.is_empty() && !self.start_first.contains(name));
        for (name, spec) in with_data {
            for (variable, reference) in &spec.secrets {
                let is_changed = changed.iter().any(|secret| secret.name == reference.secret.as_str());
                let path = format!("/run/secrets/{variable}");
                let pointers = spec.env.iter().filter(|(_, value)| **value == path).map(|(name, _)| name);
                let is_initial = |name: &&String| INITIAL_PASSWORDS.contains(&name.trim_end_matches("_FILE"));
                if let Some(variable) = pointers.chain([variable]).find(is_initial).filter(|_| is_changed) {
                    out::note(&format!(
                        "warning: {variable} has changed, but `{name}` reads that only when its volume is empty: unless \
                         the database has this password already, its clients are refused until you set it there too"
                    ));
                }
            }
        }
    }

    /// Says what a failed deploy does not take back.
    pub(super) fn note_failure(&self, failure: &Failure) {
        if !self.started.is_empty() {
            let names = self.started.join(", ");
            out::note(&format!(
                "warning: the services that started first are not rolled back, nor are their volumes: {names}"
            ));
        }
        if self.has_changed_secrets && failure.exit != Exit::Interrupted {
            out::note(
                "warning: the changed secrets keep their new values, and `atoll status` names the services that run with \
                 the previous ones: to go back, deploy the file with the previous values",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_preview_runs_the_one_off_services_and_gets_no_secrets() {
        let text = "manifest = 2\napp = \"shop\"\nregions.cdg.min = 1\nservice.web.image = \"a\"";
        let manifest = atoll_manifest::parse(text, "atoll.toml", Path::new("/")).unwrap();
        let mut preparation = Preparation { commands: vec!["web".to_owned()], ..Preparation::default() };
        preparation.secrets.values.insert("key".to_owned(), "value".to_owned());
        preparation.narrow(&manifest, None, true);
        assert_eq!(Vec::from_iter(preparation.parameters()), ["run_release_commands=web"]);
    }
}
