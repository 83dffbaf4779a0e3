//! `atoll sync-source`: control runs it to deploy an app's source. Without an `atoll.toml`, it detects one as
//! `atoll launch` does. What it writes is the sync's output.

use super::git_hook;
use crate::args::{AddArgs, Database, DatabaseRuntime, DeployArgs, Global, InitArgs};
use crate::commands::add::edit::ManifestText;
use crate::commands::init::{Draft, FILE};
use crate::commands::remote_database::database_of;
use crate::commands::{add, api, deploy, launch, scaffold};
use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_api_types::sources::{SourceDatabase, SyncTask};
use atoll_manifest::Manifest;
use atoll_model::{RegionName, ServiceName, ServiceSpec};
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Marks the services of a generated manifest, so that it never replaces a hand-written one.
const ORIGIN_LABEL: (&str, &str) = ("manifest", "generated");

/// What runs now. A manifest that is generated again must keep all of it that has data or keeps visitors out.
#[derive(Default)]
struct DeployedApp {
    services: BTreeMap<ServiceName, ServiceSpec>,
    hosts: Vec<atoll_model::HostSpec>,
}

pub(super) async fn run(global: &Global) -> Outcome {
    let task: SyncTask = serde_json::from_reader(std::io::stdin().lock())
        .map_err(|error| Failure::failed(format!("cannot read the task: {error}")))?;
    let commit = task.commit.as_deref();
    let source = commit.and_then(|commit| deploy::source::of_commit(Path::new("."), commit));
    let files = git_hook::check_out(commit)?;
    git_hook::enter(&files)?;
    let (deployed, is_generated) = (DeployedApp::read(&task, global).await?, !Path::new(FILE).exists());
    let mut databases = BTreeSet::from_iter(task.spec.databases.iter().copied().map(Database::from));
    if is_generated {
        out::note(&format!("the source has no {FILE}, so one is generated for this deploy"));
        databases.extend(deployed.services.values().filter_map(|spec| database_of(&json!(spec))));
        match &task.spec.image {
            Some(image) => write_image_manifest(&task, image, &deployed, global).await?,
            None => databases = detect(&task, databases, &deployed, global).await?,
        }
    }
    for database in databases {
        add_database(database, &deployed, global).await?;
    }
    git_hook::check_manifest(&files.0, task.app.as_str())?;
    if is_generated {
        edit_manifest(|text| text.with_label(ORIGIN_LABEL.0, ORIGIN_LABEL.1))?;
        if !task.options.overwrite {
            deployed.check_kept(&deploy::parse_manifest(Path::new(FILE))?)?;
        }
    }
    let args = DeployArgs {
        leave_data: task.options.leave_data,
        is_unattended: true,
        ..git_hook::deploy_args(source, None)
    };
    launch::deploy_and_check(&args, is_generated, Some(&task.zone), global).await?;
    if deployed.services.is_empty() {
        launch::note_unused_databases(global).await?;
    }
    Ok(())
}

impl DeployedApp {
    async fn read(task: &SyncTask, global: &Global) -> Outcome<Self> {
        let Some(detail) = api(global)?.get_if_known(&format!("/v1/apps/{}", task.app)).await? else {
            return Ok(Self::default());
        };
        let invalid = |error| Failure::failed(format!("cannot read what {} runs now: {error}", task.app));
        let (revisions, mut services) = (detail["spec"].as_object().into_iter().flatten(), BTreeMap::new());
        for (name, revision) in revisions.filter(|(_, revision)| !revision.is_null()) {
            let spec = ServiceSpec::deserialize(&revision["spec"]).map_err(invalid)?;
            services.extend(name.parse().ok().map(|name| (name, spec)));
        }
        Ok(Self { services, hosts: Vec::deserialize(&detail["hosts"]).map_err(invalid)? })
    }

    /// The app's regions, first that of its data.
    fn regions(&self) -> Vec<RegionName> {
        let (with_data, others): (Vec<_>, Vec<_>) =
            self.services.values().partition(|spec| !spec.volumes.is_empty());
        let mut known = BTreeSet::new();
        let all = with_data.into_iter().chain(others).flat_map(|spec| spec.regions.keys());
        all.filter(|region| known.insert(*region)).cloned().collect()
    }

