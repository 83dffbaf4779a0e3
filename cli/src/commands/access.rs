//! `atoll orgs …`, `atoll tokens api …`, `atoll whoami`, `atoll audit`

use super::support::with_org;
use super::{api, api_to_change, ids, lists, moments, quotas, suspension};
use crate::api::encode;
use crate::args::{ApiTokenArgs, ApiTokensCommand, AuditArgs, Global, OrgsCommand};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::decode;
use atoll_api_types::orgs::Whoami;
use atoll_api_types::tokens::{ApiTokenRevoked, NewApiToken};
use atoll_model::duration::parse_duration_ms;
use atoll_os::clock::unix_ms;
use http::Method;
use serde_json::{Value, json};

pub(super) async fn whoami(global: &Global) -> Outcome {
    let who = api(global)?.get("/v1/whoami").await?;
    if global.output == Format::Json {
        out::json(&who);
        return Ok(());
    }
    let who: Whoami = decode(&who)?;
    let lines = [
        ("org", out::cell(&who.org)),
        ("name", out::cell(&who.name)),
        ("role", out::cell(&who.role)),
        ("token", out::cell(&who.token)),
        ("expires", out::cell(&who.expires_ms.map(out::date))),
    ];
    let apps = (!who.apps.is_empty()).then(|| ("apps", out::harmless(&who.apps.join(", "))));
    for (label, value) in lines.into_iter().chain(apps) {
        out::data(&format!("{label:8}  {value}"));
    }
    Ok(())
}

pub(super) async fn orgs(command: OrgsCommand, global: &Global) -> Outcome {
    match command {
        OrgsCommand::List => {
            let mut rows = api(global)?.list("/v1/orgs").await?;
            if global.output != Format::Json {
                rows.iter_mut().for_each(|row| row["quotas"] = quotas::summary(&row["quotas"]));
            }
            let columns = [
                Column("ORGANIZATION", "name"),
                Column("APPS", "apps"),
                Column("TOKENS", "tokens"),
                Column("AGE", "created_ms"),
                Column("STATE", "state"),
                Column("QUOTAS", "quotas"),
            ];
            show(rows, &columns, "no organizations", global);
        }
        OrgsCommand::Create { name } => {
            let body = json!({ "name": name });
            let made = api_to_change(global)?.change(Method::POST, "/v1/orgs", Some(&body)).await?;
            answer(
                &made,
                global,
                &format!(
                    "created organization {name}; create its first token with `atoll tokens api create NAME --org {name} --role admin`"
                ),
            );
            out::note(&format!(
                "warning: it has no quotas, so it can fill a host's disk. If you don't trust it, run `atoll orgs quota {name} {}`",
                atoll_api_types::orgs::Quotas::DISK_EXAMPLE
            ));
        }
        OrgsCommand::Quota(args) => quotas::run(*args, global).await?,
        OrgsCommand::Suspend { name, no_wait } => suspension::suspend(&name, no_wait, global).await?,
        OrgsCommand::Resume { name } => suspension::resume(&name, global).await?,
        OrgsCommand::Remove { name } => {
            let path = format!("/v1/orgs/{}", encode(name.as_str()));
            let removed = api_to_change(global)?.change(Method::DELETE, &path, None).await?;
            answer(&removed, global, &format!("removed organization {name}, its tokens and its audit log"));
        }
    }
    Ok(())
}

pub(super) async fn api_tokens(command: ApiTokensCommand, global: &Global) -> Outcome {
    match command {
        ApiTokensCommand::Create(args) => create(args, global).await,
        ApiTokensCommand::List { org } => {
            let path = with_org("/v1/tokens/api", org.as_deref());
            let rows = api(global)?.list(&path).await?;
            let columns = [
                Column("ID", "id"),
                Column("NAME", "name"),
                Column("ROLE", "role"),
                Column("STATE", "state"),
                Column("USED", "used_ms"),
                Column("EXPIRES IN", "expires_ms"),
                Column("AGE", "created_ms"),
                Column("CREATED BY", "by"),
            ];
            show(rows, &columns, "no tokens; create one with `atoll tokens api create`", global);
            Ok(())
        }
        ApiTokensCommand::Revoke { id, org } => {
            let api = api_to_change(global)?;
            let id = ids::token(&api, &with_org("/v1/tokens/api", org.as_deref()), &id).await?;
            let path = with_org(&format!("/v1/tokens/api/{}", encode(&id)), org.as_deref());
            let revoked = api.change(Method::DELETE, &path, None).await?;
            answer(&revoked, global, &format!("revoked token {}", out::harmless(&id)));
            let ApiTokenRevoked { invitations, join_tokens, tokens, .. } = decode(&revoked)?;
            for (names, text) in [
                (invitations, "withdrew its unused invitations"),
                (join_tokens, "withdrew its unused join tokens"),
                (tokens, "warning: the API tokens that it created stay valid"),
            ] {
                if !names.is_empty() {
                    out::note(&out::harmless(&format!("{text}: {}", names.join(", "))));
                }
            }
            Ok(())
        }
    }
}

