//! `atoll login` and `atoll logout`

mod browser;
mod device;
mod store;

use super::{chosen, pem_file};
use crate::api::invitation::InvitationLink;
use crate::api::{Api, pin};
use crate::args::{Global, LoginArgs};
use crate::contexts::{Context, ContextsFile, SelectedContext, StoredSession};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Format, harmless};
use atoll_api_types::decode;
use atoll_api_types::people::{SessionRequest, SessionTokens, SignInMethods, SignInProof};
use atoll_model::OrgName;
use atoll_os::clock::unix_ms;
use data_encoding::BASE64URL_NOPAD;
use http::Method;
use serde_json::{Value, json};

pub(super) async fn login(args: LoginArgs, global: &Global) -> Outcome {
    let file = ContextsFile::of_user()?;
    let link = args.target.as_deref().map(|text| InvitationLink::read(text.trim())).transpose()?.flatten();
    let ca = args.ca.as_deref().map(pem_file).transpose()?;
    let (mut name, mut org) = (global.context.clone(), args.org);
    let context = match (&link, args.target) {
        (Some(_), _) if args.device => return Err(Failure::usage("an invitation needs no `--device`")),
        (Some(link), _) => context_of(link, ca).await?,
        (None, Some(url)) => store::context_at(&file, &url, ca)?,
        (None, None) => {
            let again = store::current(&file, global)?;
            let before = file.session(&again.name).read(&again.context.api).ok().flatten();
            org = org.or_else(|| before?.org.parse().ok());
            name = Some(again.name);
            Context { ca: ca.or(again.context.ca), ..again.context }
        }
    };
    // Before an invitation is used up.
    store::check(&file, name.as_deref(), &context)?;
    let api = anonymous(&context)?;
    let methods = methods(&api).await?;
    let answer = match link {
        Some(link) => {
            begin(&api, SignInProof::Invitation { code: link.code, attempt: random_text() }, org).await?
        }
        None if methods.provider.is_none() => {
            return Err(Failure::failed("this platform has no OpenID provider")
                .place(api.address())
                .fix("ask an admin for a link from `atoll invite`, and run `atoll login LINK`"));
        }
        None if args.device => device::sign_in(&api, org).await?,
        None => browser::sign_in(&api, methods.redirect_port, org).await?,
    };
    let tokens: SessionTokens = decode(&answer)?;
    let session = StoredSession::new(&context.api, tokens.clone(), unix_ms())?;
    let (name, replaced) = store::keep(&file, name, &context, &session).await?;
    if let Some(replaced) = replaced {
        // It expires by itself otherwise.
        let _ended = revoke(&api, &replaced).await;
    }
    report(&name, &context, &tokens, global);
    Ok(())
}

/// Prefers the public name, since a firewall may close control's own port.
async fn context_of(link: &InvitationLink, ca: Option<String>) -> Outcome<Context> {
    if link.has_public_origin() {
        let context = Context { api: link.origin.clone(), token: None, ca };
        match methods(&anonymous(&context)?).await {
            Ok(_) => return Ok(context),
            Err(failure) if link.addresses.is_empty() => return Err(failure),
            Err(failure) => out::note(&format!(
                "{}: {}; trying control's own addresses",
                harmless(&link.origin),
                failure.what
            )),
        }
    }
    let ca = pin::root_at(&link.addresses, &link.fingerprint).await?;
    Ok(Context { api: link.addresses.join(","), token: None, ca: Some(ca) })
}

fn anonymous(context: &Context) -> Outcome<Api> {
    Ok(Api::new(&SelectedContext { name: "(new)".to_owned(), context: context.clone() })?.anonymous())
}

async fn methods(api: &Api) -> Outcome<SignInMethods> {
    api.get_if_known("/v1/sign-in").await?.as_ref().map(decode).transpose()?.ok_or_else(|| {
        Failure::failed("nobody can sign in there: it is not Atoll's API, or that of an earlier version")
            .place(api.address())
            .fix("check the address; with an earlier control, use a token and `atoll context add`")
    })
}

async fn begin(api: &Api, proof: SignInProof, org: Option<OrgName>) -> Outcome<Value> {
    api.change(Method::POST, "/v1/sessions", Some(&json!(SessionRequest { proof, org }))).await
}

async fn revoke(api: &Api, session: &StoredSession) -> Outcome<Value> {
    let body = json!({ "refresh_token": session.refresh_token });
    api.change(Method::POST, "/v1/sessions/revoke", Some(&body)).await
}

fn random_text() -> String {
    BASE64URL_NOPAD.encode(&rand::random::<[u8; 32]>())
}

fn report(context_name: &str, context: &Context, tokens: &SessionTokens, global: &Global) {
    let SessionTokens { name, org, role, other_orgs, ends_ms, .. } = tokens;
    if global.output == Format::Json {
        out::json(&json!({
            "context": context_name, "api": context.api, "name": name, "org": org, "role": role,
            "other_orgs": other_orgs, "ends_ms": ends_ms,
        }));
    }
    out::note(&harmless(&format!(
        "signed in as {name}, {role} in {org}; switched to context {context_name}"
    )));
    if !other_orgs.is_empty() {
        let others = harmless(&other_orgs.join(", "));
        out::note(&format!(
            "you also have a role in {others}; `atoll login URL --org ORG` adds a context for that"
        ));
    }
    if let Some(ends_ms) = ends_ms {
        out::note(&format!(
            "the provider gave no refresh token, so the session ends at {}",
            out::date(*ends_ms)
        ));
    }
    for variable in ["ATOLL_API", "ATOLL_TOKEN", "ATOLL_CONTEXT"] {
        if std::env::var_os(variable).is_some_and(|value| !value.is_empty()) {
            out::note(&format!("warning: {variable} is set, and overrides this context"));
        }
    }
}

pub(super) async fn logout(global: &Global) -> Outcome {
    let SelectedContext { name, context } = chosen(global)?;
    let file = ContextsFile::of_user()?.session(&name);
    let _lock = file.lock().await?;
    let session = file.read(&context.api)?.ok_or_else(|| {
        Failure::failed(format!("nobody is signed in to context {name}"))
            .fix("`atoll tokens api revoke` ends a token, and `atoll context remove` forgets it")
    })?;
    revoke(&anonymous(&context)?, &session).await.map_err(|failure| {
        failure.fix(format!(
            "you are still signed in: try again, or forget the session with `atoll context remove {name}`"
        ))
    })?;
    file.remove()?;
    match global.output {
        Format::Json => out::json(&json!({ "context": name, "name": session.name, "signed_out": true })),
        Format::Table => out::note(&format!("signed {} out of context {name}", harmless(&session.name))),
    }
    Ok(())
}
