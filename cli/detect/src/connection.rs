//! Finds the variables from which a program takes its connection to a database. Many read `DB_HOST` and its like, and
//! no URL.

use crate::connection_part::ConnectionPart;
use crate::folder::{Folder, Repository};
use crate::program::Database;
use crate::{declarations, python};
use std::collections::BTreeMap;

/// How programs that were written for a hosted PostgreSQL ask for TLS, without verification.
const TLS_SETTINGS: [&str; 8] = [
    "rejectUnauthorized",
    "ssl_require=True",
    "ssl_require=not ",
    "sslmode=require",
    "sslmode='require'",
    "sslmode=\"require\"",
    "'sslmode': 'require'",
    "\"sslmode\": \"require\"",
];

/// The further databases of a new Rails 8 app: their keys in `database.yml`, and their variables.
const RAILS_DATABASES: [(&str, &str); 3] =
    [("cache:", "CACHE_DATABASE_URL"), ("queue:", "QUEUE_DATABASE_URL"), ("cable:", "CABLE_DATABASE_URL")];

/// How a program is told about its database.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectionSettings {
    /// The variables that it reads.
    pub variables: BTreeMap<String, ConnectionPart>,
    /// Set if its URLs must name a driver, as in `postgresql+asyncpg`.
    pub scheme: Option<&'static str>,
    /// Whether it may refuse a PostgreSQL without TLS.
    pub requires_tls: bool,
}

impl ConnectionSettings {
    /// Those of the program in a folder of the repository.
    #[must_use]
    pub fn detect(repository: &dyn Repository, folder: &str, database: Database) -> Self {
        Self::of(&Folder::root(repository).below(folder), database)
    }

    pub(crate) fn of(folder: &Folder<'_>, database: Database) -> Self {
        let sources = folder.sources();
        let names = sources.variables().into_iter().chain(declarations::names(folder));
        let parts = names.filter_map(|name| Some((ConnectionPart::of(&name, database)?, name)));
        let mut variables: BTreeMap<_, _> = parts.map(|(part, name)| (name, part)).collect();
        // The driver's option says what a variable is, whatever its name.
        let urls =
            sources.names_after("connectionString: process.env.").filter(|_| database == Database::Postgres);
        variables.extend(
            urls.filter(|name| !name.contains("TEST")).map(|name| (name.to_owned(), ConnectionPart::Url)),
        );
        // Without a host, `DB_NAME` may be the file of SQLite.
        if !variables.values().any(|part| *part == ConnectionPart::Host) {
            variables.retain(|_, part| *part == ConnectionPart::Url);
        }
        variables
            .extend(of_framework(folder, database).into_iter().map(|(name, part)| (name.to_owned(), part)));
        let requires_tls =
            database == Database::Postgres && TLS_SETTINGS.iter().any(|text| sources.contain(text));
        Self { variables, scheme: python::url_scheme(folder, sources, database), requires_tls }
    }
}

