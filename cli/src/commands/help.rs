//! `atoll help`: help for commands, and explanations of reason codes.

use crate::command_line::{definition, groups, habits};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_model::Reason;
use serde_json::{Value, json};

/// Advice for each code. It comes from the docs, so that both say the same.
const PAGE: &str = include_str!("../../../docs/reference/reason-codes.md");

pub(super) fn run(topic: Option<&str>, below: Option<&str>, output: Format) -> Outcome {
    let mut cli = definition();
    // Gives the commands their full names.
    cli.build();
    let Some(topic) = topic else {
        print(&cli.render_help().to_string(), output);
        return Ok(());
    };
    if topic == "commands" {
        print(&groups::catalog(&cli), output);
        return Ok(());
    }
    let words = habits::translate([topic].into_iter().chain(below).map(Into::into).collect());
    if let Some(mut command) = words.first().and_then(|name| cli.find_subcommand_mut(name)) {
        if let Some(below) = words.get(1).and_then(|word| word.to_str()) {
            command = command.find_subcommand_mut(below).ok_or_else(|| {
                Failure::usage(format!("`{topic}` has no command `{}`", out::harmless(below)))
                    .fix(format!("`atoll help {topic}` lists its commands"))
            })?;
        }
        print(&command.render_help().to_string(), output);
        return Ok(());
    }
    if topic == "codes" {
        let rows: Vec<Value> = Reason::ALL.iter().map(|reason| facts(*reason)).collect();
        match output {
            Format::Json => out::json(&Value::Array(rows)),
            Format::Table => {
                out::table(
                    &[Column("CODE", "code"), Column("STATUS", "status"), Column("MEANING", "text")],
                    &rows,
                    "",
                );
            }
        }
        return Ok(());
    }
    if let Some(hint) = habits::hint(&words) {
        return Err(hint);
    }
    let reason = Reason::from_code(topic).ok_or_else(|| {
        Failure::usage(format!("`{}` is neither a command nor a reason code", out::harmless(topic)))
            .fix("`atoll help commands` lists the commands, and `atoll help codes` the codes")
    })?;
    match output {
        Format::Json => out::json(&facts(reason)),
        Format::Table => {
            out::data(&format!("{} (HTTP {}, {})", reason.code(), reason.status(), reason.proxy_error()));
            out::data(&format!("  {}", reason.text()));
            out::data(&format!("  {}", retry_text(reason)));
            for line in advice(reason).lines() {
                out::data(&format!("  {line}"));
            }
        }
    }
    Ok(())
}

fn print(help: &str, output: Format) {
    match output {
        Format::Json => out::json(&json!({ "help": help.trim_end() })),
        Format::Table => out::data(help.trim_end()),
    }
}

fn facts(reason: Reason) -> Value {
    json!({
        "code": reason.code(),
        "status": reason.status(),
        "proxy_error": reason.proxy_error(),
        "text": reason.text(),
        "advice": advice(reason),
        "unsent": reason.is_unsent(),
        "retryable": reason.is_retryable(),
    })
}

/// Returns the docs' advice for a code: the text after the facts in its section.
fn advice(reason: Reason) -> &'static str {
    let heading = format!("\n## `{}`\n", reason.code());
    let section = PAGE.split_once(heading.as_str()).map_or("", |(_, rest)| rest);
    let section = section.split_once("\n## ").map_or(section, |(section, _)| section).trim();
    section.split_once("\n\n").map_or("", |(_, advice)| advice)
}

fn retry_text(reason: Reason) -> &'static str {
    if reason.is_unsent() {
        "The request did not reach an instance. The platform tries other instances first; clients can safely retry."
    } else if reason.is_retryable() {
        "The request may have reached an instance. The platform retries it only if its method is idempotent."
    } else {
        "The platform does not retry such a request."
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_docs_say_what_to_do_about_every_code_and_its_facts() {
        for reason in Reason::ALL.iter().copied() {
            assert!(
                !advice(reason).is_empty(),
                "docs/reference/reason-codes.md has no advice for `{}`",
                reason.code()
            );
            let facts = format!("HTTP {}, `{}`", reason.status(), reason.proxy_error());
            let section =
                PAGE.split_once(&format!("\n## `{}`\n", reason.code())).map_or("", |(_, rest)| rest);
            assert!(
                section.trim_start().starts_with(&facts),
                "docs/reference/reason-codes.md: {} is {facts}",
                reason.code()
            );
        }
    }
}
