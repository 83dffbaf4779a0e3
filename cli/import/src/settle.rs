//! Fits an app to how Atoll runs programs: names, the port that a host picks, the addresses of other services.

mod addresses;
mod host;
mod ports;

use crate::Options;
use crate::app::{App, Check, Probe, Protocol, Service, Setting, Variable};
use crate::command::{free_port, in_folder, uses_port};
use crate::names::{ServiceNames, name_secrets};
use crate::notes::{Notes, shortened};
use crate::secrets::is_secret;
use crate::tree::LocatedText;
use atoll_model::variable::{ENVIRONMENT_NAME_RULE, is_environment_name};
use atoll_model::{AppName, PathPattern, RegionName};
use std::collections::HashSet;

pub(crate) fn settle(app: &mut App, name: &AppName, options: &Options<'_>, notes: &mut Notes) {
    name_services(app, name, notes);
    choose_regions(app, options, notes);
    divide_paths(app, notes);
    share_ports(app);
    app.env = clean(std::mem::take(&mut app.env), notes);
    let others_set = |env: &[Variable]| env.iter().any(|variable| variable.name == "PORT");
    let app_port = app.env.iter().rfind(|variable| variable.name == "PORT").cloned();
    let app_reads_port = others_set(&app.env);
    app.env.retain(|variable| variable.name != "PORT");
    for service in &mut app.services {
        service.listens |=
            uses_port(&service.run) && !(app.uses_service_names && service.container.is_some());
        service.listens |= uses_port(&service.settings.args) && !app.uses_service_names;
        service.env = clean(std::mem::take(&mut service.env), notes);
        let (line, name) = (service.line, service.host.clone());
        if is_clock(&name) && !service.listens && !app.uses_service_names {
            schedule(service, line, &name, notes);
        }
    }
    if !app.uses_service_names {
        addresses::settle(app, notes);
    }
    for service in &mut app.services {
        let reads_port = app_reads_port || others_set(&service.env);
        let own_port = service.env.iter().rfind(|variable| variable.name == "PORT").cloned();
        let own_port = own_port.or_else(|| app_port.clone());
        // Under Compose, a container has the `PORT` of its file or its image, whichever of its ports is the main one.
        let keeps_port = app.uses_service_names && service.container.is_some();
        service.settings.omits_port_variable = keeps_port && service.listens;
        service.env.retain(|variable| variable.name != "PORT" || keeps_port);
        match (service.listens, &service.container) {
            (true, Some(_)) => keep_port(service, own_port, notes),
            (true, None) => settle_port(service, reads_port, notes),
            (false, _) => drop_requests(service, notes),
        }
        ports::settle(service, notes);
        if !app.uses_service_names {
            settle_release_command(service, notes);
        }
        host::settle(service, options.deployed, notes);
        if service.container.is_some() {
            // The image says where its command starts.
            continue;
        }
        if service.run.is_empty() {
            service.run = vec![format!("./{}", service.name)];
        } else if !service.folder.is_empty() {
            service.run = in_folder(&service.run, &service.folder);
        }
        if !service.release_command.is_empty() && !service.folder.is_empty() {
            service.release_command = in_folder(&service.release_command, &service.folder);
        }
    }
    name_secrets(app, name);
}

/// Whether a program with this name probably starts others at set times.
fn is_clock(name: &str) -> bool {
    ["clock", "cron", "scheduler", "beat", "celerybeat", "celery-beat", "timer"].contains(&name)
}

/// A program that starts others at set times.
fn schedule(service: &mut Service, line: usize, key: &str, notes: &mut Notes) {
    let what = "this program probably starts others at set times: give each of them a service with `schedule`, or keep this \
                one to one region and one instance, so that it does so only once";
    service.todo(line, key, what, notes);
}

/// Leaves out a command that can't run: before a release, nothing listens.
fn settle_release_command(service: &mut Service, notes: &mut Notes) {
    if uses_port(&service.release_command) {
        let command = std::mem::take(&mut service.release_command).join(" ");
        let what = format!(
            "`$PORT` is not set before a release: add `release_command` without it ({})",
            shortened(&command)
        );
        let (line, name) = (service.line, service.host.clone());
        service.todo(line, &name, what, notes);
    }
}

