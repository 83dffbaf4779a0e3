//! The manifest text of each database.
//!
//! In a template, `@word@` is a placeholder, and a line that begins with `?VARIANT ` is only for that variant: `image` or
//! `program`, which is either `host` or `provided`; `mysql` or `mariadb`; `inline` for a manifest's own text, or else `merged`;
//! and `tls` for a server that needs a certificate.

/// The label of a service with the major version of its PostgreSQL, where the manifest shows that.
pub const VERSION_LABEL: &str = "database_version";

/// A database server that Atoll can run.
#[derive(Debug)]
pub struct DatabaseEngine {
    /// Its name in manifests, which is also that of its official image.
    pub name: &'static str,
    /// The version of a new database. It pins the format of the data files.
    pub version: &'static str,
    template: &'static str,
    /// The options on which its checks, its backups or its password depend.
    pub(super) fixed_settings: &'static [&'static str],
}

pub(super) const ENGINES: [DatabaseEngine; 3] = [
    DatabaseEngine {
        name: "postgres",
        version: "17",
        template: include_str!("postgres.toml.in"),
        fixed_settings: &[
            "port",
            "listen_addresses",
            "data_directory",
            "config_file",
            "hba_file",
            "archive_mode",
            "archive_command",
            "archive_library",
            "wal_segment_size",
        ],
    },
    DatabaseEngine {
        name: "redis",
        version: "8",
        template: include_str!("redis.toml.in"),
        fixed_settings: &[
            "port",
            "bind",
            "dir",
            "requirepass",
            "daemonize",
            "appendonly",
            "appenddirname",
            "appendfilename",
        ],
    },
    DatabaseEngine {
        name: "mysql",
        version: "8.4",
        template: include_str!("mysql.toml.in"),
        fixed_settings: &["port", "bind_address", "datadir", "socket", "init_file", "user"],
    },
];

impl DatabaseEngine {
    /// Finds an engine by its name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        ENGINES.iter().find(|engine| engine.name == name)
    }
}

/// Where a database's programs come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DatabasePrograms {
    /// This image, which is based on the official one.
    Image(String),
    /// This version, from conda-forge.
    Provided(String),
    /// The packages of the hosts.
    Host,
}

/// The parameters of a database's service.
#[derive(Debug)]
pub struct DatabaseTemplate<'a> {
    /// Its server.
    pub engine: &'static DatabaseEngine,
    /// The service's name.
    pub name: &'a str,
    /// The source of its programs.
    pub programs: DatabasePrograms,
    /// The size of its volume.
    pub size: Option<String>,
    /// Further arguments of its server.
    pub arguments: Vec<String>,
}

impl DatabaseTemplate<'_> {
    /// The name of the secret with the password of a database's service.
    #[must_use]
    pub fn secret(service: &str) -> String {
        format!("{service}-password")
    }

    /// Whether the settings turn PostgreSQL's TLS on, and name no certificate.
    fn needs_certificate(&self) -> bool {
        let arguments = Vec::from_iter(self.arguments.iter().map(|argument| argument.to_lowercase()));
        let is_on =
            |argument: &String| matches!(argument.strip_prefix("--ssl="), Some("on" | "true" | "yes" | "1"));
        arguments.iter().any(is_on)
            && !arguments.iter().any(|argument| argument.replace('-', "_").starts_with("__ssl_cert_file="))
    }

    /// The service's tables. With a region, they are complete, and can stand in a manifest.
    #[must_use]
    pub fn text(&self, region: Option<&str>) -> String {
        let (mut variants, image, version) = match &self.programs {
            DatabasePrograms::Image(image) => (vec!["image"], image.as_str(), ""),
            DatabasePrograms::Provided(version) => (vec!["program", "provided"], "", version.as_str()),
            DatabasePrograms::Host => (vec!["program", "host"], "", ""),
        };
        // Debian has MariaDB in place of MySQL.
        let is_mariadb = self.programs == DatabasePrograms::Host || image.contains("mariadb");
        variants.push(if is_mariadb { "mariadb" } else { "mysql" });
        variants.push(if region.is_some() { "inline" } else { "merged" });
        variants.extend(self.needs_certificate().then_some("tls"));
        let lines = self.engine.template.split_inclusive('\n').filter_map(|line| {
            match line.strip_prefix('?').and_then(|rest| rest.split_once(' ')) {
                Some((variant, line)) => variants.contains(&variant).then_some(line),
                None => Some(line),
            }
        });
        let [server, client] = if is_mariadb { ["mariadbd", "mariadb"] } else { ["mysqld", "mysql"] };
        let size = self.size.as_deref().map(|size| format!(", size = {}", quoted(size)));
        // The word after a shell's script is its name.
        let name = (!self.arguments.is_empty()).then_some(self.engine.name);
        let arguments = name.into_iter().chain(self.arguments.iter().map(String::as_str));
        let arguments =
            Vec::from_iter(arguments.map(|word| format!(", {}", quoted(&word.replace('$', "$$")))));
        // The tag of another image may have any number.
        let is_known = ["postgres:", "postgis:", ":pg", "-pg"].iter().any(|part| image.contains(part));
        let major = postgres_major(image)
            .filter(|major| is_known && (9..100).contains(major))
            .or_else(|| leading_number(version));
        let major =
            major.filter(|_| region.is_none()).map(|major| format!(", {VERSION_LABEL} = \"{major}\""));
        let size_bytes = self.size.as_deref().and_then(|size| atoll_model::size::parse_size(size).ok());
        let values = [
            ("@major@", major.as_deref().unwrap_or_default()),
            ("@name@", self.name),
            ("@region@", region.unwrap_or_default()),
            ("@secret@", &Self::secret(self.name)),
            ("@unprivileged@", if image.is_empty() { "$$unprivileged " } else { "" }),
            ("@server@", server),
            ("@client@", client),
            ("@version@", version),
            ("@path@", postgres_volume(image)),
            ("@image@", &quoted(image)),
            ("@size_mib@", &(size_bytes.unwrap_or(0) >> 20).to_string()),
            ("@size@", &size.unwrap_or_default()),
            ("@settings@", &arguments.concat()),
        ];
        values
            .iter()
            .fold(lines.collect(), |text: String, (placeholder, value)| text.replace(placeholder, value))
    }
}

fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

fn leading_number(text: &str) -> Option<u32> {
    text.split(|char: char| !char.is_ascii_digit()).next()?.parse().ok()
}

/// The major version in a tag such as `17.2-alpine` or `0.8.0-pg17`.
fn postgres_major(image: &str) -> Option<u32> {
    let (_, tag) = image.split('@').next()?.rsplit('/').next()?.split_once(':')?;
    leading_number(tag.rsplit("pg").next()?)
}

/// The volume that an image of PostgreSQL declares. It has moved with version 18.
fn postgres_volume(image: &str) -> &'static str {
    if postgres_major(image).is_some_and(|major| major < 18) {
        "/var/lib/postgresql/data"
    } else {
        "/var/lib/postgresql"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_volume_is_where_the_image_declares_it() {
        for image in
            ["postgres:17", "postgis/postgis:16-3.4", "a.example:5000/timescaledb:2.17.2-pg17@sha256:1"]
        {
            assert_eq!(postgres_volume(image), "/var/lib/postgresql/data", "{image}");
        }
        for image in ["postgres:18.1-alpine", "pgvector/pgvector:pg18", "postgres", "a.example:5000/postgres"]
        {
            assert_eq!(postgres_volume(image), "/var/lib/postgresql", "{image}");
        }
    }
}
