//! `atoll context …`

use super::chosen;
use crate::api::Api;
use crate::args::{ContextCommand, Global};
use crate::contexts::{Context, ContextsFile, SelectedContext, check_name, unknown};
use crate::failure::{self, Outcome};
use crate::out::{self, Column, Format};
use atoll_os::text;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Maximum size of a token or CA file.
const FILE_BYTES_MAX: u64 = 256 * 1024;

pub(super) async fn run(command: ContextCommand, global: &Global) -> Outcome {
    let file = ContextsFile::of_user()?;
    match command {
        ContextCommand::List => list(&file, global),
        ContextCommand::Show => show(global),
        ContextCommand::Use { name } => file.change(|contexts| {
            if !contexts.contexts.contains_key(&name) {
                return Err(unknown(&name, contexts));
            }
            out::note(&format!("switched to context {name}"));
            contexts.current = Some(name);
            Ok(())
        }),
        ContextCommand::Remove { name } => file.change(|contexts| {
            if contexts.contexts.remove(&name).is_none() {
                return Err(unknown(&name, contexts));
            }
            if contexts.current.as_ref() == Some(&name) {
                contexts.current = None;
            }
            file.session(&name).remove()?;
            out::note(&format!("removed context {name}"));
            Ok(())
        }),
        ContextCommand::Add { name, api, token_file, ca } => add(&file, name, api, token_file, ca),
        ContextCommand::Set { name, api } => set(&file, &name, api).await,
    }
}

fn list(file: &ContextsFile, global: &Global) -> Outcome {
    let contexts = file.read()?;
    let rows: Vec<Value> = contexts
        .contexts
        .iter()
        .map(|(name, context)| {
            let current = contexts.current.as_ref() == Some(name);
            let signed_in = file.session(name).read(&context.api).ok().flatten().map(|session| session.name);
            json!({ "name": name, "api": context.api, "current": current, "token": context.token.is_some(), "ca": context.ca.is_some(), "signed_in": signed_in })
        })
        .collect();
    match global.output {
        Format::Json => out::json(&Value::Array(rows)),
        Format::Table => out::table(
            &[
                Column("NAME", "name"),
                Column("API", "api"),
                Column("CURRENT", "current"),
                Column("TOKEN", "token"),
                Column("CA", "ca"),
                Column("SIGNED IN", "signed_in"),
            ],
            &rows,
            "no contexts; add one with `atoll context add`, or start a platform with `atoll dev`",
        ),
    }
    Ok(())
}

/// Shows the selected context. Never prints the token.
fn show(global: &Global) -> Outcome {
    let SelectedContext { name, context } = chosen(global)?;
    let row = json!({ "name": name, "api": context.api, "token": context.token.is_some(), "ca": context.ca.is_some() });
    match global.output {
        Format::Json => out::json(&row),
        Format::Table => out::data(&format!("{name}  {}", out::harmless(&context.api))),
    }
    Ok(())
}

fn add(
    file: &ContextsFile,
    name: String,
    api: String,
    token_file: Option<PathBuf>,
    ca: Option<PathBuf>,
) -> Outcome {
    check_name(&name)?;
    let token = match token_file {
        Some(path) => Some(read(&path)?.trim().to_owned()),
        None => std::env::var("ATOLL_TOKEN").ok(),
    };
    let token = token.filter(|token| !token.is_empty());
    if token.is_none() {
        out::note("note: the context has no token; set ATOLL_TOKEN when you use it, or run `atoll login`");
    }
    let ca = ca.map(|path| read(&path)).transpose()?;
    let context = Context { api, token, ca };
    // Rejects a context that commands could not use.
    Api::new(&SelectedContext { name: name.clone(), context: context.clone() })?;
    let current = file.change(|contexts| {
        contexts.contexts.insert(name.clone(), context);
        Ok(contexts.current.get_or_insert_with(|| name.clone()).clone())
    })?;
    out::note(&if current == name {
        format!("added context {name} and switched to it")
    } else {
        format!(
            "added context {name}; the current context is still {current} (`atoll context use {name}` switches)"
        )
    });
    Ok(())
}

async fn set(file: &ContextsFile, name: &str, api: String) -> Outcome {
    let session_file = file.session(name);
    let _lock = session_file.lock().await?;
    file.change(|contexts| {
        let old = contexts.contexts.get(name).ok_or_else(|| unknown(name, contexts))?.clone();
        let context = Context { api: api.clone(), ..old };
        Api::new(&SelectedContext { name: name.to_owned(), context: context.clone() })?;
        if let Some(mut session) = session_file.read(&old.api)? {
            session.api.clone_from(&api);
            session_file.write(&session)?;
        }
        contexts.contexts.insert(name.to_owned(), context);
        Ok(())
    })?;
    out::note(&format!("context {name} now uses {}", out::harmless(&api)));
    Ok(())
}

fn read(path: &Path) -> Outcome<String> {
    let read = match path == Path::new("-") {
        true => text::read(std::io::stdin(), FILE_BYTES_MAX),
        false => text::read_file(path, FILE_BYTES_MAX),
    };
    read.map_err(|error| failure::io(format!("cannot read {}", path.display()), &error))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[tokio::test]
    async fn a_new_address_keeps_the_token_and_the_session() {
        let folder = tempfile::tempdir().unwrap();
        let file = ContextsFile::at(folder.path().join("contexts.toml"));
        let [old, new] = ["http://127.0.0.1:1", "http://127.0.0.1:2"];
        assert!(set(&file, "prod", new.to_owned()).await.is_err());
        let context = Context { api: old.to_owned(), token: Some("token".to_owned()), ca: None };
        file.change(|contexts| Ok(contexts.contexts.insert("prod".to_owned(), context.clone()))).unwrap();
        let session = json!({
            "api": old, "name": "ann", "org": "acme", "access_token": "a", "refresh_token": "r", "refresh_at_ms": 0,
            "expires_ms": 0,
        });
        file.session("prod").write(&serde_json::from_value(session).unwrap()).unwrap();
        assert!(set(&file, "prod", "ftp://localhost".to_owned()).await.is_err());
        set(&file, "prod", new.to_owned()).await.unwrap();
        assert!(file.read().unwrap().contexts["prod"] == Context { api: new.to_owned(), ..context });
        assert_eq!(file.session("prod").read(new).unwrap().unwrap().refresh_token, "r");
    }
}
