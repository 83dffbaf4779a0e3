//! Finds the SQL files that create the tables of an app without migrations.

use crate::folder::{Folder, Repository};
use crate::sources::Sources;
use std::path::Path;

const SKIPPED: &[&str] =
    &["node_modules", "vendor", "venv", "target", "examples", "test", "tests", "__tests__", "e2e"];
/// A tool that keeps track of its migrations fails on a table that exists already.
const MIGRATION_FOLDERS: &[&str] = &["migrations", "migration", "migrate", "alembic", "drizzle", "prisma"];
/// With these, an app's models make its tables, and a file beside them may be outdated.
const MODEL_SYNCS: &[&str] =
    &["create_all", "sequelize.sync(", "AutoMigrate(", "synchronize: true", "ddl-auto"];
const COMPOSE_FILES: &[&str] = &["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];

/// The SQL for an empty database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schema {
    /// The files, in the order in which they run.
    pub paths: Vec<String>,
    /// Their statements.
    pub sql: String,
}

impl Schema {
    /// The scripts that a Compose file gives its database, or else the one file that creates tables.
    #[must_use]
    pub fn detect(repository: &dyn Repository) -> Option<Self> {
        let root = Folder::root(repository);
        let mut files = sql_files(&root)?;
        match initial_scripts(&root) {
            Some(mounted) => {
                let mounted = mounted.trim_start_matches("./").trim_end_matches('/');
                files.retain(|(path, _)| {
                    path == mounted || path.rsplit_once('/').is_some_and(|(folder, _)| folder == mounted)
                });
            }
            None => {
                files.retain(|(path, text)| {
                    creates_tables(text) && !path.contains("backup") && !path.contains("dump")
                });
                if files.len() > 1 {
                    files.retain(|(path, _)| path.rsplit('/').next() == Some("schema.sql"));
                }
                (files.len() == 1).then_some(())?;
            }
        }
        files.iter().any(|(_, text)| creates_tables(text)).then_some(())?;
        let sources = root.sources();
        let mut sql: String = files.iter().map(|(_, text)| terminated(text)).collect();
        sql.extend(session_table(sources, &sql));
        let schema = Self { paths: files.into_iter().map(|(path, _)| path).collect(), sql };
        (!MODEL_SYNCS.iter().any(|call| sources.contain(call))).then_some(schema)
    }

    /// Whether it may create accounts, whose passwords every reader of the repository knows.
    #[must_use]
    pub fn has_accounts(&self) -> bool {
        crate::setup_script::has_accounts(&self.sql)
    }
}

/// The statement for the table that connect-pg-simple expects, unless the app creates that itself.
fn session_table(sources: &Sources, sql: &str) -> Option<String> {
    let is_created = sources.contain("createTableIfMissing")
        || sql.split(|char: char| !char.is_alphanumeric()).any(|word| word.eq_ignore_ascii_case("sid"));
    let mut named = sources.files().filter(|(_, code)| code.contains("connect-pg-simple"));
    let (_, code) = named.next().filter(|_| !is_created)?;
    let name = code.split_once("tableName").and_then(|(_, rest)| rest.split(['"', '\'']).nth(1));
    let name = name.filter(|name| name.chars().all(|char| char.is_ascii_alphanumeric() || char == '_'));
    Some(format!(
        "CREATE TABLE IF NOT EXISTS \"{}\" (sid varchar PRIMARY KEY, sess json NOT NULL, expire timestamp(6) NOT NULL);\n",
        name.unwrap_or("session")
    ))
}

/// The path that a Compose file mounts for the first start of a database's official image.
pub(crate) fn initial_scripts(root: &Folder<'_>) -> Option<String> {
    let text = root.read(root.first(COMPOSE_FILES)?)?;
    let mut mounts = text.lines().filter_map(|line| line.trim_start().strip_prefix('-'));
    let (source, _) = mounts.find_map(|mount| mount.split_once(":/docker-entrypoint-initdb.d"))?;
    Some(source.trim_start_matches([' ', '"', '\'']).to_owned())
}

/// The paths and texts of the files that are not ignored; `None` if the app has migrations.
fn sql_files(root: &Folder<'_>) -> Option<Vec<(String, String)>> {
    let ignored = root.read(".gitignore").unwrap_or_default();
    // A pattern for all SQL files hides the folders too, where nothing else is looked for.
    let is_ignored = |path: &Path| {
        let names = [path.as_os_str(), path.file_name().unwrap_or_default(), "*.sql".as_ref()];
        ignored.lines().any(|line| names.contains(&line.trim().trim_matches('/').as_ref()))
    };
    let mut files = Vec::new();
    for path in root.paths(SKIPPED) {
        let places = Vec::from_iter(Path::new(&path).ancestors().filter(|place| !place.is_empty()));
        if places.iter().skip(1).any(|folder| is_ignored(folder)) {
            continue;
        }
        if MIGRATION_FOLDERS.iter().any(|name| Path::new(&path).ends_with(name)) {
            return None;
        }
        if path.ends_with(".sql") && !is_ignored(path.as_ref()) {
            files.extend(root.read(&path).map(|text| (path, text)));
        }
    }
    Some(files)
}

/// `AUTOINCREMENT` is only SQLite's.
fn creates_tables(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    text.contains("create table") && !text.contains("autoincrement")
}

/// Clients run a file's last statement without its `;`, and an import takes that for a file that is cut off.
fn terminated(text: &str) -> String {
    let mut code = text.lines().map(|line| line.split("--").next().unwrap_or_default().trim());
    let is_open = code.rfind(|line| !line.is_empty()).is_some_and(|line| line.ends_with(')'));
    format!("{text}\n{}", if is_open { ";\n" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Files;

    #[test]
    fn only_a_clear_case_is_a_schema() {
        let paths =
            |files: &[(&str, &str)]| Schema::detect(&Files(files)).map(|schema| schema.paths.join(" "));
        let table = "create table users (password text)";
        let (schema, other) = (("db/schema.sql", table), ("old.sql", table));
        assert_eq!(paths(&[other, ("queries.sql", "SELECT 1")]).as_deref(), Some("old.sql"));
        assert_eq!(paths(&[other, schema]).as_deref(), Some("db/schema.sql"));
        for files in [
            &[other, ("new.sql", table)][..],
            &[("backup.sql", table)],
            &[("tests/schema.sql", table)],
            &[other, (".gitignore", "*.sql")],
            &[schema, (".gitignore", "/db/")],
            &[schema, ("db/migrations/1.sql", "")],
            &[schema, ("app.py", "db.create_all()")],
            &[("schema.sql", "CREATE TABLE a (id INTEGER PRIMARY KEY AUTOINCREMENT);")],
        ] {
            assert_eq!(paths(files), None, "{files:?}");
        }
        let sql = |code| {
            Schema::detect(&Files(&[schema, ("app.js", code)])).map(|schema| schema.sql).unwrap_or_default()
        };
        assert!(sql("require('connect-pg-simple')({ tableName: 'visits' })").contains("\"visits\" (sid"));
        assert!(!sql("require('connect-pg-simple')({ createTableIfMissing: true })").contains("sid"));
        let compose = ("compose.yaml", "      - './init/:/docker-entrypoint-initdb.d:ro'");
        let seed = ("init/2.sql", "INSERT INTO users VALUES ('a'); -- admin");
        let found = Schema::detect(&Files(&[compose, schema, seed, ("init/1.sql", table)]));
        assert_eq!(found.as_ref().map(|schema| &*schema.sql), Some(&*format!("{table}\n;\n{}\n", seed.1)));
        assert!(found.is_some_and(|schema| schema.has_accounts()));
    }
}
