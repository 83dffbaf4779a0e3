//! Writes an app's aliases into the revisions of the services that resolve them (decision 124).

use super::databases::is_stock_database;
use super::effect::standing;
use super::fault::Fault;
use super::rejection::DeployRejection;
use crate::state::store::Change;
use crate::state::store::objects::Service;
use atoll_model::aliases::ALIASES_MAX;
use atoll_model::app::CompiledApp;
use atoll_model::{OrgName, ServiceName, ServiceSpec};
use std::collections::{BTreeMap, BTreeSet};

/// Fills in [`ServiceSpec::app_aliases`].
pub(crate) fn apply(app: &mut CompiledApp) -> Result<(), DeployRejection> {
    let targets = targets(app).map_err(|fault| DeployRejection::Invalid(vec![fault]))?;
    let databases = app.services.iter().filter(|(_, spec)| is_stock_database(spec));
    let databases = BTreeSet::from_iter(databases.map(|(name, _)| name.clone()));
    for (name, spec) in &mut app.services {
        spec.app_aliases.clear();
        if targets.is_empty() || spec.site.is_some() || spec.is_external() {
            continue;
        }
        // A database must not restart for each new service of its app.
        let settings = databases.contains(name).then(|| settings_text(spec));
        let is_needed = |(alias, target): &(&String, &ServiceName)| {
            settings.as_ref().is_none_or(|text| databases.contains(*target) || text.contains(*alias))
        };
        let needed = targets.iter().filter(is_needed);
        spec.app_aliases = needed.map(|(alias, target)| (alias.clone(), target.clone())).collect();
    }
    Ok(())
}

fn settings_text(spec: &ServiceSpec) -> String {
    // They have nothing that JSON can't hold.
    let text = serde_json::to_string(&(&spec.run, &spec.container.args, &spec.env, &spec.templates));
    text.unwrap_or_default().to_lowercase()
}

/// The service of each alias.
fn targets(app: &CompiledApp) -> Result<BTreeMap<String, ServiceName>, Fault> {
    let mut targets = BTreeMap::new();
    for (name, spec) in &app.services {
        let fault = |message| Fault { field: format!("services.{name}.aliases"), message };
        for alias in &spec.aliases {
            let service = app.services.keys().find(|service| service.as_str() == alias).cloned();
            if let Some(owner) = service.or_else(|| targets.insert(alias.clone(), name.clone())) {
                return Err(fault(format!(
                    "`{}` already leads to `{owner}`: take it out",
                    alias.escape_debug()
                )));
            }
            if targets.len() > ALIASES_MAX {
                return Err(fault(format!("an app has at most {ALIASES_MAX} aliases")));
            }
        }
    }
    Ok(targets)
}

/// Names the services that keep other aliases, because only one service is deployed.
pub(crate) fn partial_deploy_warning(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    only: &ServiceName,
) -> Option<String> {
    let is_outdated = |service: &Service| {
        let specs = app.services.get(&service.cluster.service).zip(standing(change, service, None));
        service.cluster.service != *only
            && specs.is_some_and(|(new, old)| new.app_aliases != old.spec.app_aliases)
    };
    let services = change.list::<Service>(&format!("{org}/{}/", app.app));
    let names = Vec::from_iter(
        services.iter().filter(|one| is_outdated(one)).map(|one| one.cluster.service.as_str()),
    );
    (!names.is_empty()).then(|| {
        format!("the app's changed aliases reach {} only with a deploy of the whole app", names.join(", "))
    })
}

/// Names the aliases that move from a service with data to another one.
pub(super) fn move_warnings(change: &Change<'_>, org: &OrgName, app: &CompiledApp) -> Vec<String> {
    let warning = |service: Service| {
        move_warning(&service.cluster.service, &standing(change, &service, None)?.spec, app)
    };
    change.list::<Service>(&format!("{org}/{}/", app.app)).into_iter().filter_map(warning).collect()
}

fn move_warning(name: &ServiceName, old: &ServiceSpec, app: &CompiledApp) -> Option<String> {
    let has_data = !old.volumes.is_empty() || old.is_external();
    old.aliases.iter().filter(|_| has_data).find_map(|alias| {
        let mut others = app.services.iter().filter(|(to, _)| *to != name);
        let (to, _) = others.find(|(to, spec)| spec.aliases.contains(alias) || to.as_str() == alias)?;
        Some(format!(
            "the name `{alias}` moves from `{name}` to `{to}` before the deploy is done. If that fails, it moves back, and \
             what clients have written meanwhile stays in `{to}`: make the move a deploy of its own, once `{to}` is healthy"
        ))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    fn app(services: &[(&str, &[&str])]) -> CompiledApp {
        let service = |(name, aliases): &(&str, &[&str])| {
            let mut spec = ServiceSpec {
                aliases: aliases.iter().map(ToString::to_string).collect(),
                ..ServiceSpec::default()
            };
            if name.starts_with("db") {
                (spec.protocol, spec.port, spec.run) =
                    (atoll_model::Protocol::Tcp, Some(5432), vec!["--to=My_Store".into()]);
            }
            (name.parse().unwrap(), spec)
        };
        let empty = serde_json::from_value(json!({ "app": "shop", "services": {} })).unwrap();
        CompiledApp { services: services.iter().map(service).collect(), ..empty }
    }

    #[test]
    fn a_database_gets_the_aliases_of_databases_and_those_that_it_names() {
        let mut app =
            app(&[("db", &["my_db"]), ("db2", &["old"]), ("store", &["my_store"]), ("web", &["my_web"])]);
        apply(&mut app).unwrap();
        let names = |service: &str| {
            Vec::from_iter(app.services[&service.parse::<ServiceName>().unwrap()].app_aliases.keys())
        };
        assert_eq!(names("db"), ["my_db", "my_store", "old"]);
        assert_eq!(names("web"), ["my_db", "my_store", "my_web", "old"]);
    }

    #[test]
    fn a_database_s_name_that_moves_is_named() {
        let (old, new) = (app(&[("db", &["main"]), ("db2", &[])]), app(&[("db", &[]), ("db2", &["main"])]));
        let (name, mut spec) = old.services.clone().pop_first().unwrap();
        assert_eq!(move_warning(&name, &spec, &new), None, "it has no data");
        spec.volumes = serde_json::from_value(json!([{ "name": "data" }])).unwrap();
        assert!(move_warning(&name, &spec, &new).unwrap().contains("`main` moves from `db` to `db2`"));
        assert_eq!(move_warning(&name, &spec, &old), None);
    }

    #[test]
    fn a_name_leads_to_one_service() {
        assert!(apply(&mut app(&[("a", &["b"]), ("b", &[])])).is_err());
        assert!(apply(&mut app(&[("a", &["c"]), ("b", &["c"])])).is_err());
    }
}
