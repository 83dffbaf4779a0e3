//! What to do about a failed deploy.

use crate::out;
use atoll_api_types::deploys::Cause;

const SIGKILL: i32 = 9;

/// Causes have no codes, so this goes by control's words. Unknown words still get the commands that show more.
pub(super) fn for_cause(cause: &Cause, app: &str) -> String {
    let service = cause.service.as_deref().unwrap_or("NAME");
    let says = |words: &str| cause.message.contains(words);
    let wrote = |words: &str| cause.output.iter().any(|line| line.contains(words));
    let advice = match cause.exit_status {
        _ if says("cancelled it") || says("was deleted") => {
            format!("`atoll audit -a {app}` shows who did, and when")
        }
        _ if says("release command") && !says("lost contact") => {
            format!("make `service.{service}.release_command` exit with 0")
        }
        _ if says("scrub command") => format!("make `service.{service}.scrub_command` exit with 0"),
        _ if says("backup was not restored") => format!("check the backup with `atoll backups {app}`"),
        _ if says("no live host") => {
            "choose a region with a host from `atoll regions`, or add one with `atoll nodes add`".to_owned()
        }
        _ if says("lost contact")
            || says("not every ")
            || says("has not reported")
            || says("takes no instances")
            || says("no container engine") =>
        {
            "have an operator check that node with `atoll nodes` and `atoll doctor`".to_owned()
        }
        _ if says("of memory") || cause.signal == Some(SIGKILL) => {
            format!("if it ran out of memory, raise `service.{service}.resources.memory`")
        }
        _ if says("image") => format!("check `service.{service}.image`, and that hosts may pull and run it"),
        status if says("could not be started") || matches!(status, Some(126 | 127)) => {
            format!(
                "check that the program in `service.{service}.run` is executable, and in `files`, in the image or on the hosts"
            )
        }
        _ if wrote("ModuleNotFoundError") || wrote("Cannot find module") => {
            format!("install the missing module with `service.{service}.build.install`, or add it to `files`")
        }
        _ if says("not healthy after") => {
            format!(
                "make {service} listen on $PORT and pass its check; if it starts slowly, raise `grace` in `[[service.{service}.check]]`"
            )
        }
        Some(0) if cause.signal.is_none() => {
            format!("keep {service} in the foreground; a program that is meant to end needs a `schedule`")
        }
        status if status.is_some() || cause.signal.is_some() => {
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
    fn each_cause_names_a_key_or_a_command() {
        for (message, exit_status, expected) in [
            ("the instance exited with status 0", Some(0), "foreground"),
            ("the instance exited with status 127", Some(127), "service.web.run"),
            ("the instance exited with status 1", Some(1), "[service.web]"),
            ("the instance was not healthy after 60 s: connection refused", None, "$PORT"),
            ("the instance was not healthy after 60 s: host a has not reported it", None, "atoll nodes"),
            ("its release command exited with status 1", None, "release_command"),
            ("words of a later version", None, "atoll doctor -a shop"),
        ] {
            let cause = Cause {
                message: message.into(),
                service: Some("web".into()),
                exit_status,
                ..Cause::default()
            };
            assert!(for_cause(&cause, "shop").contains(expected), "{message}");
        }
    }
}
