//! Runs the script that creates the tables of a new app without migrations. It may drop them first, so it runs only on a
//! database that was empty when the launch began.

use super::schema::{accounts_warning, deploy_database, sql_service};
use crate::args::{DeployArgs, Global};
use crate::commands::db::import::table_count;
use crate::commands::init::FILE;
use crate::commands::remote_command::{self, Output};
use crate::commands::{api, deploy, env};
use crate::failure::{Failure, Outcome};
use crate::out;
use atoll_detect::{ConnectionPart, Database, Service, SetupScript};
use std::path::Path;

/// A script that leaves its pool of connections open never ends.
const TIMEOUT_SECONDS: &str = "60";

/// A script that is to run after the app's first deploy.
pub(super) struct PendingScript {
    service: Service,
    script: SetupScript,
    /// The database server, as `APP/SERVICE`. Without one, the tables are in the new instance's own SQLite file.
    database: Option<String>,
}

impl PendingScript {
    /// Deploys the database alone, before the app can create any table. `None` if the script might find data.
    pub(super) async fn prepare(of: &Service, args: &DeployArgs, global: &Global) -> Outcome<Option<Self>> {
        let Some(script) = of.program.setup_script.clone() else { return Ok(None) };
        let (manifest, service) = (deploy::parse_manifest(Path::new(FILE))?, of.clone());
        // The app's variables take precedence over the manifest's.
        let names = env::names(&api(global)?, manifest.app.as_str()).await?;
        let is_setting = |name: &String| {
            [Database::Postgres, Database::Mysql].iter().any(|one| ConnectionPart::of(name, *one).is_some())
                || manifest.services.values().any(|spec| spec.templates.contains_key(name))
        };
        if script.may_reach_other_database || names.iter().any(is_setting) {
            out::note("note: the app's variables or its source may name a database elsewhere");
            of.setup_warning().iter().for_each(|text| out::note(&out::harmless(text)));
            return Ok(None);
        }
        let Some(server) = sql_service(&manifest) else {
            return Ok(Some(Self { service, script, database: None }));
        };
        let (database, path) = (format!("{}/{server}", manifest.app), out::harmless(&script.path));
        deploy_database(server, &path, args, global).await?;
        if table_count(&database, global).await? > 0 {
            out::note(&format!("{database} has the tables of an earlier app, so {path} is not run"));
            return Ok(None);
        }
        Ok(Some(Self { service, script, database: Some(database) }))
    }

    pub(super) async fn run(&self, global: &Global) -> Outcome {
        let (app, path) = (deploy::parse_manifest(Path::new(FILE))?.app, out::harmless(&self.script.path));
        out::note(&format!("running {path} once, to create the tables"));
        let command =
            ["timeout", TIMEOUT_SECONDS, "sh", "-c", &self.script.command].map(str::to_owned).into();
        let (api, service) = (api(global)?, (app.as_str(), self.service.name.as_str()));
        let (exit, lines) = remote_command::run(&api, service, command, None, Output::Messages).await?;
        let has_succeeded = (exit.status, exit.signal) == (0, 0);
        let count = match &self.database {
            Some(database) => Some(table_count(database, global).await?),
            None => None,
        };
        // Many of these scripts print an error, and then exit with 0.
        if count.map_or(!has_succeeded, |count| count == 0) {
            return Err(Failure::failed(format!("{app} is deployed, but {path} has not created its tables"))
                .details(lines)
                .fix(out::harmless(&format!(
                    "correct the cause, and run `{}`",
                    self.service.setup_command().unwrap_or_default()
                ))));
        }
        lines.iter().for_each(|line| out::note(&format!("  {line}")));
        if !has_succeeded {
            out::note(&format!("warning: {path} has failed or not ended, so some tables may be missing"));
        }
        if self.script.has_accounts {
            out::note(&accounts_warning(&path));
        }
        Ok(())
    }
}