/// The variables that a framework reads by itself.
fn of_framework(folder: &Folder<'_>, database: Database) -> Vec<(&'static str, ConnectionPart)> {
    use ConnectionPart::{Driver, Host, JdbcUrl, Name, Password, Port, ServerUrl, Url, User};
    let build =
        folder.first(&["pom.xml", "build.gradle.kts", "build.gradle"]).and_then(|name| folder.read(name));
    let is_spring = build.is_some_and(|text| text.contains("org.springframework.boot"));
    match database {
        Database::Redis if is_spring => vec![("SPRING_DATA_REDIS_URL", Url)],
        Database::Redis => Vec::new(),
        _ if is_spring => vec![
            ("SPRING_DATASOURCE_URL", JdbcUrl),
            ("SPRING_DATASOURCE_USERNAME", User),
            ("SPRING_DATASOURCE_PASSWORD", Password),
        ],
        // Rails gives DATABASE_URL only to its primary database, and creates the others in `db:prepare`.
        Database::Postgres if folder.has("bin/rails") => {
            let text = folder.read("config/database.yml").unwrap_or_default();
            let further =
                RAILS_DATABASES.iter().filter(|(key, _)| text.lines().any(|line| line.trim() == *key));
            further.map(|(_, name)| (*name, ServerUrl)).collect()
        }
        _ if folder.has("artisan") => vec![
            ("DB_CONNECTION", Driver(if database == Database::Mysql { "mysql" } else { "pgsql" })),
            ("DB_HOST", Host),
            ("DB_PORT", Port),
            ("DB_DATABASE", Name),
            ("DB_USERNAME", User),
            ("DB_PASSWORD", Password),
        ],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::ConnectionPart::*;
    use super::*;
    use crate::program::Database::{Mysql, Postgres, Redis};
    use crate::tests::Files;

    #[test]
    fn a_name_has_a_meaning_only_if_all_its_words_are_known() {
        for (name, database, part) in [
            ("DATABASE__HOSTNAME", Postgres, Some(Host)),
            ("PGPASSWORD", Postgres, Some(Password)),
            ("POSTGRES_DB", Postgres, Some(Name)),
            ("PROD_DB_USERNAME", Mysql, Some(User)),
            ("MYSQL_DATABASE_HOST", Mysql, Some(Host)),
            ("MYSQLDATABASE", Mysql, Some(Name)),
            ("SQLALCHEMY_DATABASE_URI", Postgres, Some(Url)),
            ("REDIS_PORT", Redis, Some(Port)),
            ("REDIS_DB", Redis, None),
            ("DB_HOST", Redis, None),
            ("MYSQL_HOST", Postgres, None),
            ("MYSQL_ROOT_PASSWORD", Mysql, None),
            ("TEST_DATABASE_URL", Postgres, None),
            ("MONGO_DB_URL", Postgres, None),
            ("APP_URL", Postgres, None),
            ("APP_PORT", Postgres, None),
        ] {
            assert_eq!(ConnectionPart::of(name, database), part, "{name}");
        }
    }

    #[test]
    fn parts_are_set_only_together_with_a_host() {
        let names = |files: &[(&str, &str)]| {
            Vec::from_iter(ConnectionSettings::detect(&Files(files), ".", Mysql).variables.into_keys())
        };
        let code = ("db.js", "process.env.DB_NAME, process.env.DB_URL");
        assert_eq!(names(&[code]), ["DB_URL"]);
        let pool = Files(&[("db.js", "new Pool({ connectionString: process.env.DATABASE })")]);
        assert_eq!(ConnectionSettings::detect(&pool, ".", Postgres).variables["DATABASE"], Url);
        assert_eq!(names(&[code, (".env.example", "DB_HOST=localhost")]), ["DB_HOST", "DB_NAME", "DB_URL"]);
        let rails = Files(&[("bin/rails", ""), ("config/database.yml", "production:\n  queue:\n")]);
        let variables = ConnectionSettings::detect(&rails, ".", Postgres).variables;
        assert_eq!(Vec::from_iter(variables), [("QUEUE_DATABASE_URL".to_owned(), ServerUrl)]);
        assert!(names(&[("artisan", "")]).contains(&"DB_CONNECTION".to_owned()));
    }

    #[test]
    fn a_program_for_a_hosted_postgresql_requires_tls() {
        let requires = |file| ConnectionSettings::detect(&Files(&[file]), ".", Postgres).requires_tls;
        assert!(requires(("db.js", "new Pool({ ssl: { rejectUnauthorized: false } })")));
        assert!(requires(("settings.py", "dj_database_url.config(ssl_require=True)")));
        assert!(!requires(("settings.py", "dj_database_url.config(ssl_require=False)")));
    }

    #[test]
    fn the_url_for_sqlalchemy_names_the_driver_that_is_installed() {
        for (packages, code, database, scheme) in [
            ("sqlalchemy\nasyncpg\npsycopg2", "create_async_engine(", Postgres, Some("postgresql+asyncpg")),
            ("sqlmodel\npsycopg[binary]", "", Postgres, Some("postgresql+psycopg")),
            ("flask-sqlalchemy\npymysql", "", Mysql, Some("mysql+pymysql")),
            ("sqlalchemy\npsycopg2", "psycopg2.connect(", Postgres, None),
            ("sqlalchemy\ndjango\npsycopg", "", Postgres, None),
            ("asyncpg", "", Postgres, None),
        ] {
            let files = Files(&[("requirements.txt", packages), ("db.py", code)]);
            assert_eq!(ConnectionSettings::detect(&files, ".", database).scheme, scheme, "{packages}");
        }
    }
}
