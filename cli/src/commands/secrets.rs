//! `atoll secrets`

mod change;
mod import;

use super::{api, api_to_change, interrupted, lists};
use crate::api::encode;
use crate::args::{Global, SecretChangeArgs, SecretsArgs, SecretsCommand};
use crate::failure::{Failure, Outcome, io};
use crate::out::{self, Column, Format};
use atoll_api_types::decode;
use atoll_api_types::secrets::SecretResponse;
use atoll_model::secret::SECRET_BYTES_MAX;
use atoll_model::{AppName, NameError, SecretName};
use atoll_os::text;
use change::{announce, collection, follow};
use data_encoding::BASE64;
use http::Method;
use serde_json::{Value, json};
use std::io::{IsTerminal, Read};

pub(super) use import::read as read_dotenv;

const COLUMNS: [Column; 6] = [
    Column("APP", "app"),
    Column("NAME", "name"),
    Column("VERSION", "version"),
    Column("USED BY", "used_by"),
    Column("AGE", "set_ms"),
    Column("SET BY", "by"),
];

/// Linux cuts a typed line after 4,095 bytes.
const TYPED_MAX: usize = 4_000;
/// The longest secret as UTF-16, with a mark and a line end.
const INPUT_BYTES_MAX: usize = 2 * (SECRET_BYTES_MAX + 3);

pub(super) async fn run(args: SecretsArgs, global: &Global) -> Outcome {
    let app = args.app.as_deref().map(str::parse::<AppName>).transpose();
    let app = app.map_err(|error| Failure::usage(error.to_string()).place("--app"))?;
    let app = app.as_ref();
    match args.command {
        None => list(app, false, global).await,
        Some(SecretsCommand::List { all }) => list(app, all, global).await,
        Some(SecretsCommand::Set { name, raw, options }) => {
            set(app, &named(&name)?, raw, options, global).await
        }
        Some(SecretsCommand::Import { file, options }) => {
            import::run(&api_to_change(global)?, &file, app, options, global).await
        }
        Some(SecretsCommand::Remove { name }) => remove(app, &named(&name)?, global).await,
    }
}

fn path(app: Option<&AppName>, name: &SecretName) -> String {
    format!("{}/{}", collection(app), encode(name.as_str()))
}

async fn remove(app: Option<&AppName>, name: &SecretName, global: &Global) -> Outcome {
    let api = api_to_change(global)?;
    let removed = api.change(Method::DELETE, &path(app, name), None).await?;
    out::note(&format!("removed secret {name}"));
    let SecretResponse { restarts, .. } = decode(&removed)?;
    if !restarts.is_empty() {
        out::note(&format!("the organization's {name} takes its place"));
    }
    follow(&api, &restarts, true).await?;
    if global.output == Format::Json {
        out::json(&removed);
    }
    Ok(())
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
    name.parse().map_err(|error: NameError| Failure::usage(error.to_string()))
}

async fn list(app: Option<&AppName>, all: bool, global: &Global) -> Outcome {
    if all && app.is_some() {
        return Err(Failure::usage("--all lists the secrets of every app").fix("leave out --all or --app"));
    }
    let query = if all { "?all=true" } else { "" };
    let mut rows = api(global)?.list(&format!("{}{query}", collection(app))).await?;
    if global.output == Format::Json {
        out::json(&Value::Array(rows));
        return Ok(());
    }
    lists::for_people(&mut rows);
    let empty = match all {
        true => "no secrets; `atoll secrets set NAME` sets one",
        false => {
            "no secrets; `atoll secrets set NAME` sets one, and `atoll secrets list --all` includes all apps"
        }
    };
    out::table(&COLUMNS[usize::from(!all)..], &rows, empty);
    Ok(())
}

async fn set(
    app: Option<&AppName>,
    name: &SecretName,
    is_raw: bool,
    options: SecretChangeArgs,
    global: &Global,
) -> Outcome {
    let api = api_to_change(global)?;
    announce(&api, app, &[name], options).await?;
    let given = read_value(name.as_str()).await?;
    let (value, remark) = if is_raw { (given, None) } else { as_meant(given)? };
    if value.is_empty() {
        return Err(Failure::usage("the value is empty")
            .fix(format!("`atoll secrets remove {name}` removes a secret")));
    }
    let mut body = match String::from_utf8(value) {
        Ok(text) => json!({ "value": text }),
        Err(bytes) => json!({ "base64": BASE64.encode(bytes.as_bytes()) }),
    };
    body["restart"] = (!options.no_restart).into();
    let answer = api.change(Method::PUT, &path(app, name), Some(&body)).await?;
    let SecretResponse { secret, restarts } = decode(&answer)?;
    out::note(&format!("set {name}, version {}", secret.version));
    remark.into_iter().for_each(out::note);
    if let Some(replaced) = name.as_str().strip_prefix("preview.").filter(|_| secret.used_by.is_empty()) {
        out::note(&format!("previews get it in place of `{replaced}`, from their next deploy on"));
    } else if secret.used_by.is_empty() {
        let variable = name.as_str().to_uppercase().replace(['-', '.'], "_");
        out::note(&format!(
            "no service uses it yet: write `env = {{ {variable} = {{ secret = \"{name}\" }} }}` in atoll.toml, or set it \
             with `atoll env set`"
        ));
    }
    follow(&api, &restarts, !options.no_wait).await?;
    if global.output == Format::Json {
        out::json(&answer);
    }
    Ok(())
}

