//! Environment, instances and checks of a service.

use crate::app::{Check, Concurrency, Probe, Service, Setting, Variable};
use crate::duration::parse_ms;
use crate::notes::Notes;
use crate::tree::{Fields, Node, Value};

/// Reads `env`: a map, or a list of tables with a key and a value or the name of a secret.
pub(super) fn env(fields: &mut Fields, notes: &mut Notes) -> Vec<Variable> {
    let path = fields.path_of("env");
    let Some(node) = fields.take_any(&["env", "envs", "environment"]) else { return Vec::new() };
    let mut variables = Vec::new();
    let entries: Vec<(Option<String>, Node)> = match node.value {
        Value::Map(entries) => entries
            .into_iter()
            .map(|entry| (Some(entry.key), Node { line: entry.line, ..entry.node }))
            .collect(),
        _ => node.into_items().into_iter().map(|item| (None, item)).collect(),
    };
    for (name, node) in entries {
        let line = node.line;
        let (name, value) = match (&node.value, name) {
            (Value::Text(text), Some(name)) => (name, plain(text)),
            (Value::Null, Some(name)) => (name, Setting::Unset("it has no value".to_owned())),
            (Value::Text(text), None) => match text.split_once('=') {
                Some((name, value)) => (name.to_owned(), plain(value)),
                None => (text.clone(), Setting::Unset("it has no value".to_owned())),
            },
            (_, name) => {
                let mut table = Fields::of(node, path.clone(), notes);
                let said = table.take_any(&["key", "name"]).and_then(|node| node.text().map(str::to_owned));
                let Some(name) = name.or(said) else {
                    notes.lost(line, &path, "the variable has no `key`, and was not read");
                    continue;
                };
                let secret = table.take_any(&["secret", "value_from_secret", "secret_name", "secret_ref"]);
                let value = table.text("value").map(|value| plain(&value.text));
                let _from = table.take("from");
                table.finish(&[("scopes", "a variable has the same value in all regions")], notes);
                let value = match secret {
                    Some(secret) => Setting::Secret(secret.text().map(str::to_owned)),
                    None => value.unwrap_or_else(|| Setting::Unset("it has no value".to_owned())),
                };
                (name, value)
            }
        };
        if matches!(value, Setting::Secret(_)) {
            notes.todo_in_place(
                line,
                &format!("{path}.{name}"),
                "it is a secret, whose value only Koyeb has: give it to `atoll secrets set`, with the name that `atoll.toml` has",
            );
        }
        variables.push(Variable { name, line, value });
    }
    variables
}

/// A value may refer to a secret or a variable of the platform.
fn plain(text: &str) -> Setting {
    let inner = text.trim().strip_prefix("{{").and_then(|text| text.strip_suffix("}}")).map(str::trim);
    if let Some(secret) = inner.and_then(|inner| inner.strip_prefix("secret.")) {
        return Setting::Secret(Some(secret.to_owned()));
    }
    if inner.is_some() || text.contains("{{") || (text.starts_with("${") && text.ends_with('}')) {
        return Setting::Unset(format!("Koyeb fills in {text}"));
    }
    Setting::Text(text.to_owned())
}

/// Reads how many instances run.
pub(super) fn scale(fields: &mut Fields, service: &mut Service, notes: &mut Notes) {
    let path = fields.path_of("scalings");
    let Some(node) = fields.take_any(&["scalings", "scaling", "autoscaling", "scale", "instances"]) else {
        return;
    };
    let line = node.line;
    if let Some(count) = node.text().and_then(|text| text.parse().ok()) {
        service.scale = Some((count, count));
        return;
    }
    let Some(first) = node.into_items().into_iter().next() else { return };
    let mut scaling = Fields::of(first, path.clone(), notes);
    let mut number = |keys: &[&str]| {
        let node = scaling.take_any(keys)?;
        node.text()?.parse::<u32>().ok()
    };
    let min = number(&["min", "min_instances", "min_scale"]);
    let max = number(&["max", "max_instances", "max_scale"]).or(min).unwrap_or(1);
    let min = min.unwrap_or(1);
    for target in scaling.take_any(&["targets", "target"]).map(Node::into_items).unwrap_or_default() {
        read_target(Fields::of(target, format!("{path}.targets"), notes), service, notes);
    }
    scaling.finish(&[("scopes", "set `regions` of the service")], notes);
    if max > min.max(1) && service.concurrency.is_none() && service.cpu_percent.is_none() {
        let what = "nothing that Atoll knows says when more instances run: set `concurrency = { soft = … }`";
        notes.lost(line, &path, what);
    }
    service.scale = Some((min, max));
}