    /// Refuses a generated manifest that lacks something which a person may have added.
    fn check_kept(&self, manifest: &Manifest) -> Outcome {
        let loss = |(name, old): (&ServiceName, &ServiceSpec)| match manifest.services.get(name) {
            None => Some(format!("remove the service `{name}`")),
            Some(_)
                if old.site.is_none()
                    && old.labels.get(ORIGIN_LABEL.0).is_none_or(|it| it != ORIGIN_LABEL.1) =>
            {
                Some(format!("replace all settings of `{name}`, which were deployed from a manifest"))
            }
            Some(new) if new.site.is_some() && old.site.is_none() => {
                Some(format!("publish the files of `{name}` in place of running it"))
            }
            Some(new) if new.public && !old.public => Some(format!("make `{name}` public")),
            Some(new) if new.volumes.len() < old.volumes.len() => {
                Some(format!("take a volume from `{name}`"))
            }
            Some(new) if new.allow != old.allow || new.egress != old.egress => {
                Some(format!("change the network rules of `{name}`"))
            }
            Some(_) => None,
        };
        let has_other_hosts = !self.hosts.is_empty() && self.hosts != manifest.compile().hosts;
        let hosts = has_other_hosts.then(|| "replace the app's `[[host]]` settings".to_owned());
        self.services.iter().find_map(loss).or(hosts).map_or(Ok(()), |what| {
            Err(Failure::usage(format!("nothing was deployed: without an {FILE}, this source would {what}"))
                .fix(format!("commit the app's {FILE} to its repository, or accept that with `atoll source deploy --overwrite`")))
        })
    }
}

/// Writes the detected manifest. Returns the databases that it is to get.
async fn detect(
    task: &SyncTask,
    mut databases: BTreeSet<Database>,
    deployed: &DeployedApp,
    global: &Global,
) -> Outcome<BTreeSet<Database>> {
    let args = InitArgs { app: Some(task.app.to_string()), dockerfile: false, no_databases: false };
    let draft = Draft::detect(&args, global).await?.in_regions(deployed.regions());
    draft.require_detected()?;
    draft.show();
    let is_sql = |database: &Database| *database != Database::Redis;
    // A running app keeps its data where it is, also if it gets a further driver.
    let takes_sql = deployed.services.is_empty() && !databases.iter().any(is_sql);
    let detected = draft.databases().into_iter().map(Database::from);
    databases.extend(detected.filter(|database| takes_sql || !is_sql(database)));
    launch::note_missing_variables(&api(global)?, &task.app, &draft.required_variables()).await?;
    draft.write(&databases.iter().copied().map(Into::into).collect())?;
    for (name, port) in deployed.services.iter().filter_map(|(name, spec)| Some((name, spec.fixed_port()?))) {
        edit_manifest(|text| text.with_port(name, port))?;
    }
    Ok(databases)
}

fn edit_manifest(edit: impl FnOnce(ManifestText) -> Option<String>) -> Outcome {
    let failed = |error| failure::io(format!("cannot change {FILE}"), &error);
    let text = std::fs::read_to_string(FILE).map_err(failed)?;
    let edited = ManifestText::parse(&text).ok().and_then(edit);
    edited.map_or(Ok(()), |edited| std::fs::write(FILE, edited).map_err(failed))
}

async fn write_image_manifest(
    task: &SyncTask,
    image: &str,
    deployed: &DeployedApp,
    global: &Global,
) -> Outcome {
    let mut regions = deployed.regions();
    if regions.is_empty() {
        regions = scaffold::regions(global).await;
    }
    let regions: String =
        regions.iter().take(1).map(|region| format!("regions.{region}.min = 1\n")).collect();
    let deployed_port = || deployed.services.values().find(|spec| spec.public)?.fixed_port();
    let port =
        task.spec.port.or_else(deployed_port).map(|port| format!("port = {port}\n")).unwrap_or_default();
    let (app, image) = (&task.app, toml_edit::Value::from(image));
    let text = format!(
        "manifest = 2\napp = \"{app}\"\n{regions}\n[service.web]\nimage = {image}\npublic = true\n{port}"
    );
    out::note(&out::harmless(&format!("deploying the image {image}")));
    scaffold::write(Path::new(FILE), &text, false, "remove it")
}

/// Adds a database unless the manifest has one of its kind. One that runs already keeps its region and its runtime.
async fn add_database(database: Database, deployed: &DeployedApp, global: &Global) -> Outcome {
    let is_it = |spec: &&ServiceSpec| database_of(&json!(spec)) == Some(database);
    if deploy::parse_manifest(Path::new(FILE))?.services.values().any(|spec| is_it(&spec)) {
        return Ok(());
    }
    let running = deployed.services.values().find(is_it);
    let runtime = running.map(|spec| match (&spec.image, &spec.built) {
        (Some(_), _) => DatabaseRuntime::Image,
        (None, Some(_)) => DatabaseRuntime::Provided,
        (None, None) => DatabaseRuntime::Host,
    });
    let region = running.and_then(|spec| spec.regions.keys().next().cloned());
    let (name, variable, clients, image, file) = (None, None, Vec::new(), None, FILE.into());
    let has_no_other_data = deployed.services.is_empty() || running.is_some();
    add::add(
        &AddArgs { database, name, region, variable, clients, runtime, image, file, has_no_other_data },
        global,
    )
    .await
    .map(drop)
}

impl From<SourceDatabase> for Database {
    fn from(database: SourceDatabase) -> Self {
        match database {
            SourceDatabase::Postgres => Self::Postgres,
            SourceDatabase::Mysql => Self::Mysql,
            SourceDatabase::Redis => Self::Redis,
        }
    }
}