async fn create(args: ApiTokenArgs, global: &Global) -> Outcome {
    let mut body = json!({ "name": args.name, "role": args.role });
    if let Some(ttl) = &args.ttl {
        let ttl_ms =
            parse_duration_ms(ttl).map_err(|error| Failure::usage(error.to_string()).place("--ttl"))?;
        body["ttl_ms"] = json!(ttl_ms);
    }
    if let Some(org) = &args.org {
        body["org"] = json!(org);
    }
    if !args.apps.is_empty() {
        body["apps"] = json!(args.apps);
    }
    let made = api_to_change(global)?.change(Method::POST, "/v1/tokens/api", Some(&body)).await?;
    let NewApiToken { token, .. } = decode(&made)?;
    match global.output {
        Format::Table if !token.is_empty() => {
            out::data(&token);
            out::note(
                "this token is shown only once; set it as ATOLL_TOKEN, or store it with `atoll context add`",
            );
        }
        _ => out::json(&made),
    }
    Ok(())
}

pub(super) fn show(mut rows: Vec<Value>, columns: &[Column], empty: &str, global: &Global) {
    if global.output == Format::Json {
        out::json(&Value::Array(rows));
        return;
    }
    lists::for_people(&mut rows);
    out::table(columns, &rows, empty);
}

/// Reports a change: the API's response as JSON, or a sentence.
pub(super) fn answer(made: &Value, global: &Global, sentence: &str) {
    match global.output {
        Format::Json => out::json(made),
        Format::Table => out::note(sentence),
    }
}

pub(super) async fn audit(args: AuditArgs, global: &Global) -> Outcome {
    let mut path = "/v1/audit?".to_owned();
    let mut add = |name: &str, value: Option<String>| {
        value.into_iter().for_each(|value| path.push_str(&format!("{name}={}&", encode(&value))));
    };
    add("org", args.org.clone());
    add("app", args.app.clone());
    add(
        "since_ms",
        args.since
            .as_deref()
            .map(|text| moments::parse(text, unix_ms()))
            .transpose()?
            .map(|ms| ms.to_string()),
    );
    match (args.all || args.since.is_some(), args.tail) {
        (true, None) => {}
        (_, tail) => add("tail", Some(tail.unwrap_or(TAIL).to_string())),
    }
    let mut rows = api(global)?.lines_of_json(path.trim_end_matches(['&', '?'])).await?;
    if global.output == Format::Json {
        out::json(&Value::Array(rows));
        return Ok(());
    }
    rows.iter_mut().for_each(describe);
    let columns = [
        Column("AT", "at"),
        Column("WHO", "who"),
        Column("ROLE", "role"),
        Column("WHAT", "what"),
        Column("OBJECT", "object"),
        Column("STATUS", "status"),
        Column("DETAIL", "detail"),
    ];
    out::table(&columns, &rows, "no changes found");
    Ok(())
}

/// Adds the columns that the table derives from an entry's fields.
fn describe(row: &mut Value) {
    let text = |key: &str| row[key].as_str().unwrap_or_default().to_owned();
    let at = row["at_ms"].as_u64().map(out::date).unwrap_or_default();
    // Entries about nodes have no path, only a method.
    let what = format!("{} {}", text("method"), text("path")).trim().to_owned();
    let who = match text("by_org") == text("org") {
        true => text("by"),
        false => format!("{} of {}", text("by"), text("by_org")),
    };
    for (key, value) in [("at", at), ("what", what), ("who", who)] {
        row[key] = Value::String(value);
    }
}

/// Default number of entries.
const TAIL: u32 = 50;