/// Chooses those of the platform's regions that the source names too, or the first one.
fn choose_regions(app: &mut App, options: &Options<'_>, notes: &mut Notes) {
    let is_named = |region: &&RegionName| app.regions.iter().any(|said| said.text == region.as_str());
    app.chosen_regions = options.regions.iter().filter(is_named).cloned().collect();
    let unknown =
        app.regions.iter().filter(|said| options.regions.iter().all(|region| region.as_str() != said.text));
    let unknown: Vec<&LocatedText> = unknown.collect();
    if app.chosen_regions.is_empty() {
        app.chosen_regions.extend(options.regions.first().cloned());
    }
    let Some(first) = unknown.first() else { return };
    let names: Vec<String> = unknown.iter().map(|said| format!("`{}`", said.text)).collect();
    let chosen: Vec<&str> = app.chosen_regions.iter().map(RegionName::as_str).collect();
    let what = format!(
        "{} of the other platform: here, the operator names the regions (`atoll regions`). The app runs in {}; change \
         `[regions]` for others",
        names.join(", "),
        chosen.join(", ")
    );
    notes.todo(first.line, "regions", what);
}

/// Gives each service a valid name, and translates `calls`.
fn name_services(app: &mut App, name: &AppName, notes: &mut Notes) {
    let mut names = ServiceNames::new(name);
    let mut renamed = Vec::new();
    for service in &mut app.services {
        let chosen = names.make(&service.name);
        if chosen != service.name {
            let what = format!("the service became `{chosen}`: names have a-z, 0-9 and single dashes");
            notes.lost(service.line, &service.name, what);
        }
        renamed.push((std::mem::replace(&mut service.name, chosen.clone()), chosen));
    }
    app.services.iter_mut().zip(&renamed).for_each(|(service, (host, _))| service.host.clone_from(host));
    for service in &mut app.services {
        let called = std::mem::take(&mut service.calls);
        let of = |host: &String| renamed.iter().find(|(old, _)| old == host).map(|(_, new)| new.clone());
        service.calls = called.iter().filter_map(of).filter(|call| *call != service.name).collect();
    }
}

/// Turns paths that lead to services into routes of the app's domain.
fn divide_paths(app: &mut App, notes: &mut Notes) {
    let is_root = |service: &Service| {
        service.public && (service.paths.is_empty() || service.paths.iter().any(|path| path == "/"))
    };
    let has_root = app.services.iter().any(is_root);
    for service in &mut app.services {
        let own_root = is_root(service);
        for path in std::mem::take(&mut service.paths) {
            let path = path.trim_end_matches('/');
            if path.is_empty() || !service.public {
                continue;
            }
            let pattern = format!("{path}/**");
            if pattern.parse::<PathPattern>().is_ok() {
                app.routes.push((pattern, service.name.clone()));
            } else {
                notes.todo(service.line, "routes", "a path of it can't be a route: add a `[[host.route]]`");
            }
        }
        // A route publishes its service; of its own, it would get another domain.
        service.public &= own_root || !has_root;
    }
    // The longest path first: the first route that fits decides.
    app.routes.sort_by_key(|(pattern, _)| std::cmp::Reverse(pattern.len()));
}

/// Moves variables that repeat a service's fixed port from the app to that service.
fn share_ports(app: &mut App) {
    let services = &mut app.services;
    app.env.retain(|variable| {
        let Setting::Text(value) = &variable.value else { return true };
        let is_port = |service: &&mut Service| service.port.as_ref() == Some(value);
        if variable.name == "PORT" || !variable.name.to_uppercase().contains("PORT") {
            return true;
        }
        let mut moved = false;
        for service in services.iter_mut().filter(is_port) {
            service.env.push(variable.clone());
            moved = true;
        }
        !moved
    });
}

/// Keeps variables that a manifest may set, the last one of each name, and hides secrets.
fn clean(env: Vec<Variable>, notes: &mut Notes) -> Vec<Variable> {
    let mut seen = HashSet::new();
    let mut kept = Vec::new();
    for mut variable in env.into_iter().rev() {
        if !is_environment_name(&variable.name) {
            let what = format!("{ENVIRONMENT_NAME_RULE}: it was left out");
            notes.lost(variable.line, &variable.name, what);
            continue;
        }
        if variable.name.starts_with("ATOLL_") {
            notes.lost(variable.line, &variable.name, "Atoll sets the variables with this prefix itself");
            continue;
        }
        if let Setting::Text(value) | Setting::Unset(value) = &variable.value
            && is_secret(&variable.name, value)
        {
            let what = "it looks like a secret, so its value was not copied: give it to `atoll secrets set`, with the name that `atoll.toml` has";
            notes.todo_in_place(variable.line, &variable.name, what);
            variable.value = Setting::Secret(None);
        }
        if seen.insert(variable.name.clone()) {
            kept.push(variable);
        }
    }
    kept.reverse();
    kept
}

