//! Prints findings. Not as a table: advice contains commands, which must stay in one piece to be copied.

use crate::out::{self, Paint};
use serde_json::Value;

/// Prints a finding, and below it what to do and a remark.
pub(in crate::commands) fn print(finding: &Value, remark: Option<&str>) {
    let [severity, check, subject, summary] =
        ["severity", "check", "subject", "summary"].map(|key| out::cell(&finding[key]));
    let paint = match severity.as_str() {
        "ok" => Paint::Good,
        "error" => Paint::Error,
        _ => Paint::Warning,
    };
    out::data(&format!(
        "{} {check:<17} {subject}: {summary}",
        out::for_stdout(paint, &format!("{severity:<8}"))
    ));
    let fix = finding["advice"].as_str().map(|advice| format!("fix: {}", out::harmless(advice)));
    for line in fix.into_iter().chain(remark.map(|remark| out::for_stdout(Paint::Dim, remark))) {
        out::data(&format!("{:9}{line}", ""));
    }
}
