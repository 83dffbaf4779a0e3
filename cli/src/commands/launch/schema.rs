//! Creates the tables of a new app that has an SQL file for them, and no migrations.

use crate::args::{Database, DeployArgs, Global};
use crate::commands::db::import;
use crate::commands::deploy;
use crate::commands::init::{FILE, schema_warning};
use crate::commands::remote_database::database_of;
use crate::failure::Outcome;
use crate::out;
use atoll_detect::Schema;
use serde_json::json;
use std::path::Path;

/// Deploys the database alone, and loads the schema into it: many apps exit if a table is missing.
pub(super) async fn load(schema: Schema, args: &DeployArgs, global: &Global) -> Outcome {
    let manifest = deploy::parse_manifest(Path::new(FILE))?;
    let has_tables = |spec| database_of(&json!(spec)).is_some_and(|database| database != Database::Redis);
    let Some((service, _)) = manifest.services.iter().find(|(_, spec)| has_tables(*spec)) else {
        out::note(&schema_warning(&schema));
        return Ok(());
    };
    let (database, files) = (format!("{}/{service}", manifest.app), out::harmless(&schema.paths.join(", ")));
    out::note(&format!("starting `{service}` first, for the tables in {files}"));
    let result = async {
        deploy::run(DeployArgs { service: Some(service.to_string()), ..args.clone() }, global).await?;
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
        out::note(&format!(
            "warning: if {files} has created accounts, change their passwords: the app will be public"
        ));
    }
    Ok(())
}
