//! `atoll tokens …`

use super::{api, api_to_change, ids, lists};
use crate::api::encode;
use crate::api::join_token::token_request;
use crate::args::{Global, TokenArgs, TokensCommand};
use crate::failure::Outcome;
use crate::out::{self, Column, Format};
use atoll_api_types::decode;
use atoll_api_types::nodes::NewToken;
use http::Method;
use serde_json::Value;

pub(super) async fn tokens(command: TokensCommand, global: &Global) -> Outcome {
    match command {
        TokensCommand::Create(args) => create(args, global).await,
        TokensCommand::List => list(global).await,
        TokensCommand::Revoke { id } => {
            let api = api_to_change(global)?;
            let id = ids::token(&api, "/v1/tokens/join", &id).await?;
            api.change(Method::DELETE, &format!("/v1/tokens/join/{}", encode(&id)), None).await?;
            out::note(&format!("revoked token {}", out::harmless(&id)));
            Ok(())
        }
        TokensCommand::Api(command) => super::access::api_tokens(command, global).await,
    }
}

async fn create(args: TokenArgs, global: &Global) -> Outcome {
    let body = token_request(&args)?;
    let made = api_to_change(global)?.change(Method::POST, "/v1/tokens/join", Some(&body)).await?;
    let NewToken { token, .. } = decode(&made)?;
    match global.output {
        Format::Table if !token.is_empty() => {
            out::data(&token);
            out::note(
                "this token is shown only once; save it in the file that the node's `join.token_file` names",
            );
        }
        _ => out::json(&made),
    }
    Ok(())
}

async fn list(global: &Global) -> Outcome {
    let mut rows = api(global)?.list("/v1/tokens/join").await?;
    if global.output == Format::Json {
        out::json(&Value::Array(rows));
        return Ok(());
    }
    lists::for_people(&mut rows);
    let columns = [
        Column("ID", "id"),
        Column("ROLES", "roles"),
        Column("SITE", "site"),
        Column("REGION", "region"),
        Column("NODE", "node"),
        Column("EXPIRES IN", "expires_ms"),
        Column("STATE", "state"),
        Column("USED BY", "used_by"),
    ];
    out::table(&columns, &rows, "no tokens; create one with `atoll tokens create`");
    Ok(())
}
