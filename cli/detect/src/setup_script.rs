//! Finds the script that creates the tables of an app without migrations. Such a script often drops them first, so it can't
//! be a release command.

use crate::folder::Folder;
use crate::program::{Program, SetupScript, quoted};
use crate::sources::Sources;

/// Words in the names of such scripts. Those that come first create tables more often than they only fill them.
const NAME_WORDS: &[&str] =
    &["init", "setup", "create", "schema", "table", "migrat", "sync", "populate", "seed"];
/// How a script creates tables, in lower case.
const SIGNS: &[&str] =
    &["create table", "executescript(", "schema.sql", "create_all(", "sequelize.sync(", ".synchronize("];
/// Words in the settings of hosts that are no databases.
const OTHER_HOSTS: &[&str] = &["mail", "smtp", "allowed", "trusted"];
/// How a module exports functions, so that running it may do nothing.
const EXPORTS: &[&str] = &["module.exports", "\nexport "];

pub(crate) fn detect(folder: &Folder<'_>, program: &Program) -> Option<SetupScript> {
    if !program.release_command.is_empty() || program.site.is_some() {
        return None;
    }
    let (sources, runtime) = (folder.sources(), program.runtime.as_ref()?.name);
    let (path, code, command) =
        script(folder, sources, runtime).or_else(|| flask_command(sources, program))?;
    let mut lines = sources.files().flat_map(|(_, code)| code.lines());
    let may_reach_other_database = folder.uploads(".env") || lines.any(names_remote_server);
    Some(SetupScript {
        path: path.to_owned(),
        command,
        may_reach_other_database,
        has_accounts: has_accounts(code),
    })
}

/// Returns the path, the code and the command.
fn script<'s>(
    folder: &Folder<'_>,
    sources: &'s Sources,
    runtime: &str,
) -> Option<(&'s str, &'s str, String)> {
    let has_sign = |code: &str| SIGNS.iter().any(|sign| code.to_ascii_lowercase().contains(sign));
    let with_signs = Vec::from_iter(sources.files().filter(|(_, code)| has_sign(code)).map(|(path, _)| path));
    let scripts = sources.files().filter(|(path, code)| {
        let reaches = |other: &&str| other == path || code.contains(&format!("./{}.js", stem(other)));
        rank(path).is_some() && with_signs.iter().any(reaches) && is_standalone(path, code, sources)
    });
    let ranked =
        scripts.filter_map(|(path, code)| Some((rank(path), path, code, runner(path, runtime, folder)?)));
    let (_, path, code, runner) = ranked.min()?;
    // In a subfolder, a script of Python would not find the app's modules.
    let search_path =
        if runtime == "python" && path.contains('/') { "PYTHONPATH=.:$PYTHONPATH " } else { "" };
    let argument = if code.contains("process.argv[2]") { " \"$DATABASE_URL\"" } else { "" };
    Some((path, code, format!("{search_path}{runner} ./{}{argument}", quoted(path))))
}

/// The same for the command `init-db` of Flask's tutorial.
fn flask_command<'s>(sources: &'s Sources, program: &Program) -> Option<(&'s str, &'s str, String)> {
    let is_command = |code: &str| code.replace('\'', "\"").contains(".command(\"init-db\")");
    let (path, code) = sources.files().find(|(_, code)| is_command(code))?;
    let app = program.run.get(1).filter(|_| program.run[0] == "gunicorn")?;
    Some((path, code, format!("FLASK_APP={} flask init-db", quoted(app))))
}

/// Whether a line has the URL or the host of a database that is not on the developer's machine.
fn names_remote_server(line: &str) -> bool {
    let line = line.to_ascii_lowercase();
    let is_url =
        line.contains("://") && ["postgres", "mysql", "mariadb"].iter().any(|name| line.contains(name));
    let hosts = match is_url {
        true => Vec::from_iter(line.split("://").skip(1).filter_map(|rest| rest.rsplit('@').next())),
        false if line.contains("host") && !OTHER_HOSTS.iter().any(|word| line.contains(word)) => {
            line.split(['"', '\'', '`']).skip(1).step_by(2).collect()
        }
        false => Vec::new(),
    };
    let names = hosts.into_iter().filter_map(|rest| {
        rest.split(|char: char| !char.is_ascii_alphanumeric() && !".-".contains(char)).next()
    });
    names
        .filter(|name| !["127.0.0.1", "0.0.0.0"].contains(name))
        .any(|name| name.trim_matches('.').contains('.'))
}

