//! Parses `[service.NAME.database]`, and adds the keys of the database's template to the service (decision 125).

mod template;

pub use template::{DatabaseEngine, DatabasePrograms, DatabaseTemplate, VERSION_LABEL};

use super::error::Problems;
use super::keys::service::DATABASE;
use super::section::Section;
use atoll_model::names::ServiceName;
use std::ops::Range;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

const KEY: &str = "database";
const SETTINGS_MAX: usize = 100;
/// The keys with which a database would lose its data, its backups or its only instance, each with the alternative.
const FIXED_KEYS: &[(&[&str], &str)] = &[
    (&["run", "entrypoint", "args"], "give the server's options in `database.settings`"),
    (&["volume"], "it has a volume, whose size is `database.size`"),
    (&["regions", "scale", "sleep"], "it has one instance, in `region`"),
    (&["port", "protocol", "files", "static", "endpoints", "discover", "schedule"], "take it out"),
];

/// The tables of a database's service, as text.
#[derive(Debug)]
pub(super) struct Expansion {
    service: String,
    text: String,
    /// The place of `database`, at which errors in the text are shown.
    span: Range<usize>,
}

/// Reads the services that are databases.
pub(super) fn read(root: &Section<'_, '_>, problems: &mut Problems<'_>) -> Vec<Expansion> {
    let Some(services) = root.get("service").and_then(|value| value.get_ref().as_table()) else {
        return Vec::new();
    };
    let all = root.within("service", services, 0..0);
    let expansion = |name: &str| {
        // Other faults of a service are reported when it is read.
        name.parse::<ServiceName>().ok()?;
        let service = all.within(name, all.get(name)?.get_ref().as_table()?, all.span_of(name)?);
        let span = service.span_of(KEY)?;
        let text = read_template(name, &service, problems)?.text(None);
        Some(Expansion { service: name.to_owned(), text, span })
    };
    all.keys().filter_map(expansion).collect()
}

fn read_template<'a>(
    name: &'a str,
    service: &Section<'_, '_>,
    problems: &mut Problems<'_>,
) -> Option<DatabaseTemplate<'a>> {
    let table = service.table(KEY, problems)?;
    table.check_keys(DATABASE.names, problems);
    check_service(service, problems);
    let engine = table.string("engine", problems);
    let Some(engine) = engine.as_ref().and_then(|(name, _)| DatabaseEngine::named(name)) else {
        let at = engine.map_or_else(|| table.span(), |(_, at)| at);
        problems.add(at, &table.path_of("engine"), r#"write `engine = "postgres"`, "redis" or "mysql""#);
        return None;
    };
    Some(DatabaseTemplate {
        engine,
        name,
        size: table.string("size", problems).map(|(size, _)| size),
        arguments: table
            .table("settings", problems)
            .map(|all| arguments(engine, &all, problems))
            .unwrap_or_default(),
        programs: read_programs(engine, service, &table, problems)?,
    })
}

fn check_service(service: &Section<'_, '_>, problems: &mut Problems<'_>) {
    for (keys, advice) in FIXED_KEYS {
        for (key, at) in keys.iter().filter_map(|key| Some((key, service.span_of(key)?))) {
            problems.add(
                at,
                &service.path_of(key),
                format!("a service with `database` can't have it: {advice}"),
            );
        }
    }
    let backup = service.get("backup").and_then(|backup| backup.get_ref().as_table());
    for (key, _) in ["before", "exclude", "archive"].iter().filter_map(|key| backup?.get_key_value(*key)) {
        let what = "a database makes its own copy for backups: take it out";
        problems.add(key.span(), &service.path_of(&format!("backup.{}", key.get_ref())), what);
    }
    if service.get("region").is_none() {
        let what = "`region` is missing: a database has one instance, and this says where";
        problems.add(service.span(), &service.path_of("region"), what);
    }
}

