//! `atoll secrets`

use super::{api, api_to_change, deploy, interrupted, lists, watch};
use crate::api::encode;
use crate::args::{Global, SecretsArgs, SecretsCommand};
use crate::failure::{Failure, Outcome, io};
use crate::out::{self, Column, Format};
use atoll_model::SecretName;
use atoll_model::secret::SECRET_BYTES_MAX;
use data_encoding::BASE64;
use http::Method;
use serde_json::{Value, json};
use std::io::{IsTerminal, Read};

const COLUMNS: [Column; 5] = [
    Column("NAME", "name"),
    Column("VERSION", "version"),
    Column("USED BY", "used_by"),
    Column("AGE", "set_ms"),
    Column("SET BY", "by"),
];

/// Linux cuts a typed line after 4,095 bytes.
const TYPED_MAX: usize = 4_000;

pub(super) async fn run(args: SecretsArgs, global: &Global) -> Outcome {
    match args.command {
        None | Some(SecretsCommand::List) => list(global).await,
        Some(SecretsCommand::Set { name, no_restart, no_wait }) => {
            set(&named(&name)?, !no_restart, !no_wait, global).await
        }
        Some(SecretsCommand::Remove { name }) => {
            let name = named(&name)?;
            let path = format!("/v1/secrets/{}", encode(name.as_str()));
            let removed = api_to_change(global)?.change(Method::DELETE, &path, None).await?;
            out::note(&format!("removed secret {name}"));
            if global.output == Format::Json {
                out::json(&removed);
            }
            Ok(())
        }
    }
}

fn named(name: &str) -> Outcome<SecretName> {
    if let Some((name, _)) = name.split_once('=') {
        let name = out::harmless(name);
        return Err(Failure::usage(
            "a value on the command line can be read by others, and stays in the shell's history",
        )
        .fix(format!(
            "type it when `atoll secrets set {name}` asks, or pipe it in; if it was a real one, replace it"
        )));
    }
    name.parse().map_err(|error: atoll_model::NameError| Failure::usage(error.to_string()))
}

async fn list(global: &Global) -> Outcome {
    let mut rows = api(global)?.list("/v1/secrets").await?;
    if global.output == Format::Json {
        out::json(&Value::Array(rows));
        return Ok(());
    }
    lists::for_people(&mut rows);
    out::table(&COLUMNS, &rows, "no secrets; `atoll secrets set NAME` sets one");
    Ok(())
}

async fn set(name: &SecretName, restart: bool, wait: bool, global: &Global) -> Outcome {
    let api = api_to_change(global)?;
    let value = without_line_end(read_value(name).await?);
    if value.is_empty() {
        return Err(Failure::usage("the value is empty")
            .fix(format!("`atoll secrets remove {name}` removes a secret")));
    }
    let mut body = match String::from_utf8(value) {
        Ok(text) => json!({ "value": text }),
        Err(bytes) => json!({ "base64": BASE64.encode(bytes.as_bytes()) }),
    };
    body["restart"] = restart.into();
    let path = format!("/v1/secrets/{}", encode(name.as_str()));
    let answer = api.change(Method::PUT, &path, Some(&body)).await?;
    out::note(&format!("set {name}, version {}", out::cell(&answer["version"])));
    if answer["used_by"].as_array().is_some_and(Vec::is_empty) {
        let variable = name.as_str().to_uppercase().replace(['-', '.'], "_");
        out::note(&format!(
            "no service uses it yet: write `env = {{ {variable} = {{ secret = \"{name}\" }} }}` in atoll.toml"
        ));
    }
    for (app, id) in answer["restarts"].as_object().into_iter().flatten() {
        let (shown, id) = (out::harmless(app), id.as_str().unwrap_or_default());
        if !wait {
            out::note(&format!("{shown} gets new instances; `atoll status {shown}` shows its progress"));
            continue;
        }
        let last = deploy::wait(&api, id, app).await?;
        watch::conclude(&api, &last, app).await.map_err(|failure| {
            if last["cause"]["stopped"].is_array() {
                // Its new instances have the new value too, and the failure says whether they run.
                return failure;
            }
            failure.fix(format!(
                "{shown} keeps running with the previous value; set another one, or try this one again with `atoll restart {shown}`"
            ))
        })?;
        out::note(&format!("{shown} runs with the new value"));
    }
    if global.output == Format::Json {
        out::json(&answer);
    }
    Ok(())
}

/// Reads the value: a hidden line from a terminal, or all of stdin.
async fn read_value(name: &SecretName) -> Outcome<Vec<u8>> {
    let unreadable = |error: std::io::Error| io("cannot read the value", &error);
    if std::io::stdin().is_terminal() {
        out::note(&format!("value of {name}, which is not shown:"));
        let line = out::hidden_line().await.map_err(unreadable)?.ok_or_else(interrupted)?;
        if line.starts_with("-----BEGIN") || line.len() >= TYPED_MAX {
            return Err(Failure::usage("a terminal takes one line of up to 4,000 characters")
                .fix(format!("save them in a file, and use `atoll secrets set {name} < FILE`")));
        }
        return Ok(line.into_bytes());
    }
    let mut value = Vec::new();
    // One byte more shows that it is too long, and control says how long it may be.
    let most = SECRET_BYTES_MAX as u64 + 2;
    std::io::stdin().lock().take(most).read_to_end(&mut value).map_err(unreadable)?;
    Ok(value)
}

/// Removes the line end of a single line: `echo` and editors add it, and a password with it is wrong. Texts of several
/// lines, such as PEM files, keep theirs.
fn without_line_end(mut value: Vec<u8>) -> Vec<u8> {
    let is_line = value.ends_with(b"\n") && value.iter().filter(|byte| **byte == b'\n').count() == 1;
    // In a binary key, the byte has no such meaning.
    if is_line && std::str::from_utf8(&value).is_ok() {
        value.pop();
        if value.ends_with(b"\r") {
            value.pop();
        }
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_line_loses_its_end() {
        for (given, kept) in
            [("a\n", "a"), ("a\r\n", "a"), ("a", "a"), ("a\nb\n", "a\nb\n"), ("a\nb", "a\nb"), ("\n", "")]
        {
            assert_eq!(without_line_end(given.into()), kept.as_bytes(), "{given:?}");
        }
        assert_eq!(without_line_end(b"\xff\n".into()), b"\xff\n");
    }

    #[test]
    fn a_value_on_the_command_line_is_refused_without_repeating_it() {
        let failure = format!("{:?}", named("DB_URL=hunter2").unwrap_err());
        assert!(failure.contains("others") && !failure.contains("hunter2"), "{failure}");
    }
}
