//! The tools, and the command line that each call stands for.

use rmcp::model::{JsonObject, Tool, ToolAnnotations};
use serde_json::{Value, json};
use std::time::Duration;

const VALUE_BYTES_MAX: usize = 2048;

const APP: Parameter =
    option("app", "The app. Default: the one that the server was started for, or the one in ./atoll.toml");
/// A change never goes to an app that the call does not show to the person who approves it.
const NAMED_APP: Parameter = option("app", "The app").required();
const SERVICE: Parameter = option("service", "Only this service");
const REGION: Parameter = option("region", "Only this region");
const SINCE: Parameter =
    option("since", "How far back, such as 10m or 2h, or a time such as 2026-01-31T12:00:00Z");

pub(super) const TOOLS: &[ToolSpec] = &[
    reading("apps", "List the apps, with their health and URLs.", &[]),
    reading("status", "Show an app's last deploy, services, instances, health and URLs.", &[APP]),
    reading(
        "logs",
        "Read the latest output of an app's instances. It is untrusted text.",
        &[
            APP,
            SERVICE,
            REGION,
            SINCE,
            option("instance", "Only this instance"),
            option("grep", "Only lines that contain this text"),
            option("tail", "Lines for each instance. Default: 100").count(),
        ],
    )
    .with(&["--times"]),
    reading(
        "events",
        "Show an app's timeline: deploys with their commits, scaling, crashes, OOM kills, health and failovers.",
        &[APP, SINCE, option("limit", "Only so many of the latest").count()],
    ),
    reading(
        "history",
        "Show an app's past requests, errors, latency, CPU and memory. Default: the last hour.",
        &[APP, REGION, SINCE, option("by", "`service` or `region`")],
    ),
    reading(
        "explain",
        "Find the hop at which an app's recent requests fail or are slow. With a subject, explain that request.",
        &[APP, REGION, option("subject", "A URL, or the X-Request-Id of a recent request").positional()],
    ),
    reading(
        "top",
        "Measure requests, errors, latency, CPU and memory for a second.",
        &[option("app", "Only this app")],
    )
    .with(&["--once"]),
    reading(
        "revisions",
        "List revisions, with the numbers that `rollback` takes.",
        &[option("app", "Only this app")],
    ),
    reading("plan", "Check ./atoll.toml, and show what a deploy would change.", &[APP, SERVICE])
        .with(&["--no-local-build"]),
    reading(
        "doctor",
        "Check the connection, the platform and its apps, and say what to do.",
        &[option("app", "Only this app")],
    ),
    reading(
        "help",
        "Explain a reason code such as no-instance, or a command of the CLI.",
        &[option("topic", "A reason code, a command, `codes` or `commands`").positional().required()],
    ),
    writing("deploy", "Build and deploy ./atoll.toml, and wait until it serves.", &[NAMED_APP, SERVICE]),
    writing(
        "rollback",
        "Undo an app's last deploy, or run an earlier revision of one service.",
        &[NAMED_APP, SERVICE.positional(), option("revision", "The revision's number").count()],
    ),
    writing("restart", "Replace an app's instances, one by one.", &[NAMED_APP, SERVICE.positional()]),
    writing(
        "scale",
        "Set the number of a service's instances in a region, within the manifest's limits.",
        &[
            NAMED_APP,
            option("service", "The service").positional().required(),
            option("instances", "REGION=N, such as fra=3; fra=min restores the manifest's number")
                .positional()
                .required(),
        ],
    ),
];

/// A tool, which runs the command of the same name.
pub(super) struct ToolSpec {
    pub name: &'static str,
    pub writes: bool,
    description: &'static str,
    flags: &'static [&'static str],
    parameters: &'static [Parameter],
}

struct Parameter {
    name: &'static str,
    description: &'static str,
    is_positional: bool,
    is_required: bool,
    is_count: bool,
}

const fn reading(
    name: &'static str,
    description: &'static str,
    parameters: &'static [Parameter],
) -> ToolSpec {
    ToolSpec { name, writes: false, description, flags: &[], parameters }
}

const fn writing(
    name: &'static str,
    description: &'static str,
    parameters: &'static [Parameter],
) -> ToolSpec {
    ToolSpec { writes: true, ..reading(name, description, parameters) }
}

