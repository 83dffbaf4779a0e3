//! The manifest text of a new database, and the variables of its clients.

use crate::args::{Database, DatabaseRuntime};
use atoll_detect::ConnectionPart;
use atoll_manifest::{DatabaseEngine, DatabasePrograms, DatabaseTemplate};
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
    /// Whether it offers TLS, for a client that insists on it.
    pub has_tls: bool,
}

impl DatabaseService {
    /// The name of the secret with its password.
    pub(super) fn secret(&self) -> String {
        DatabaseTemplate::secret(self.name.as_str())
    }

    /// The variable that `calls` sets for it. That has no password.
    pub(super) fn call_variable(&self) -> String {
        format!("{}_URL", self.name.as_str().to_uppercase().replace('-', "_"))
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
                // The mesh encrypts, and Go's lib/pq would insist on TLS. SQLAlchemy's other drivers refuse the option.
                let is_libpq = self.database == Database::Postgres && scheme.is_none();
                let options = if is_libpq { "?sslmode=disable" } else { "" };
                format!("{}://{user}:{password}@{host}:{port}{path}{options}", scheme.unwrap_or(usual))
            }
            ConnectionPart::ServerUrl => format!("{usual}://{user}:{password}@{host}:{port}"),
            ConnectionPart::JdbcUrl => format!("jdbc:{usual}://{host}:{port}{path}"),
            ConnectionPart::Host => host.to_string(),
            ConnectionPart::Port => port.to_string(),
            ConnectionPart::User => user.to_owned(),
            ConnectionPart::Password => password,
            ConnectionPart::Name => path.trim_start_matches('/').to_owned(),
            ConnectionPart::Driver(name) => name.to_owned(),
        }
    }

    /// Its table in a manifest of this version.
    pub(super) fn text(&self, manifest_version: u8) -> String {
        let Self { name, region, .. } = self;
        let engine @ DatabaseEngine { version, .. } = self.database.engine();
        let programs = match (&self.image, self.runtime) {
            (Some(image), _) => DatabasePrograms::Image(image.clone()),
            (None, DatabaseRuntime::Host) => DatabasePrograms::Host,
            (None, _) => DatabasePrograms::Provided((*version).to_owned()),
        };
        if manifest_version < 2 {
            // COMPAT(3a0bc0ae): earlier clients must be able to read the file, and scripts may edit its `run`.
            let (name, size, arguments) = (name.as_str(), None, Vec::new());
            return DatabaseTemplate { engine, name, programs, size, arguments }.text(Some(region.as_str()));
        }
        let (keys, image) = match programs {
            DatabasePrograms::Image(image) if image != self.database.image() => {
                (String::new(), format!("image    = {}\n", toml_edit::Value::from(image)))
            }
            DatabasePrograms::Image(_) => (format!(r#", version = "{version}""#), String::new()),
            DatabasePrograms::Provided(_) => {
                (format!(r#", version = "{version}", runtime = "provided""#), String::new())
            }
            DatabasePrograms::Host => (r#", runtime = "host""#.to_owned(), String::new()),
        };
        let settings = if self.has_tls { r#", settings = { ssl = "on" }"# } else { "" };
        format!(
            "[service.{name}]\ndatabase = {{ engine = \"{}\"{keys}{settings} }}\n{image}region   = \"{region}\"\n",
            engine.name
        )
    }
}

impl Database {
    fn engine(self) -> &'static DatabaseEngine {
        let name = match self {
            Self::Postgres => "postgres",
            Self::Redis => "redis",
            Self::Mysql => "mysql",
        };
        DatabaseEngine::named(name).expect("the manifest knows all three")
    }

    /// The official image.
    pub(super) fn image(self) -> String {
        let DatabaseEngine { name, version, .. } = self.engine();
        format!("{name}:{version}")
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
