//! Chooses the services that use a new database, and the variables that tell them about it.

use super::template::DatabaseService;
use crate::commands::remote_database::database_of;
use crate::commands::scaffold::LocalRepository;
use crate::failure::{Failure, Outcome};
use atoll_detect::{ConnectionPart, ConnectionSettings};
use atoll_manifest::Manifest;
use atoll_model::{ServiceName, ServiceSpec};
use serde_json::json;
use std::collections::BTreeMap;

/// The names and values of each client's new variables.
pub(super) type ClientVariables = BTreeMap<ServiceName, BTreeMap<String, String>>;

/// The services that get the URL.
pub(super) fn choose(manifest: &Manifest, chosen: &[ServiceName]) -> Outcome<Vec<ServiceName>> {
    let runs = |name: &ServiceName| {
        manifest.services.get(name).is_some_and(|spec| !spec.is_external() && spec.site.is_none())
    };
    if let Some(name) = chosen.iter().find(|name| !runs(name)) {
        return Err(Failure::usage(format!(
            "{} was not changed: it runs no service `{name}`",
            manifest.file
        ))
        .place("--for"));
    }
    let is_client = |(name, spec): &(&ServiceName, &ServiceSpec)| match chosen {
        [] => runs(name) && database_of(&json!(spec)).is_none(),
        chosen => chosen.contains(name),
    };
    Ok(manifest.services.iter().filter(is_client).map(|(name, _)| name.clone()).collect())
}

/// Gives each client the URL in `variable`. With `detects`, it also gets the variables that its source reads.
pub(super) fn variables(
    manifest: &Manifest,
    service: &DatabaseService,
    variable: &str,
    clients: &[ServiceName],
    detects: bool,
) -> ClientVariables {
    let of_client = |name: &ServiceName| {
        let mut settings = detect(manifest, service, name).filter(|_| detects).unwrap_or_default();
        settings.variables.insert(variable.to_owned(), ConnectionPart::Url);
        let values =
            settings.variables.into_iter().map(|(name, part)| (name, service.value(part, settings.scheme)));
        (name.clone(), values.collect())
    };
    clients.iter().map(of_client).collect()
}

/// The service's name, or another one if a client reads the variable that `calls` would set, such as `DB_URL`.
pub(super) fn free_name(
    manifest: &Manifest,
    service: &DatabaseService,
    clients: &[ServiceName],
) -> ServiceName {
    let mut settings = clients.iter().filter_map(|name| detect(manifest, service, name));
    let is_read = settings.any(|settings| settings.variables.contains_key(&service.call_variable()));
    let other = format!("main-{}", service.name).parse().ok().filter(|_| is_read);
    other.unwrap_or_else(|| service.name.clone())
}

/// Whether the source of a client insists on TLS.
pub(super) fn require_tls(manifest: &Manifest, service: &DatabaseService, clients: &[ServiceName]) -> bool {
    clients.iter().filter_map(|name| detect(manifest, service, name)).any(|settings| settings.requires_tls)
}

/// `None` if the client's source is not here, or if it has one of those variables, and so another database.
fn detect(
    manifest: &Manifest,
    service: &DatabaseService,
    client: &ServiceName,
) -> Option<ConnectionSettings> {
    let spec = manifest.services.get(client)?;
    let context = manifest.builds.get(client).map(|build| build.context.as_str());
    let folder = context.or_else(|| spec.image.is_none().then_some("."))?;
    let settings =
        ConnectionSettings::detect(&LocalRepository(&manifest.folder), folder, service.database.into());
    (!settings.variables.keys().any(|name| has_variable(spec, name))).then_some(settings)
}

pub(super) fn has_variable(spec: &ServiceSpec, name: &str) -> bool {
    spec.env.contains_key(name) || spec.secrets.contains_key(name) || spec.templates.contains_key(name)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::args::{Database, DatabaseRuntime};

    #[test]
    fn a_client_gets_the_variables_that_it_reads_unless_it_has_one_of_them() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("db.js"), "const { DB_HOST, DB_PASS } = process.env").unwrap();
        let text = r#"manifest = 2
            app = "shop"
            regions.fra.min = 1
            service.new = { run = ["a"] }
            service.old = { run = ["a"], env = { DB_HOST = "db.example.com" } }
            service.stock = { image = "a.example/b" }"#;
        let manifest = atoll_manifest::parse(text, "atoll.toml", folder.path()).unwrap();
        let (name, region) = ("db".parse().unwrap(), "fra".parse().unwrap());
        let (database, runtime) = (Database::Mysql, DatabaseRuntime::Provided);
        let service = DatabaseService { database, name, region, runtime, image: None, has_tls: false };
        let name = || free_name(&manifest, &service, &choose(&manifest, &[]).unwrap()).to_string();
        std::fs::write(folder.path().join("url.js"), "process.env.DB_URL").unwrap();
        assert_eq!(name(), "main-db");
        std::fs::remove_file(folder.path().join("url.js")).unwrap();
        assert_eq!(name(), "db");
        let all = variables(&manifest, &service, "URL", &choose(&manifest, &[]).unwrap(), true);
        let (url, values) = (service.url(), all.values().map(|one| Vec::from_iter(one.values())));
        assert_eq!(
            Vec::from_iter(values),
            [vec!["db", "${secret:db-password}", &url], vec![&url], vec![&url]]
        );
    }
}
