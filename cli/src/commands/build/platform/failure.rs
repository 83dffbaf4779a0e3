//! Explains a build that has failed.

use crate::failure::{Exit, Failure};
use crate::out;
use atoll_api_types::jobs::JobReport;
use atoll_model::ServiceName;

const LINES_SHOWN: usize = 12;

/// What package managers print about a lock file that is out of date, with the file and the command that updates it.
const STALE_LOCK_FILES: [(&str, &str, &str); 10] = [
    ("are in sync", "package-lock.json", "npm install"),
    ("ERR_PNPM_OUTDATED_LOCKFILE", "pnpm-lock.yaml", "pnpm install"),
    ("Your lockfile needs to be updated", "yarn.lock", "yarn install"),
    ("The lockfile would have been modified", "yarn.lock", "yarn install"),
    ("changed significantly since poetry.lock", "poetry.lock", "poetry lock"),
    ("`uv.lock` needs to be updated", "uv.lock", "uv lock"),
    ("Cargo.lock needs to be updated", "Cargo.lock", "cargo update --workspace"),
    ("updates to go.mod needed", "go.mod", "go mod tidy"),
    ("missing go.sum entry", "go.sum", "go mod tidy"),
    ("after changing your Gemfile", "Gemfile.lock", "bundle install"),
];

pub(super) fn explain(service: &ServiceName, report: &JobReport) -> Failure {
    let lines: Vec<&str> = report.output.iter().map(|line| line.line.as_str()).collect();
    let mut why = report.job.why.clone();
    // Podman numbers the instructions.
    let is_instruction =
        |line: &&&str| line.starts_with("STEP ") || (line.starts_with('[') && line.contains("] STEP "));
    if let Some(instruction) = lines.iter().rev().find(is_instruction) {
        why = why.replace("the Dockerfile's last step", &format!("`{instruction}`"));
    }
    let fix = match STALE_LOCK_FILES.iter().find(|(text, ..)| lines.iter().any(|line| line.contains(text))) {
        Some((_, file, command)) => {
            format!("{file} does not match the dependencies: run `{command}`, and deploy again")
        }
        None if lines.iter().any(|line| line.contains("copier: stat:") && line.contains("no such file")) => {
            "if that file exists here, `.gitignore` or `.dockerignore` leaves it out of the build: a line such as \
             `!dist/` in `.atollignore` includes it. `.git`, `.env` and virtual environments never go into a build; \
             for the values of `.env`, use `atoll secrets import`"
                .to_owned()
        }
        None => {
            format!("nothing was deployed; `atoll jobs show {}` has the end of the output", report.job.id)
        }
    };
    let last =
        lines[lines.len().saturating_sub(LINES_SHOWN)..].iter().map(|line| out::written(line).to_string());
    Failure::new(Exit::RolledBack, out::harmless(&format!("the build of {service} failed: {why}")))
        .details(last)
        .fix(out::harmless(&fix))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_api_types::jobs::{JobLine, JobView};

    #[test]
    fn the_instruction_and_a_stale_lock_file_are_named() {
        let lines = [
            "STEP 1/3: FROM node",
            "STEP 2/3: RUN npm ci",
            "npm error ... package.json and package-lock.json are in sync.",
        ];
        let report = JobReport {
            job: JobView {
                why: "the Dockerfile's last step exited with status 1".to_owned(),
                ..JobView::default()
            },
            output: lines.map(|line| JobLine { at_ms: 0, line: line.to_owned() }).into(),
        };
        let failure = explain(&"web".parse().unwrap(), &report);
        assert_eq!(failure.what, "the build of web failed: `STEP 2/3: RUN npm ci` exited with status 1");
        assert!(failure.fix.unwrap().starts_with("package-lock.json does not match"));
    }
}