fn read_programs(
    engine: &DatabaseEngine,
    service: &Section<'_, '_>,
    table: &Section<'_, '_>,
    problems: &mut Problems<'_>,
) -> Option<DatabasePrograms> {
    let runtime = table.string("runtime", problems);
    let version = table.string("version", problems).map(|(version, _)| version);
    let image = service.get("image").map(Spanned::get_ref);
    let image = image.map(|image| image.get("name").map_or(image, Spanned::get_ref).as_str().unwrap_or("-"));
    let is_number = |text: &str| text.split('.').all(|part| part.parse::<u16>().is_ok());
    let has_build = service.get("build").is_some();
    let (key, what) = match (runtime.as_ref().map_or("image", |(name, _)| name), version, image) {
        (_, Some(version), _) if !is_number(&version) => (
            "version",
            format!("write a number, such as \"{}\"; `image` names any other image", engine.version),
        ),
        ("image" | "host", _, _) if has_build => {
            ("runtime", r#"`build` needs `runtime = "provided"`"#.to_owned())
        }
        ("image", None, Some(image)) => return Some(DatabasePrograms::Image(image.to_owned())),
        ("image", Some(version), None) => {
            return Some(DatabasePrograms::Image(format!("{}:{version}", engine.name)));
        }
        ("provided", Some(version), None) => return Some(DatabasePrograms::Provided(version)),
        ("host", None, None) => return Some(DatabasePrograms::Host),
        ("image" | "provided", None, None) => {
            ("version", format!("add `version = \"{}\"`: it decides the format of the data", engine.version))
        }
        ("image", Some(_), Some(_)) => {
            ("version", "`image` decides the version: take one of them out".to_owned())
        }
        ("host", Some(_), None) => {
            ("version", "the hosts' packages decide the version: take it out".to_owned())
        }
        ("provided" | "host", _, Some(_)) => {
            ("runtime", "it uses no `image`: take one of them out".to_owned())
        }
        _ => ("runtime", r#"write "image", "provided" or "host""#.to_owned()),
    };
    problems.add(table.span_of(key).unwrap_or_else(|| table.span()), &table.path_of(key), what);
    None
}

/// Turns `settings` into the server's arguments.
fn arguments(
    engine: &DatabaseEngine,
    settings: &Section<'_, '_>,
    problems: &mut Problems<'_>,
) -> Vec<String> {
    if settings.len() > SETTINGS_MAX {
        problems.add(
            settings.span(),
            settings.path(),
            format!("a database has at most {SETTINGS_MAX} settings"),
        );
        return Vec::new();
    }
    let mut arguments = Vec::new();
    for (name, at) in settings.keys_with_spans() {
        let is_name = name.starts_with(char::is_alphabetic)
            && name.chars().all(|char| char.is_ascii_alphanumeric() || "_-.".contains(char));
        if !is_name {
            problems.add(at, &settings.path_of(name), "write the option's name without dashes before it");
        } else if engine.fixed_settings.contains(&name.to_lowercase().replace('-', "_").as_str()) {
            problems.add(at, &settings.path_of(name), "the platform sets this option: take it out");
        } else if let Some((value, _)) = settings.string(name, problems) {
            match engine.name {
                "redis" => arguments.extend([format!("--{name}"), value]),
                _ => arguments.push(format!("--{name}={value}")),
            }
        }
    }
    arguments
}

/// Adds the keys of each expansion to its service.
pub(super) fn expand<'i>(root: &mut DeTable<'i>, expansions: &'i [Expansion], problems: &mut Problems<'_>) {
    for Expansion { service, text, span } in expansions {
        let mut template = DeTable::parse(text).map(Spanned::into_inner);
        match (
            template.as_mut().ok().and_then(|template| service_of(template, service)),
            service_of(root, service),
        ) {
            (Some(template), Some(own)) => merge(own, std::mem::take(template), span),
            _ => problems.add(
                span.clone(),
                &format!("service.{service}.{KEY}"),
                "a value has a placeholder of its template",
            ),
        }
    }
}

fn service_of<'a, 'i>(root: &'a mut DeTable<'i>, name: &str) -> Option<&'a mut DeTable<'i>> {
    let DeValue::Table(services) = root.get_mut("service")?.get_mut() else { return None };
    let DeValue::Table(service) = services.get_mut(name)?.get_mut() else { return None };
    Some(service)
}

/// The service's own values win. Tables are merged by key, and the lists of packages are joined.
fn merge<'i>(own: &mut DeTable<'i>, template: DeTable<'i>, span: &Range<usize>) {
    for (key, value) in template {
        let (key, value) = (key.into_inner(), located(value.into_inner(), span));
        let Some(present) = own.get_mut(key.as_ref()) else {
            own.insert(Spanned::new(span.clone(), key), value);
            continue;
        };
        match (present.get_mut(), value.into_inner()) {
            (DeValue::Table(own), DeValue::Table(template)) => merge(own, template, span),
            (DeValue::Array(own), DeValue::Array(template)) if key == "packages" => {
                template.into_iter().for_each(|package| own.push(package));
            }
            _ => {}
        }
    }
}

