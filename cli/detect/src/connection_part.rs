//! Reads the meaning of a variable for a database from its name.

use crate::program::Database;

/// Words of a name that say nothing about its meaning.
const FILLERS: &[&str] = &["APP", "PROD", "PRODUCTION", "SQLALCHEMY", "DJANGO", "FLASK"];
const SQL_WORDS: &[&str] = &["DB", "DATABASE", "SQL", "RDS", "TYPEORM"];

/// The meaning of a variable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionPart {
    /// All parts, as a URL.
    Url,
    /// A URL without the database's name, which the program has in its own configuration.
    ServerUrl,
    /// The address and the database's name, as JDBC takes them.
    JdbcUrl,
    /// The server's name.
    Host,
    /// The server's port.
    Port,
    /// The user that signs in.
    User,
    /// That user's password.
    Password,
    /// The name of the database within the server.
    Name,
    /// The program's word for this kind of server.
    Driver(&'static str),
}

impl ConnectionPart {
    /// The meaning of a name. One with a word that is unknown here, such as `TEST_DB_HOST`, is of another database.
    #[must_use]
    pub fn of(name: &str, database: Database) -> Option<Self> {
        let (own, driver): (&[&str], _) = match database {
            Database::Postgres => (&["POSTGRES", "POSTGRESQL", "PG", "PSQL"], "postgres"),
            Database::Mysql => (&["MYSQL", "MARIADB"], "mysql"),
            Database::Redis => (&["REDIS"], "redis"),
        };
        let is_sql = database != Database::Redis;
        // `PGHOST` and `MYSQLHOST` have no underscore.
        let joined = own
            .iter()
            .find_map(|word| Some([*word, name.strip_prefix(word).filter(|rest| !rest.contains('_'))?]));
        let words = joined.map_or_else(|| Vec::from_iter(name.split('_')), Vec::from);
        let words =
            Vec::from_iter(words.into_iter().filter(|word| !word.is_empty() && !FILLERS.contains(word)));
        let is_subject = |word: &&&str| own.contains(word) || (is_sql && SQL_WORDS.contains(word));
        let subjects = Some(words.iter().take_while(is_subject).count()).filter(|count| *count > 0)?;
        Some(match words[subjects..].join("_").as_str() {
            "HOST" | "HOSTNAME" | "SERVER" => Self::Host,
            "PORT" => Self::Port,
            "USER" | "USERNAME" | "USER_NAME" => Self::User,
            "PASSWORD" | "PASS" | "PASSW" | "PASSWD" | "PWD" | "PW" => Self::Password,
            "NAME" | "DBNAME" if is_sql => Self::Name,
            "" if is_sql && words.last().is_some_and(|word| ["DB", "DATABASE"].contains(word)) => Self::Name,
            "URL" | "URI" | "CONNECTION_STRING" | "CONNECTION_URL" | "PRISMA_URL" | "URL_NON_POOLING" => {
                Self::Url
            }
            // That of Go's driver for MySQL is no URL.
            "DSN" if database == Database::Postgres => Self::Url,
            "DIALECT" | "TYPE" if is_sql => Self::Driver(driver),
            _ => return None,
        })
    }
}