pub(crate) fn has_accounts(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    text.contains("password") && (text.contains("insert into") || text.contains("from stdin"))
}

fn stem(path: &str) -> &str {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.rsplit_once('.').map_or(name, |(stem, _)| stem)
}

fn rank(path: &str) -> Option<usize> {
    let name = stem(path).to_ascii_lowercase();
    let is_migration = path.split('/').any(|folder| folder == "migrations");
    NAME_WORDS.iter().position(|word| name.contains(word) && !name.starts_with("__") && !is_migration)
}

/// Whether the file does its work when it is run. One that the app imports needs no further run.
fn is_standalone(path: &str, code: &str, sources: &Sources) -> bool {
    if ["__main__", "require.main"].iter().any(|guard| code.contains(guard)) {
        return true;
    }
    let name = stem(path);
    let imports =
        [format!("/{name}\""), format!("/{name}'"), format!("{name} import "), format!("import {name}\n")];
    !EXPORTS.iter().any(|export| code.contains(export))
        && !imports.iter().any(|import| sources.contain(import))
}

fn runner(path: &str, runtime: &str, folder: &Folder<'_>) -> Option<&'static str> {
    match (runtime, path.rsplit('.').next()?) {
        ("python", "py") => Some("python3"),
        ("node", "js" | "cjs" | "mjs") => Some("node"),
        ("node", "ts") => crate::node::typescript_runner(folder),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::check;

    #[test]
    fn cases() {
        let node = ("package.json", r#"{"dependencies":{"pg":"8"},"devDependencies":{"tsx":"4"}}"#);
        let (app, tables) = (("app.js", ""), "query('DROP TABLE a; CREATE TABLE a (b int)')");
        let flask = ("app.py", "import sqlite3\napp = Flask('a')");
        check(&[
            (&[node, app, ("db/populatedb.js", tables)], &["setup: node ./db/populatedb.js\n", "!release"]),
            (&[node, app, ("db/seed.js", tables), ("db/initDb.ts", tables)], &["tsx ./db/initDb.ts"]),
            (&[node, app, ("seed.js", "CREATE TABLE; connect(process.argv[2])")], &["$DATABASE_URL"]),
            (&[node, ("app.js", "require('./db/init')"), ("db/init.js", tables)], &["!setup:"]),
            (&[node, app, ("db/init.js", "module.exports = 'CREATE TABLE a'")], &["!setup:"]),
            (&[node, app, ("db/queries.js", tables), ("seed.js", "INSERT INTO a")], &["!setup:"]),
            (&[node, app, ("migrations/1-create.js", tables)], &["!setup:"]),
            (
                &[node, app, ("db/init.js", "import './reset.js'"), ("db/reset.js", tables)],
                &["node ./db/init.js"],
            ),
            (&[node, app, ("seed.js", tables), (".env", "")], &["may reach another"]),
            (&[flask, ("init_db.py", "db.executescript(text)")], &["setup: python3 ./init_db.py"]),
            (&[flask, ("db.py", "@click.command('init-db')")], &["FLASK_APP='app:app' flask init-db"]),
        ]);
    }

    #[test]
    fn a_server_in_the_source_counts_unless_it_is_local() {
        for (line, is_remote) in [
            ("url = 'postgresql://me:a@b@ep-1.neon.tech/shop'", true),
            ("url = 'mysql+pymysql://10.0.0.5/shop'", true),
            ("  host: process.env.DB_HOST || \"db.example.com\",", true),
            ("url = 'postgres://me.too:secret@localhost:5432/shop.v2'", false),
            ("url = `postgres://${user}@${config.host}/shop`", false),
            ("app.run(host='0.0.0.0')", false),
            ("allowedHosts: ['shop.example.com']", false),
            ("host: 'smtp.example.com'", false),
        ] {
            assert_eq!(super::names_remote_server(line), is_remote, "{line}");
        }
    }
}