/// Reads the value of a variable.
pub(super) async fn read_text(name: &str) -> Outcome<String> {
    let (value, remark) = as_meant(read_value(name).await?)?;
    let text = String::from_utf8(value).map_err(|_| {
        Failure::usage("the value is no text in UTF-8").fix("make it a secret, and pass that as a file")
    })?;
    remark.into_iter().for_each(out::note);
    Ok(text)
}

/// Reads the value: a hidden line from a terminal, or all of stdin.
async fn read_value(name: &str) -> Outcome<Vec<u8>> {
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
    std::io::stdin().lock().take(INPUT_BYTES_MAX as u64 + 1).read_to_end(&mut value).map_err(unreadable)?;
    if value.len() > INPUT_BYTES_MAX {
        return Err(Failure::usage(format!("a secret has at most {} KiB", SECRET_BYTES_MAX / 1024)));
    }
    Ok(value)
}

/// Undoes what an editor or a shell has added to a text. Returns the value, and what the user should know about it.
fn as_meant(given: Vec<u8>) -> Outcome<(Vec<u8>, Option<&'static str>)> {
    // Random bytes may begin like a byte-order mark, and most pairs of them are valid UTF-16. Few are ASCII.
    let is_text = |text: &String| {
        !text.contains(|char: char| char.is_control() && !char.is_whitespace())
            && (text.as_bytes() == given
                || text.chars().filter(char::is_ascii).count() * 2 >= text.chars().count())
    };
    let Some(text) = text::decode(given.clone()).ok().filter(is_text) else {
        let is_latin = |pair: &[u8]| matches!(pair, [0, b'\t'..=0xff] | [b'\t'..=0xff, 0]);
        if given.len() >= 8 && given.chunks(2).all(is_latin) {
            return Err(Failure::usage("the value looks like UTF-16 without a byte-order mark")
                .fix("save it as UTF-8, or add --raw if these are the bytes that the app needs"));
        }
        return Ok((given, Some("the value is no text in UTF-8, so it is stored byte for byte")));
    };
    let is_converted = text.as_bytes() != given;
    let text = without_line_end(text);
    let remark = if is_converted {
        Some("the value had a byte-order mark, and is stored as UTF-8 without it; --raw keeps all bytes")
    } else if text.trim() != text && !text.trim().contains('\n') {
        Some("the value begins or ends with white space, which is stored with it")
    } else {
        text.contains("\r\n").then_some("the value's lines end with CRLF, which is stored with them")
    };
    Ok((text.into_bytes(), remark))
}

/// Removes the line end of a single line: `echo` and editors add it, and a password with it is wrong. Texts of several
/// lines, such as PEM files, keep theirs.
fn without_line_end(text: String) -> String {
    let line = text.strip_suffix('\n').unwrap_or(&text);
    let line = line.strip_suffix('\r').unwrap_or(line);
    if line.contains(['\r', '\n']) { text } else { line.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    #[test]
    fn only_a_single_line_loses_its_end() {
        for (given, kept) in [
            ("a\n", "a"),
            ("a\r\n", "a"),
            ("a", "a"),
            ("a\nb\n", "a\nb\n"),
            ("a\nb", "a\nb"),
            ("\n", ""),
            ("密码\n", "密码"),
        ] {
            assert_eq!(as_meant(given.into()).unwrap(), (kept.into(), None), "{given:?}");
        }
    }

    #[test]
    fn a_text_from_windows_is_converted_and_that_is_said() {
        for given in ["\u{feff}grün-42\r\n".into(), utf16("\u{feff}grün-42\r\n")] {
            let (value, remark) = as_meant(given).unwrap();
            assert!(value == "grün-42".as_bytes() && remark.unwrap().contains("--raw"));
        }
        assert!(format!("{:?}", as_meant(utf16("grün-42")).unwrap_err()).contains("UTF-16"));
    }

    #[test]
    fn other_bytes_are_kept_with_a_remark() {
        let key = b"\xff\xfe\x31\x9a\x42\x77\x18\x6c\x0a\x00";
        for given in [&b"\xff\n"[..], key, b"\x01\x02\n", b"a ", b"a\n\n", b"a\r\nb\r\n"] {
            let (value, remark) = as_meant(given.into()).unwrap();
            assert!(value == given && remark.is_some(), "{}", given.escape_ascii());
        }
    }

    #[test]
    fn a_value_on_the_command_line_is_refused_without_repeating_it() {
        let failure = format!("{:?}", named("DB_URL=hunter2").unwrap_err());
        assert!(failure.contains("others") && !failure.contains("hunter2"), "{failure}");
    }
}
