//! Creates the tables of a new app that has an SQL file for them, and no migrations.

use crate::args::{Database, DeployArgs, Global};
use crate::commands::db::import;
use crate::commands::deploy;
use crate::commands::init::{FILE, schema_warning};
use crate::commands::remote_database::database_of;
use crate::failure::Outcome;
use crate::out;
use atoll_detect::Schema;
use atoll_manifest::Manifest;
use atoll_model::ServiceName;
use serde_json::json;
use std::path::Path;

/// Deploys the database alone, and loads the schema into it: many apps exit if a table is missing.
pub(super) async fn load(schema: Schema, args: &DeployArgs, global: &Global) -> Outcome {
    let manifest = deploy::parse_manifest(Path::new(FILE))?;
    let Some(service) = sql_service(&manifest) else {
        out::note(&schema_warning(&schema));
        return Ok(());
    };
    let (database, files) = (format!("{}/{service}", manifest.app), out::harmless(&schema.paths.join(", ")));
    let result = async {
        deploy_database(service, &files, args, global).await?;
        import::initialize(&database, &files, schema.sql.clone(), global).await
    };
    // A repeated launch deploys the manifest as it is.
    let count = result.await.map_err(|failure| {
        failure.details([format!("{files} was not loaded")]).fix(format!(
            "if the app needs its tables, load them with `atoll connect {service} < FILE`; then run `atoll deploy`"
        ))
    })?;
    let Some(count) = count else {
        out::note(&format!("{database} has the tables of an earlier app, so {files} was not loaded"));
        return Ok(());
    };
    out::note(&format!("created {count} table{} in {database}", if count == 1 { "" } else { "s" }));
    if schema.has_accounts() {
        out::note(&accounts_warning(&files));
    }
    Ok(())
}

pub(super) fn sql_service(manifest: &Manifest) -> Option<&ServiceName> {
    let has_tables = |spec| database_of(&json!(spec)).is_some_and(|database| database != Database::Redis);
    manifest.services.iter().find(|(_, spec)| has_tables(*spec)).map(|(name, _)| name)
}

pub(super) async fn deploy_database(
    service: &ServiceName,
    files: &str,
    args: &DeployArgs,
    global: &Global,
) -> Outcome {
    out::note(&format!("starting `{service}` first, for the tables in {files}"));
    deploy::run(DeployArgs { service: Some(service.to_string()), ..args.clone() }, global).await
}

pub(super) fn accounts_warning(files: &str) -> String {
    format!("warning: if {files} has created accounts, change their passwords: the app will be public")
}
