//! Prints findings. Not as a table: advice contains commands, which must stay in one piece to be copied.

use crate::out::{self, Paint};
use serde_json::Value;

/// Prints a finding, and below it what to do and a remark.
pub(in crate::commands) fn print(finding: &Value, remark: Option<&str>) {
    write(finding, remark, out::data, out::for_stdout);
}

/// Prints it to stderr, beside the progress of another command.
#[cfg(feature = "node")]
pub(in crate::commands) fn note(finding: &Value) {
    write(finding, None, out::note, out::for_stderr);
}

fn write(finding: &Value, remark: Option<&str>, print: fn(&str), painted: fn(Paint, &str) -> String) {
    let [severity, check, subject, summary] =
        ["severity", "check", "subject", "summary"].map(|key| out::cell(&finding[key]));
    let paint = match severity.as_str() {
        "ok" => Paint::Good,
        "error" => Paint::Error,
        _ => Paint::Warning,
    };
    print(&format!("{} {check:<17} {subject}: {summary}", painted(paint, &format!("{severity:<8}"))));
    let fix = finding["advice"].as_str().map(|advice| format!("fix: {}", out::harmless(advice)));
    for line in fix.into_iter().chain(remark.map(|remark| painted(Paint::Dim, remark))) {
        print(&format!("{:9}{line}", ""));
    }
}