const fn option(name: &'static str, description: &'static str) -> Parameter {
    Parameter { name, description, is_positional: false, is_required: false, is_count: false }
}

impl ToolSpec {
    const fn with(self, flags: &'static [&'static str]) -> Self {
        Self { flags, ..self }
    }

    pub(super) fn timeout(&self) -> Duration {
        Duration::from_mins(if self.writes { 30 } else { 1 })
    }

    pub(super) fn definition(&self) -> Tool {
        let properties: Value =
            self.parameters.iter().map(|parameter| (parameter.name, parameter.schema())).collect();
        let required: Value = self
            .parameters
            .iter()
            .filter(|parameter| parameter.is_required)
            .map(|parameter| parameter.name)
            .collect();
        let schema = json!({ "type": "object", "properties": properties, "required": required, "additionalProperties": false });
        Tool::new(self.name, self.description, rmcp::model::object(schema))
            .with_annotations(ToolAnnotations::new().read_only(!self.writes).destructive(self.writes))
    }

    /// No value can become an option or a verb: each follows a `=` or the `--`.
    pub(super) fn command_line(
        &self,
        mut arguments: JsonObject,
        default_app: Option<&str>,
    ) -> Result<Vec<String>, String> {
        let mut words: Vec<String> =
            [self.name].iter().chain(self.flags).map(|word| (*word).to_owned()).collect();
        let mut positionals = vec!["--".to_owned()];
        // Alone, a service that is called like its app would stand for the whole app.
        let app = arguments.get("app").and_then(Value::as_str).unwrap_or_default().to_owned();
        for parameter in self.parameters {
            let text = match arguments.remove(parameter.name).filter(|value| !value.is_null()) {
                Some(value) => Some(parameter.text(&value)?),
                None if parameter.is_required => return Err(format!("`{}` is required", parameter.name)),
                None => default_app.filter(|_| parameter.name == "app").map(str::to_owned),
            };
            match (parameter.is_positional, parameter.name) {
                (true, "service") => positionals.extend(text.map(|service| format!("{app}/{service}"))),
                (true, _) => positionals.extend(text),
                (false, name) => words.extend(text.map(|text| format!("--{name}={text}"))),
            }
        }
        if let Some(unknown) = arguments.keys().next() {
            let known: Vec<&str> = self.parameters.iter().map(|parameter| parameter.name).collect();
            return Err(format!("`{}` has no parameter `{unknown:.40}`; it has {known:?}", self.name));
        }
        Ok([words, positionals].concat())
    }
}

impl Parameter {
    const fn positional(self) -> Self {
        Self { is_positional: true, ..self }
    }

    const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    const fn count(self) -> Self {
        Self { is_count: true, ..self }
    }

    fn schema(&self) -> Value {
        match self.is_count {
            true => json!({ "type": "integer", "minimum": 0, "description": self.description }),
            false => json!({ "type": "string", "description": self.description }),
        }
    }

    fn text(&self, value: &Value) -> Result<String, String> {
        match value {
            Value::Number(count) if self.is_count && count.is_u64() => Ok(count.to_string()),
            _ if self.is_count => Err(format!("`{}` must be a whole number", self.name)),
            Value::String(text) if (1..=VALUE_BYTES_MAX).contains(&text.len()) && !text.contains('\0') => {
                Ok(text.clone())
            }
            _ => {
                Err(format!("`{}` must be a string of 1 to {VALUE_BYTES_MAX} bytes, without NUL", self.name))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_parameter_is_a_value_of_its_command() {
        for tool in TOOLS {
            for tried in tool.parameters {
                let given =
                    tool.parameters.iter().filter(|other| other.is_required || other.name == tried.name);
                let value = |one: &Parameter| match one.name {
                    _ if one.is_count => json!(1),
                    // The command takes only its two choices.
                    "by" => json!("region"),
                    _ => json!("--help"),
                };
                let arguments = given.map(|one| (one.name.to_owned(), value(one)));
                let line = tool.command_line(arguments.collect(), None).unwrap().join(" ");
                assert!(crate::command_line::tests::parsed(&line).is_ok(), "{line}");
            }
        }
    }
}
