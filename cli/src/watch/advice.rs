//! The advice after a failed deploy.

use crate::out;
use atoll_api_types::deploys::{Cause, FailureCode};

const SIGKILL: i32 = 9;

/// The cure for a well-known error in a program's output.
pub(crate) fn for_output(lines: &[String], service: &str) -> Option<String> {
    let wrote =
        |phrases: &[&str]| lines.iter().any(|line| phrases.iter().all(|phrase| line.contains(phrase)));
    let advice = if wrote(&["ModuleNotFoundError"]) || wrote(&["Cannot find module"]) {
        format!("install the missing module with `service.{service}.build.install`, or add it to `files`")
    } else if wrote(&["cannot open shared object file"]) {
        format!("add the missing library to `service.{service}.build.packages`, or to its image")
    } else if wrote(&["server does not support SSL"]) || wrote(&["SSL is not enabled on the server"]) {
        "turn off TLS in the app's settings for its database, since the platform encrypts that connection, or add \
         `settings = { ssl = \"on\" }` to its `database`"
            .to_owned()
    } else if wrote(&["relation \"", "does not exist"])
        || wrote(&["Table '", "doesn't exist"])
        || wrote(&["no such table"])
        // Node prints an error's fields after its message, which may then be cut off.
        || wrote(&["code: '42P01'"])
        || wrote(&["ER_NO_SUCH_TABLE"])
    {
        format!(
            "create its tables: name its migrations in `service.{service}.release_command`, run its setup script with \
             `atoll run -- COMMAND`, or load its SQL with `atoll connect db < FILE`, where `db` is the database's \
             service. If no deploy has succeeded yet, `atoll deploy --service db` starts the database alone"
        )
    } else {
        return None;
    };
    Some(advice)
}

/// Chooses by the cause's code and the program's end. Without either, it names the commands that show more.
pub(super) fn for_cause(cause: &Cause, app: &str) -> String {
    use FailureCode::*;
    let service = cause.service.as_deref().unwrap_or("NAME");
    let of_output = || for_output(&cause.output, service);
    let executable = || {
        format!(
            "check that the program in `service.{service}.run` is executable, and in `files`, in the image or on the hosts"
        )
    };
    let advice = match (cause.code, cause.exit_status) {
        (Cancelled, _) => format!("`atoll audit -a {app}` shows who did, and when"),
        (ReleaseCommand, _) => {
            of_output().unwrap_or_else(|| format!("make `service.{service}.release_command` exit with 0"))
        }
        (ScrubCommand, _) => format!("make `service.{service}.scrub_command` exit with 0"),
        (Restore, _) => format!("check the backup with `atoll backups {app}`"),
        (EdgeErrors, _) => format!(
            "check its `[[host.filter]]` and `[[host.auth]]`; `atoll explain -a {app}` lists failed requests"
        ),
        (NoHost, _) => {
            "choose a region with a host from `atoll regions`, or add one with `atoll nodes add`".to_owned()
        }
        (NodeUnavailable | ContainerEngine, _) => {
            "have an operator check that node with `atoll nodes` and `atoll doctor`".to_owned()
        }
        (Image, _) => format!("check `service.{service}.image`, and that hosts may pull and run it"),
        (OutOfMemory, _) => format!("it ran out of memory: raise `service.{service}.resources.memory`"),
        _ if cause.signal == Some(SIGKILL) => {
            format!("if it ran out of memory, raise `service.{service}.resources.memory`")
        }
        _ if let Some(advice) = of_output() => advice,
        (Program, _) | (_, Some(126 | 127)) => executable(),
        (Unhealthy, _) => format!(
            "make {service} listen on $PORT and pass its check; if it starts slowly, raise `grace` in `[[service.{service}.check]]`"
        ),
        (_, Some(0)) if cause.signal.is_none() => {
            format!("keep {service} in the foreground; a program that is meant to end needs a `schedule`")
        }
        (_, status) if status.is_some() || cause.signal.is_some() => {
            format!("check the program's last output, and `run` and `env` in `[service.{service}]`")
        }
        _ => format!("`atoll doctor -a {app}` checks the app, and `atoll logs {app}` shows its output"),
    };
    out::harmless(&advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn well_known_errors_get_their_cure() {
        for (line, expected) in [
            ("Error: The server does not support SSL connections", "turn off TLS"),
            ("pq: SSL is not enabled on the server", "turn off TLS"),
            ("error: relation \"posts\" does not exist", "create its tables"),
            ("ProgrammingError: 1146 (42S02): Table 'app.notes' doesn't exist", "create its tables"),
            ("ImportError: libX11.so.6: cannot open shared object file: No such file", "web.build.packages"),
            ("FATAL:  role \"app\" does not exist", "release_command` exit with 0"),
        ] {
            let (output, service) = (vec![line.to_owned()], Some("web".into()));
            let cause = Cause { code: FailureCode::ReleaseCommand, service, output, ..Cause::default() };
            assert!(for_cause(&cause, "shop").contains(expected), "{line}");
        }
    }

    #[test]
    fn each_cause_names_a_key_or_a_command_whatever_its_text() {
        for (code, exit_status, expected) in [
            (FailureCode::Exited, Some(0), "foreground"),
            (FailureCode::Exited, Some(127), "service.web.run"),
            (FailureCode::Exited, Some(1), "[service.web]"),
            (FailureCode::Program, None, "service.web.run"),
            (FailureCode::Unhealthy, None, "$PORT"),
            (FailureCode::NodeUnavailable, None, "atoll nodes"),
            (FailureCode::ReleaseCommand, None, "release_command"),
            (FailureCode::Unknown, None, "atoll doctor -a shop"),
        ] {
            let (message, service) = ("./image-resizer is out of memory".into(), Some("web".into()));
            let cause = Cause { code, message, service, exit_status, ..Cause::default() };
            assert!(for_cause(&cause, "shop").contains(expected), "{code:?}");
        }
    }
}
