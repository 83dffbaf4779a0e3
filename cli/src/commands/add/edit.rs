//! Adds a database, a volume or a port to a manifest's text, and keeps its comments and layout.

use super::clients::ClientVariables;
use super::template::DatabaseService;
use atoll_model::{RegionName, ServiceName};
use toml_edit::{Array, DocumentMut, InlineTable, Item, RawString, TomlError, Value};

/// The text of a valid manifest.
#[derive(Debug)]
pub(in crate::commands) struct ManifestText {
    document: DocumentMut,
    has_crlf: bool,
}

impl ManifestText {
    pub(in crate::commands) fn parse(text: &str) -> Result<Self, TomlError> {
        Ok(Self { document: text.parse()?, has_crlf: text.contains("\r\n") })
    }

    /// The first one of `[regions]`, in the order of the file.
    pub(super) fn first_region(&self) -> Option<RegionName> {
        self.document.get("regions")?.as_table_like()?.iter().next()?.0.parse().ok()
    }

    /// Returns the text with a service's `port`; `None` if it has one.
    pub(in crate::commands) fn with_port(mut self, service: &ServiceName, port: u16) -> Option<String> {
        let table = child(self.document.get_mut("service")?, service.as_str())?;
        table.get("port").is_none().then(|| insert(table, "port", i64::from(port).into()))?;
        Some(self.with_line_endings(self.document.to_string()))
    }

    /// Returns the text with one more volume of a service, in the style of those that it has.
    pub(in crate::commands) fn with_volume<'a>(
        mut self,
        service: &ServiceName,
        keys: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> Option<String> {
        let table = child(self.document.get_mut("service")?, service.as_str())?;
        let volume = InlineTable::from_iter(keys);
        match child(table, "volume") {
            Some(Item::ArrayOfTables(volumes)) => volumes.push(volume.into_table()),
            Some(volumes) => push(volumes.as_array_mut()?, volume.into()),
            None => insert(table, "volume", Array::from_iter([volume]).into()),
        }
        Some(self.with_line_endings(self.document.to_string()))
    }

    /// Returns the text with a label on each service that can have one.
    pub(in crate::commands) fn with_label(mut self, name: &str, value: &str) -> Option<String> {
        for (_, service) in self.document.get_mut("service")?.as_table_like_mut()?.iter_mut() {
            let is_site = child(service, "static").is_some();
            match child(service, "labels") {
                Some(labels) => insert(labels, name, value.into()),
                None if is_site => {}
                None => insert(service, "labels", InlineTable::from_iter([(name, value)]).into()),
            }
        }
        Some(self.with_line_endings(self.document.to_string()))
    }

    fn with_line_endings(&self, text: String) -> String {
        if self.has_crlf { text.replace("\r\n", "\n").replace('\n', "\r\n") } else { text }
    }

    /// Returns the text with the service, its password, and the variables of each client.
    pub(super) fn with_database(mut self, service: &DatabaseService, clients: &ClientVariables) -> String {
        for (client, variables) in clients {
            let Some(client) = self.document.get_mut("service").and_then(|all| all.get_mut(client.as_str()))
            else {
                continue;
            };
            match child(client, "calls").and_then(Item::as_array_mut) {
                Some(calls) => push(calls, service.name.as_str().into()),
                None => insert(client, "calls", Array::from_iter([service.name.as_str()]).into()),
            }
            match child(client, "env") {
                Some(env) => variables.iter().for_each(|(name, value)| insert(env, name, value.into())),
                None => insert(client, "env", InlineTable::from_iter(variables).into()),
            }
        }
        let (secret, generated) = (service.secret(), InlineTable::from_iter([("generate", true)]));
        let secrets = match self.document.get_mut("secrets") {
            Some(secrets) => {
                insert(secrets, &secret, generated.into());
                String::new()
            }
            None => format!("[secrets]\n{secret} = {generated}\n\n"),
        };
        let edited = self.document.to_string();
        let edited = self.with_line_endings(format!("{}\n\n{secrets}", edited.trim_end()));
        match self.document.get("manifest").and_then(Item::as_integer) {
            // Its scripts must not get carriage returns.
            Some(1) => edited + &service.text(1),
            _ => edited + &self.with_line_endings(service.text(atoll_manifest::VERSION)),
        }
    }
}

/// Unlike [`Item::get_mut`], this does not create the key.
fn child<'a>(table: &'a mut Item, key: &str) -> Option<&'a mut Item> {
    table.as_table_like_mut()?.get_mut(key)
}

/// Adds a key at the end of a table of any style.
fn insert(table: &mut Item, key: &str, value: Value) {
    // The space before `}` belongs to the last value, and would come before the comma.
    if let Some((_, last)) = table.as_inline_table_mut().and_then(|inline| inline.iter_mut().last())
        && last.decor().suffix().and_then(RawString::as_str) == Some(" ")
    {
        last.decor_mut().set_suffix("");
    }
    if let Some(table) = table.as_table_like_mut() {
        table.insert(key, Item::Value(value));
    }
}

