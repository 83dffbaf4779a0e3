//! Finds a database's service, and runs scripts beside its instance.

pub(super) mod scripts;

use crate::api::{Api, encode};
use crate::args::{Database, Global};
use crate::commands::remote_command::{self, Input, Output};
use crate::commands::{api, service_selection, support};
use crate::failure::{Failure, Outcome};
use crate::out;
use clap::ValueEnum;
use scripts::{FLUSH_WAL, Scripts};
use serde_json::Value;
use std::fmt;

/// The label that says which database a service is.
pub(super) const LABEL: &str = "database";

/// A deployed database. It is displayed as `APP/SERVICE`.
pub(super) struct RemoteDatabase {
    pub(super) api: Api,
    pub(super) app: String,
    pub(super) service: String,
    pub(super) database: Database,
    /// Whether its start script is that of the manifest's key `database`.
    pub(super) is_expanded: bool,
    pub(super) size_bytes: Option<u64>,
    instances_max: u64,
}

impl RemoteDatabase {
    pub(super) async fn find(of: &str, global: &Global) -> Outcome<Self> {
        let of = service_selection::resolve(Some(of), global).await?;
        let (app, service) = support::app_and_service(&of)?;
        let (shown, api) = (out::harmless(&of), api(global)?);
        let detail = api.get(&format!("/v1/apps/{}", encode(app))).await?;
        let revision =
            detail["spec"].get(service).filter(|revision| !revision.is_null()).ok_or_else(|| {
                Failure::failed(format!("there is no service {shown}"))
                    .fix("`atoll services` lists services; a new one needs `atoll deploy`")
            })?;
        let database = database_of(&revision["spec"]).ok_or_else(|| {
            Failure::failed(format!("{shown} is not known as PostgreSQL, Redis or MySQL")).fix(format!(
                "give it `labels = {{ {LABEL} = \"postgres\" }}`, \"redis\" or \"mysql\", or run a client with `atoll exec`"
            ))
        })?;
        let regions =
            revision["spec"]["regions"].as_object().into_iter().flat_map(|regions| regions.values());
        let instances_max = regions.filter_map(|scale| scale["max"].as_u64()).sum();
        let excluded = revision["spec"]["backup"]["exclude"].as_array();
        let is_expanded = excluded.is_some_and(|paths| paths.iter().any(|path| path == "data/upgrade"));
        let size_bytes = revision["spec"]["volumes"][0]["size_bytes"].as_u64();
        Ok(Self {
            api,
            app: app.to_owned(),
            service: service.to_owned(),
            database,
            is_expanded,
            size_bytes,
            instances_max,
        })
    }

    /// Like [`Self::find`], for commands that must not pick one of several instances.
    pub(super) async fn find_single(of: &str, global: &Global) -> Outcome<Self> {
        let remote = Self::find(of, global).await?;
        match remote.instances_max {
            0 | 1 => Ok(remote),
            _ => Err(Failure::failed(format!("{remote} has several instances, each with its own data"))
                .fix("run the database's own tools with `atoll exec --instance`")),
        }
    }

    pub(super) fn scripts(&self) -> &'static Scripts {
        Scripts::of(self.database)
    }

    /// The command that opens the database's client.
    pub(super) fn client(&self, arguments: Vec<String>) -> Vec<String> {
        let Scripts { login, client, .. } = self.scripts();
        shell(&format!("{login}\n{client}"), "connect", arguments)
    }

    /// Waits until the archive of its log has all that is committed.
    pub(super) async fn flush_log(&self) -> Outcome {
        if self.database != Database::Postgres {
            return Err(Failure::failed("only PostgreSQL can be asked for them"));
        }
        out::note(
            "archiving the latest writes; those that clients make from now on stay in the former volumes",
        );
        self.run(("flush", FLUSH_WAL), &[], None, |_| Ok(())).await.map(drop)
    }

    /// Runs a script to its end, and returns the lines of its standard error. These are the details of a failure too.
    pub(super) async fn run(
        &self,
        (name, script): (&str, &str),
        arguments: &[&str],
        input: Option<Input>,
        mut output: impl FnMut(&[u8]) -> Outcome + Send,
    ) -> Outcome<Vec<String>> {
        let Scripts { login, functions, .. } = self.scripts();
        let arguments = arguments.iter().map(|&word| word.to_owned()).collect();
        let run = shell(&format!("{login}\nset -e\n{functions}\n{script}"), name, arguments);
        let (service, output) = ((self.app.as_str(), self.service.as_str()), Output::Writer(&mut output));
        let (exit, lines) = remote_command::run(&self.api, service, run, input, output).await?;
        match (exit.status, exit.signal) {
            (0, 0) => Ok(lines),
            _ => Err(Failure::failed(format!("the {name} has failed")).details(lines)),
        }
    }
}

impl fmt::Display for RemoteDatabase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.app, self.service)
    }
}

fn shell(script: &str, name: &str, arguments: Vec<String>) -> Vec<String> {
    ["sh", "-c", script, name].map(str::to_owned).into_iter().chain(arguments).collect()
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