/// In a container of its own, a program keeps its port.
fn keep_port(service: &mut Service, own: Option<Variable>, notes: &mut Notes) {
    let own = own.and_then(|variable| match variable.value {
        Setting::Text(port) => Some((variable.line, port)),
        _ => None,
    });
    let is_port = |port: &String| port.parse::<u16>().is_ok_and(|port| port > 0);
    let from_variable = own.as_ref().map(|(_, port)| port.clone());
    service.port = service.port.take().or(from_variable).filter(is_port);
    if let Some((line, _)) =
        own.filter(|(_, port)| Some(port) != service.port.as_ref() && !service.settings.omits_port_variable)
    {
        notes.lost(line, "PORT", "Atoll sets `PORT` to each service's own `port`, not to this value");
    }
    clean_checks(service, notes);
}

/// Makes a service listen on the port that its host picks, and only for its own machine.
fn settle_port(service: &mut Service, mut reads_port: bool, notes: &mut Notes) {
    let mut prefix = Vec::new();
    if let Some(port) = service.port.clone() {
        reads_port |= free_port(&mut service.run, &port);
        service.env.retain(|variable| {
            let is_port = variable.name.to_uppercase().contains("PORT")
                && variable.value == Setting::Text(port.clone());
            if is_port {
                prefix.push(format!("{}=$PORT", variable.name));
            }
            !is_port
        });
        for check in &mut service.checks {
            if let Probe::Exec(run) = &mut check.probe {
                free_port(run, &port);
            }
        }
    }
    reads_port |= uses_port(&service.run) || !prefix.is_empty();
    for word in &mut service.run {
        *word = word.replace("0.0.0.0", "127.0.0.1").replace("[::]", "127.0.0.1");
    }
    with_env(service, prefix, notes);
    if !reads_port {
        let was = service.port.as_ref().map(|port| format!(" instead of {port}")).unwrap_or_default();
        let what =
            format!("make the program listen on $PORT{was}: the host picks a free port for each instance");
        let (line, name) = (service.line, service.host.clone());
        service.todo(line, &name, what, notes);
    }
    clean_checks(service, notes);
}

/// Drops checks that can't be made, and repeated ones.
fn clean_checks(service: &mut Service, notes: &mut Notes) {
    for check in &mut service.checks {
        if service.protocol == Protocol::Tcp && matches!(check.probe, Probe::Http(_)) {
            notes.lost(
                check.line,
                "checks",
                "a service that speaks TCP has no HTTP checks: it checks its port instead",
            );
            check.probe = Probe::Tcp;
        }
    }
    if service.protocol == Protocol::Udp {
        service.checks.retain(|check| matches!(check.probe, Probe::Exec(_)));
    }
    let mut seen: Vec<Check> = Vec::new();
    service.checks.retain(|check| {
        let is_new = !seen.iter().any(|other| other.probe == check.probe);
        seen.push(check.clone());
        is_new
    });
    if let Some(check) = service.checks.get(atoll_model::Check::COUNT_MAX) {
        notes.lost(check.line, "checks", "the service has too many checks: this and later ones are left out");
    }
    service.checks.truncate(atoll_model::Check::COUNT_MAX);
}

/// Sets variables whose values only the host knows: `env NAME=$PORT program`.
fn with_env(service: &mut Service, prefix: Vec<String>, notes: &mut Notes) {
    if prefix.is_empty() {
        return;
    }
    if service.run.is_empty() && service.container.is_some() {
        let what = format!(
            "the program in the image needs {}: write its command as `run = [\"env\", …]` with this in front",
            prefix.join(" ")
        );
        let (line, name) = (service.line, service.host.clone());
        return service.todo(line, &name, what, notes);
    }
    if service.run.is_empty() {
        service.run.push(format!("./{}", service.name));
    }
    let at = usize::from(service.run[0] == "env");
    service.run.splice(at..at, prefix);
    if at == 0 {
        service.run.insert(0, "env".to_owned());
    }
}

/// Drops what only a service that listens can have.
fn drop_requests(service: &mut Service, notes: &mut Notes) {
    let (line, key) = (service.line, service.name.clone());
    service.public = false;
    service.protocol = Protocol::Http;
    service.concurrency = None;
    let before = service.checks.len();
    service.checks.retain(|check| matches!(check.probe, Probe::Exec(_)));
    if service.checks.len() < before {
        notes.lost(line, &key, "it listens on no port, so it is healthy while it runs, without its checks");
    }
}
