//! The CLI's context for a platform that it has set up.

use crate::api::Api;
use crate::args::SetupArgs;
use crate::contexts::{Context, ContextsFile, SelectedContext};
use crate::failure::{Failure, Outcome};
use crate::out;
use http::Method;
use serde_json::json;

const NAME_BYTES_MAX: usize = 36;

/// Adds a context that is named after the zone, and makes it the current one. It gets a token of its own, which can be
/// revoked if this machine is lost.
pub(super) async fn add(
    args: &SetupArgs,
    api: String,
    admin_token: &str,
    ca: String,
    client: fn(&SelectedContext) -> Outcome<Api>,
) -> Outcome<SelectedContext> {
    // A rehearsal has the real platform's CA, and must not get its context.
    let zone = format!("{}{}", if args.recovery.rehearsal { "rehearsal." } else { "" }, args.zone());
    let admin = Context { api, token: Some(admin_token.trim().to_owned()), ca: Some(ca) };
    let file = ContextsFile::of_user()?;
    let mut known = file.read()?.contexts;
    let base: String = zone.chars().take(NAME_BYTES_MAX).collect();
    let mut names = [base.clone()].into_iter().chain((2..).map(|number| format!("{base}-{number}")));
    // Another platform's token is not overwritten.
    let name =
        names.find(|name| known.get(name).is_none_or(|known| known.ca == admin.ca)).unwrap_or_default();
    // After a recovery, the addresses of the lost servers must get no token.
    let context = known.remove(&name).filter(|known| args.bucket.restore.is_none() || known.api == admin.api);
    let mut selected = SelectedContext { context: context.unwrap_or_else(|| admin.clone()), name };
    // A context without a token has a person's session.
    let is_kept = selected.context.token.is_none()
        || selected.context.token != admin.token && client(&selected)?.get("/v1/whoami").await.is_ok();
    if !is_kept {
        selected.context.token = admin.token;
        selected.context.token = Some(create_token(&client(&selected)?).await?);
    }
    file.change(|contexts| {
        contexts.contexts.insert(selected.name.clone(), selected.context.clone());
        // Otherwise the next deploy would miss the real platform.
        if !args.recovery.rehearsal || contexts.current.is_none() {
            contexts.current = Some(selected.name.clone());
        }
        Ok(())
    })?;
    out::note(&match args.recovery.rehearsal {
        true => format!("commands on {} reach the rehearsal with `--context {}`", hostname(), selected.name),
        false => format!("the current context on {} is {}", hostname(), selected.name),
    });
    Ok(selected)
}

fn hostname() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    name.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '-').take(NAME_BYTES_MAX).collect()
}

async fn create_token(api: &Api) -> Outcome<String> {
    let hostname = hostname();
    let request =
        json!({ "name": format!("setup@{hostname}-{:04x}", rand::random::<u16>()), "role": "operator" });
    let response = api.change(Method::POST, "/v1/tokens/api", Some(&request)).await?;
    response["token"].as_str().map(str::to_owned).ok_or_else(|| Failure::failed("control has sent no token"))
}
