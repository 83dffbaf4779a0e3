//! The manifest text of each database.
//!
//! In a template, `@word@` is a placeholder, and a line that begins with `?VARIANT ` is only for that variant: `image` or
//! `program`, which is either `host` or `provided`; and `mysql` or `mariadb`.

use crate::args::{Database, DatabaseRuntime};
use atoll_detect::ConnectionPart;
use atoll_model::{RegionName, ServiceName};

/// A database, as a service of an app.
#[derive(Debug)]
pub(super) struct DatabaseService {
    pub database: Database,
    pub name: ServiceName,
    pub region: RegionName,
    pub runtime: DatabaseRuntime,
    /// Set with [`DatabaseRuntime::Image`].
    pub image: Option<String>,
}

impl DatabaseService {
    /// The name of the secret with its password.
    pub(super) fn secret(&self) -> String {
        format!("{}-password", self.name)
    }

    pub(super) fn url(&self) -> String {
        self.value(ConnectionPart::Url, None)
    }

    /// The value of a client's variable. `scheme` replaces the usual one of its URL.
    pub(super) fn value(&self, part: ConnectionPart, scheme: Option<&str>) -> String {
        let (host, password) = (&self.name, format!("${{secret:{}}}", self.secret()));
        let (usual, user, port, path) = match self.database {
            Database::Postgres => ("postgresql", "app", 5432, "/app"),
            Database::Redis => ("redis", "default", 6379, ""),
            Database::Mysql => ("mysql", "app", 3306, "/app"),
        };
        match part {
            ConnectionPart::Url => {
                format!("{}://{user}:{password}@{host}:{port}{path}", scheme.unwrap_or(usual))
            }
            ConnectionPart::JdbcUrl => format!("jdbc:{usual}://{host}:{port}{path}"),
            ConnectionPart::Host => host.to_string(),
            ConnectionPart::Port => port.to_string(),
            ConnectionPart::User => user.to_owned(),
            ConnectionPart::Password => password,
            ConnectionPart::Name => path.trim_start_matches('/').to_owned(),
            ConnectionPart::Driver(name) => name.to_owned(),
        }
    }

    /// Its tables in the manifest.
    pub(super) fn text(&self) -> String {
        let template = match self.database {
            Database::Postgres => include_str!("templates/postgres.toml.in"),
            Database::Redis => include_str!("templates/redis.toml.in"),
            Database::Mysql => include_str!("templates/mysql.toml.in"),
        };
        // Debian has MariaDB in place of MySQL.
        let is_mariadb = self.runtime == DatabaseRuntime::Host
            || self.image.as_ref().is_some_and(|image| image.contains("mariadb"));
        let mut variants = match self.runtime {
            DatabaseRuntime::Image => vec!["image"],
            DatabaseRuntime::Provided => vec!["program", "provided"],
            DatabaseRuntime::Host => vec!["program", "host"],
        };
        variants.push(if is_mariadb { "mariadb" } else { "mysql" });
        let lines = template.split_inclusive('\n').filter_map(|line| {
            match line.strip_prefix('?').and_then(|rest| rest.split_once(' ')) {
                Some((variant, line)) => variants.contains(&variant).then_some(line),
                None => Some(line),
            }
        });
        let [server, client] = if is_mariadb { ["mariadbd", "mariadb"] } else { ["mysqld", "mysql"] };
        let values = [
            ("@name@", self.name.as_str()),
            ("@region@", self.region.as_str()),
            ("@secret@", &self.secret()),
            ("@unprivileged@", if self.image.is_some() { "" } else { "$$unprivileged " }),
            ("@server@", server),
            ("@client@", client),
            ("@image@", &toml_edit::Value::from(self.image.as_deref().unwrap_or_default()).to_string()),
        ];
        values
            .iter()
            .fold(lines.collect(), |text: String, (placeholder, value)| text.replace(placeholder, value))
    }
}

impl Database {
    /// The official image. Its tag pins the format of the data files.
    pub(super) const fn image(self) -> &'static str {
        match self {
            Self::Postgres => "postgres:17",
            Self::Redis => "redis:8",
            Self::Mysql => "mysql:8.4",
        }
    }

    /// Debian's packages with its programs.
    pub(super) const fn package(self) -> &'static str {
        match self {
            Self::Postgres => "postgresql",
            Self::Redis => "redis-server",
            Self::Mysql => "mariadb-server mariadb-backup",
        }
    }

    pub(super) fn service_name(self) -> ServiceName {
        let name = if self == Self::Redis { "cache" } else { "db" };
        name.parse().expect("both are names")
    }

    pub(in crate::commands) const fn title(self) -> &'static str {
        match self {
            Self::Postgres => "PostgreSQL",
            Self::Redis => "Redis",
            Self::Mysql => "MySQL",
        }
    }

    pub(in crate::commands) const fn variable(self) -> &'static str {
        match self {
            Self::Postgres | Self::Mysql => "DATABASE_URL",
            Self::Redis => "REDIS_URL",
        }
    }
}
