//! `atoll ci`

use super::{api, api_to_change, lists};
use crate::api::encode;
use crate::args::{CiCommand, CiTrustArgs, Global};
use crate::failure::Outcome;
use crate::out::{self, Column, Format};
use atoll_api_types::orgs::Whoami;
use http::Method;
use serde_json::{Value, json};

const COLUMNS: [Column; 9] = [
    Column("ID", "id"),
    Column("PROVIDER", "provider"),
    Column("REPOSITORY", "repository"),
    Column("BRANCH", "branch"),
    Column("APP", "app"),
    Column("ROLE", "role"),
    Column("ANY EVENT", "any_event"),
    Column("AGE", "created_ms"),
    Column("ADDED BY", "by"),
];

pub(super) async fn run(command: CiCommand, global: &Global) -> Outcome {
    match command {
        CiCommand::Trust(args) => trust(args, global).await,
        CiCommand::List => {
            let mut rows = api(global)?.list("/v1/ci/trusts").await?;
            if global.output == Format::Json {
                out::json(&Value::Array(rows));
                return Ok(());
            }
            rows.iter_mut().filter(|row| row["app"].is_null()).for_each(|row| row["app"] = "all".into());
            lists::for_people(&mut rows);
            out::table(&COLUMNS, &rows, "no CI job is trusted; `atoll ci trust` adds a repository's branch");
            Ok(())
        }
        CiCommand::Remove { id } => {
            let path = format!("/v1/ci/trusts/{}", encode(&id));
            let removed = api_to_change(global)?.change(Method::DELETE, &path, None).await?;
            match global.output {
                Format::Json => out::json(&removed),
                Format::Table => {
                    let (repository, branch) =
                        (out::cell(&removed["repository"]), out::cell(&removed["branch"]));
                    out::note(&format!("CI jobs of {repository} on {branch} are no longer let in"));
                }
            }
            Ok(())
        }
    }
}

async fn trust(args: CiTrustArgs, global: &Global) -> Outcome {
    let api = api_to_change(global)?;
    let mut input = json!({
        "provider": args.provider, "repository": args.repository, "branch": args.branch, "role": args.role,
        "app": args.app,
    });
    // COMPAT(bc98f79): older control nodes refuse a field that they don't know.
    if args.any_event {
        input["any_event"] = true.into();
    }
    let made = api.change(Method::POST, "/v1/ci/trusts", Some(&input)).await?;
    if global.output == Format::Json {
        out::json(&made);
        return Ok(());
    }
    let org = out::harmless(&api.get_as::<Whoami>("/v1/whoami").await?.org);
    let with_org = if org == "default" { String::new() } else { format!(" and ATOLL_ORG={org}") };
    out::note(&format!(
        "CI jobs of {} on {} may use the platform as `{}`\nset ATOLL_API={}{with_org} in the job; \
         `atoll help ci` shows the rest",
        out::harmless(&args.repository),
        out::harmless(&args.branch),
        args.role,
        api.address()
    ));
    Ok(())
}
