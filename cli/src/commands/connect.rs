//! `atoll connect`

use super::{api, exec, support};
use crate::api::encode;
use crate::args::{ConnectArgs, Database, ExecArgs, Global};
use crate::failure::{Failure, Outcome};
use crate::out;
use clap::ValueEnum;
use serde_json::Value;
use std::process::ExitCode;

/// The label that says which database a service is.
const LABEL: &str = "database";

// These find the credentials in the instance's environment, by the names of `atoll add` or of the official images.
const PSQL: &str = r#"export PGHOST=127.0.0.1 PGPORT="$PORT" PGUSER="${PGUSER:-${POSTGRES_USER:-postgres}}" \
PGDATABASE="${PGDATABASE:-$POSTGRES_DB}" PGPASSWORD="${PGPASSWORD:-$POSTGRES_PASSWORD}"; \
[ -t 0 ] || set -- -v ON_ERROR_STOP=1 "$@"; exec psql "$@""#;
const REDIS_CLI: &str = r#"exec redis-cli -p "$PORT" "$@""#;
const MYSQL: &str = r#"db=${MYSQL_DATABASE:-$MARIADB_DATABASE}; user=${MYSQL_USER:-$MARIADB_USER}; \
pw=${MYSQL_PASSWORD:-$MARIADB_PASSWORD}; [ -n "$user" ] || pw=${MYSQL_ROOT_PASSWORD:-$MARIADB_ROOT_PASSWORD}; \
export MYSQL_PWD="${MYSQL_PWD:-$pw}"; \
exec "$(command -v mariadb || echo mysql)" -h 127.0.0.1 -P "$PORT" -u "${user:-root}" ${db:+"--database=$db"} "$@""#;

/// Runs a database's client beside its instance, and exits with the client's status.
pub(super) async fn run(args: ConnectArgs, global: &Global) -> Outcome<ExitCode> {
    let of = super::service_selection::resolve(Some(&args.of), global).await?;
    let (app, service) = support::app_and_service(&of)?;
    let shown = out::harmless(&of);
    let detail = api(global)?.get(&format!("/v1/apps/{}", encode(app))).await?;
    let revision = detail["spec"].get(service).filter(|revision| !revision.is_null()).ok_or_else(|| {
        Failure::failed(format!("there is no service {shown}"))
            .fix("`atoll services` lists services; a new one needs `atoll deploy`")
    })?;
    let database = database_of(&revision["spec"]).ok_or_else(|| {
        Failure::failed(format!("{shown} is not known as PostgreSQL, Redis or MySQL")).fix(format!(
            "give it `labels = {{ {LABEL} = \"postgres\" }}`, \"redis\" or \"mysql\", or run a client with `atoll exec`"
        ))
    })?;
    let script = match database {
        Database::Postgres => PSQL,
        Database::Redis => REDIS_CLI,
        Database::Mysql => MYSQL,
    };
    let command =
        ["sh", "-c", script, "connect"].map(str::to_owned).into_iter().chain(args.arguments).collect();
    exec::run(ExecArgs { of: Some(of), instance: None, command }, global).await
}

/// Reads a specification as JSON, which may be of a newer version. Goes by the service's label, or else by the name of its image or program.
pub(super) fn database_of(spec: &Value) -> Option<Database> {
    if let Some(label) = spec["labels"][LABEL].as_str() {
        return Database::from_str(label, true).ok();
    }
    let path = spec["image"]["reference"].as_str().or_else(|| spec["run"][0].as_str())?;
    match path.rsplit('/').next()?.split([':', '@']).next()? {
        "postgres" | "postgis" | "pgvector" | "timescaledb" => Some(Database::Postgres),
        "redis" | "redis-server" | "valkey" => Some(Database::Redis),
        "mysql" | "mysqld" | "mariadb" | "mariadbd" => Some(Database::Mysql),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_database_is_known_by_its_label_image_or_program() {
        for (spec, expected) in [
            (json!({ "labels": { "database": "mysql" }, "run": ["sh"] }), Some(Database::Mysql)),
            (
                json!({ "image": { "reference": "a.example:5000/postgres:17@sha256:1" } }),
                Some(Database::Postgres),
            ),
            (json!({ "run": ["/usr/bin/redis-server"] }), Some(Database::Redis)),
            (json!({ "image": { "reference": "a.example/postgres/admin:1" } }), None),
            (json!({}), None),
        ] {
            assert_eq!(database_of(&spec), expected, "{spec}");
        }
    }
}