/// Moves a value of a template, with all its parts, to a place in the manifest.
fn located<'i>(value: DeValue<'i>, span: &Range<usize>) -> Spanned<DeValue<'i>> {
    let value = match value {
        DeValue::Array(items) => {
            DeValue::Array(items.into_iter().map(|item| located(item.into_inner(), span)).collect())
        }
        DeValue::Table(template) => {
            let mut table = DeTable::new();
            merge(&mut table, template, span);
            DeValue::Table(table)
        }
        scalar => scalar,
    };
    Spanned::new(span.clone(), value)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::Manifest;

    const POSTGRES: &str = r#"region = "fra"
        database = { engine = "postgres", version = "17" }"#;

    fn parse(tables: &str) -> Result<Manifest, Vec<String>> {
        let text = format!("manifest = 2\napp = 'shop'\nregions.fra.min = 2\nregions.was.min = 2\n{tables}");
        crate::parse(&text, "atoll.toml", "/app".as_ref())
            .map_err(|all| all.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn a_few_keys_make_the_same_service_as_the_whole_template() {
        for engine in &template::ENGINES {
            let DatabaseEngine { name, version, .. } = engine;
            for (keys, image, programs) in [
                (format!("version = '{version}'"), "", DatabasePrograms::Image(format!("{name}:{version}"))),
                (
                    "runtime = 'image'".to_owned(),
                    "image = 'mariadb:11'",
                    DatabasePrograms::Image("mariadb:11".into()),
                ),
                (
                    "runtime = 'provided', version = '9'".to_owned(),
                    "",
                    DatabasePrograms::Provided("9".into()),
                ),
                ("runtime = 'host'".to_owned(), "", DatabasePrograms::Host),
            ] {
                let short = format!(
                    "[service.db]\nregion = 'was'\n{image}\ndatabase = {{ engine = '{name}', {keys} }}"
                );
                let template =
                    DatabaseTemplate { engine, name: "db", programs, size: None, arguments: Vec::new() };
                let long = template.text(None).replacen("\nprotocol ", "\nregion = 'was'\nprotocol ", 1);
                let [short, long] = [short, long].map(|text| parse(&text).unwrap());
                assert_eq!(
                    (&short.services, &short.builds),
                    (&long.services, &long.builds),
                    "{name}, {keys}"
                );
                let db = short.services.values().next().unwrap();
                assert_eq!((db.regions.len(), db.volumes.len(), db.checks.len()), (1, 1, 1));
                assert_ne!(db.working_dir, "/app", "hosts don't have the manifest's folder");
                assert!(!db.backup.before.is_empty() && !db.backup.exclude.is_empty());
            }
        }
    }

    #[test]
    fn the_service_s_own_keys_join_those_of_the_template() {
        let manifest = parse(
            r#"[service.db]
            region = "fra"
            env.TZ = "UTC"
            backup.keep = 30
            stop_timeout = "5m"
            build.packages = ["pgvector"]
            [service.db.database]
            engine = "postgres"
            version = "17"
            runtime = "provided"
            size = "2GiB"
            settings = { search_path = '"$user", a', "pg_stat_statements.max" = "100" }"#,
        );
        let manifest = manifest.unwrap();
        let (db, build) =
            (manifest.services.values().next().unwrap(), manifest.builds.values().next().unwrap());
        assert_eq!(db.run[3..], ["postgres", "--pg_stat_statements.max=100", r#"--search_path="$$user", a"#]);
        assert!(
            db.backup.archive.is_some()
                && db.env.contains_key("TZ")
                && db.env.contains_key("PGUSER")
                && !db.backup.before.is_empty()
        );
        assert_eq!((db.stop_timeout_ms, db.volumes[0].size_bytes), (Some(300_000), Some(2 << 30)));
        assert!(["pgvector", "postgresql=17"].iter().all(|package| format!("{build:?}").contains(package)));
    }

    #[test]
    fn a_fault_is_reported_alone_at_its_line() {
        for (from, to, line, expected) in [
            (r#"region = "fra""#, "", 5, "`region` is missing"),
            (r#""fra""#, "\"fra\"\nrun = ['a']", 7, "`database.settings`"),
            (r#""fra""#, "\"fra\"\nbackup.before = ['a']", 7, "its own copy"),
            (r#""fra""#, "\"fra\"\nimage = 'postgres:16'", 8, "`image` decides"),
            (r#""postgres""#, "'mongo'", 7, "\"redis\" or \"mysql\""),
            (r#", version = "17""#, "", 7, "add `version = \"17\"`"),
            (r#""17""#, "'17\" '", 7, "write a number"),
            (r#""17""#, "'17', size = 'big'", 7, "big"),
            (r#""17""#, "'17', settings.data-directory = '/tmp'", 7, "the platform sets"),
        ] {
            let errors = parse(&format!("[service.db]\n{}", POSTGRES.replace(from, to))).unwrap_err();
            let is_right =
                errors[0].starts_with(&format!("atoll.toml:{line}:")) && errors[0].contains(expected);
            assert!(is_right && errors.len() == 1, "{to}: {errors:?}");
        }
    }
}