/// Adds an element, on a line of its own if the last one has that.
fn push(array: &mut Array, value: Value) {
    let prefix = array.iter().last().and_then(|last| last.decor().prefix()?.as_str());
    let Some(indent) =
        prefix.and_then(|prefix| prefix.rsplit_once('\n')).map(|(_, indent)| indent.to_owned())
    else {
        return array.push(value);
    };
    // What follows the last element, such as its comment, stays on its line.
    let mut rest = String::new();
    if let Some(last) = array.iter_mut().last() {
        rest.extend(last.decor().suffix().and_then(RawString::as_str));
        last.decor_mut().set_suffix("");
    }
    rest.extend(array.trailing().as_str());
    let (comments, closing) = rest.rsplit_once('\n').unwrap_or(("", ""));
    array.push_formatted(value.decorated(format!("{comments}\n{indent}"), ""));
    array.set_trailing(format!("\n{closing}"));
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::args::Database;
    use crate::args::DatabaseRuntime::{self, Host, Image, Provided};
    use std::path::Path;

    const BEFORE: &str = r#"# The shop.
manifest = 1
app      = "shop"

[regions]
was = { min = 1 }   # first
fra = { min = 2 }

[secrets]
key = { generate = true }   # sessions

[service.web]
run   = ["./web"]
calls = [
  "api",  # prices
]
env   = { KEY = "${secret:key}" }   # inline

[service.api]
run   = ["./api"]
calls = ["web"]

[service.api.env]
# Quiet.
LOG = "warn"

[service.dotted]
run   = ["./dotted"]
env.A = "1"

[service.bare]
run = ["./bare"]

# The end.
"#;

    fn added(text: &str, database: Database, runtime: DatabaseRuntime, image: Option<&str>) -> String {
        let text = ManifestText::parse(text).unwrap();
        let (name, region) = ("db".parse().unwrap(), text.first_region().unwrap());
        let service = DatabaseService {
            database,
            name,
            region,
            runtime,
            image: image.map(str::to_owned),
            has_tls: false,
        };
        let client = |name: &str| (name.parse().unwrap(), [("URL".to_owned(), service.url())].into());
        text.with_database(&service, &["web", "api", "dotted", "bare"].map(client).into())
    }

    #[test]
    fn comments_and_layout_stay() {
        let url = "URL = \"postgresql://app:${secret:db-password}@db:5432/app?sslmode=disable\"";
        let expected = BEFORE
            .replace("# sessions\n", "# sessions\ndb-password = { generate = true }\n")
            .replace("# prices\n", "# prices\n  \"db\",\n")
            .replace("key}\" }", &format!("key}}\", {url} }}"))
            .replace("[\"web\"]", "[\"web\", \"db\"]")
            .replace("\"warn\"\n", &format!("\"warn\"\n{url}\n"))
            .replace("env.A = \"1\"\n", &format!("env.A = \"1\"\nenv.{url}\ncalls = [\"db\"]\n"))
            .replace("[\"./bare\"]\n", &format!("[\"./bare\"]\ncalls = [\"db\"]\nenv = {{ {url} }}\n"));
        let own_part = |text: String| text.split_once("# PostgreSQL").unwrap().0.to_owned();
        assert_eq!(own_part(added(BEFORE, Database::Postgres, Host, None)), format!("{expected}\n"));
        let windows = added(&BEFORE.replace('\n', "\r\n"), Database::Postgres, Host, None);
        assert_eq!(own_part(windows), format!("{expected}\n").replace('\n', "\r\n"));
    }

    #[test]
    fn every_variant_has_the_same_programs_and_volume_in_a_few_keys() {
        for database in [Database::Postgres, Database::Redis, Database::Mysql] {
            let official = database.image();
            for (runtime, image) in
                [(Host, None), (Provided, None), (Image, Some(&*official)), (Image, Some("mariadb:11"))]
            {
                let long = added(BEFORE, database, runtime, image).replace("manifest = 1", "manifest = 2");
                let short = added(&BEFORE.replace("manifest = 1", "manifest = 2"), database, runtime, image);
                assert!(short.split_once("[service.db]\n").unwrap().1.lines().count() <= 3, "{short}");
                let [long, short] = [long, short].map(|text| {
                    let manifest = atoll_manifest::parse(&text, "atoll.toml", Path::new("/app"));
                    manifest.unwrap_or_else(|errors| panic!("{errors:?}\n{text}"))
                });
                let [db, inline] =
                    [&short, &long].map(|manifest| &manifest.services[&"db".parse::<ServiceName>().unwrap()]);
                assert_eq!(
                    (&db.image, &db.volumes, &short.builds),
                    (&inline.image, &inline.volumes, &long.builds)
                );
                assert_eq!(db.regions.keys().map(RegionName::as_str).collect::<Vec<_>>(), ["was"]);
                assert_eq!(db.image.is_some(), image.is_some());
            }
        }
    }
}