/// Reads what an instance should have of the load, or when it sleeps.
fn read_target(mut target: Fields, service: &mut Service, notes: &mut Notes) {
    let mut values = |key: &str, names: &[&str]| {
        let node = target.take(key)?;
        if let Some(text) = node.text() {
            return text.parse::<u32>().ok();
        }
        let mut value = Fields::of(node, key, notes);
        names.iter().find_map(|name| value.text(name)?.text.parse().ok().filter(|value| *value > 0))
    };
    let cpu = values("average_cpu", &["value"]);
    let soft = values("concurrent_requests", &["value"]);
    // Deep sleep ends the program, as here.
    let sleep = values("sleep_idle_delay", &["deep_sleep_value", "value", "light_sleep_value"]);
    service.cpu_percent = service.cpu_percent.or(cpu);
    service.concurrency =
        service.concurrency.or_else(|| soft.map(|_| Concurrency { soft, hard: None, queues: false }));
    service.sleep_after_ms =
        service.sleep_after_ms.or_else(|| sleep.map(|seconds| u64::from(seconds) * 1_000));
    let other = "Atoll scales by `concurrency`, by `scale.cpu`, or by the length of a queue";
    let known = [("average_mem", other), ("requests_per_second", other), ("requests_response_time", other)];
    target.finish(&known, notes);
}

/// Reads health checks. Their times are in seconds.
pub(super) fn checks(fields: &mut Fields, service: &mut Service, notes: &mut Notes) {
    let path = fields.path_of("health_checks");
    let node =
        fields.take_any(&["health_checks", "health_check", "healthcheck", "healthchecks", "healthCheck"]);
    for item in node.map(Node::into_items).unwrap_or_default() {
        let line = item.line;
        let mut table = Fields::of(item, path.clone(), notes);
        let kind = table.text("type").or_else(|| table.text("protocol")).map(|kind| kind.text.to_lowercase());
        let mut http = table.table("http", notes);
        let is_tcp = table.take("tcp").is_some() || kind.as_deref() == Some("tcp");
        let said = http.text("path").or_else(|| table.text("path")).map(|path| path.text);
        let path_of_check =
            said.filter(|path| atoll_model::Check::is_path(path)).unwrap_or_else(|| "/".to_owned());
        let probe = if is_tcp { Probe::Tcp } else { Probe::Http(path_of_check) };
        let known = [
            ("port", ""),
            ("method", "checks send GET"),
            ("headers", "checks send no header fields of their own"),
        ];
        http.finish(&known, notes);
        let mut text = |keys: &[&str]| table.take_any(keys)?.text().map(str::to_owned);
        let mut time = |keys: &[&str]| text(keys).and_then(|text| parse_ms(&text, 1_000));
        let every_ms = time(&["interval", "interval_seconds"]);
        let timeout_ms = time(&["timeout", "timeout_seconds"]);
        let grace_ms =
            time(&["grace_period", "grace_period_seconds", "initial_delay_seconds", "initial_delay"]);
        let mut times = |keys: &[&str]| text(keys).and_then(|text| text.parse().ok());
        let down = times(&["restart_limit", "unhealthy_threshold", "failure_threshold"]);
        let up = times(&["healthy_threshold", "success_threshold"]);
        service.checks.push(Check { every_ms, timeout_ms, grace_ms, up, down, ..Check::new(line, probe) });
        table.finish(&[("port", "")], notes);
    }
}
