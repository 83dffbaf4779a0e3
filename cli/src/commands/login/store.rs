//! Finds the context for a sign-in, and stores its session. A context with a token or of another platform stays as it is.

use crate::args::Global;
use crate::contexts::{
    Context, ContextSelection, ContextsFile, NAME_BYTES_MAX, SelectedContext, StoredSession, check_name,
    is_same_platform,
};
use crate::failure::{Exit, Failure, Outcome};
use http::Uri;

/// The context for a URL. Without `ca`, it trusts what another context of the platform does.
pub(super) fn context_at(file: &ContextsFile, url: &str, ca: Option<String>) -> Outcome<Context> {
    let url = url.trim().trim_end_matches('/');
    let api = if url.contains("://") { url.to_owned() } else { format!("https://{url}") };
    let known = file.read()?.contexts.into_values().find(|known| is_same_platform(&known.api, &api));
    Ok(match known.filter(|_| ca.is_none()) {
        Some(known) => Context { token: None, ..known },
        None => Context { api, token: None, ca },
    })
}

/// The context in which to sign in again.
pub(super) fn current(file: &ContextsFile, global: &Global) -> Outcome<SelectedContext> {
    let variable = std::env::var("ATOLL_CONTEXT").ok().filter(|name| !name.is_empty());
    let selection =
        ContextSelection { flag: global.context.clone(), variable, ..ContextSelection::default() };
    selection.resolve(&file.read()?).map_err(|failure| match failure.exit {
        Exit::Usage => {
            failure.fix("name the platform: `atoll login URL`, or `atoll login LINK` with an invitation")
        }
        _ => failure,
    })
}

/// Fails if the session could not be stored.
pub(super) fn check(file: &ContextsFile, name: Option<&str>, context: &Context) -> Outcome {
    name.map(check_name).transpose()?;
    file.change(|all| match name.and_then(|name| Some((name, all.contexts.get(name)?))) {
        Some((name, known)) if !is_replaceable(known, context) => {
            Err(Failure::usage(format!("context {name} has a token, or is of another platform"))
                .fix("run `atoll login URL`, which adds a context; `--context NAME` names it"))
        }
        _ => Ok(()),
    })
}

fn is_replaceable(known: &Context, new: &Context) -> bool {
    known.token.is_none() && is_same_platform(&known.api, &new.api)
}

/// Stores the context and its session, and switches to it. Returns its name, and the session that it had before.
pub(super) async fn keep(
    file: &ContextsFile,
    name: Option<String>,
    context: &Context,
    session: &StoredSession,
) -> Outcome<(String, Option<StoredSession>)> {
    let session_of = |name: &str| file.session(name).read(&context.api).ok().flatten();
    let all = file.read()?.contexts;
    let is_free = |name: &String| {
        // The session of an invitation can't be had again.
        let is_own =
            session_of(name).is_none_or(|known| known.org == session.org && known.name == session.name);
        all.get(name).is_none_or(|known| is_replaceable(known, context) && is_own)
    };
    let name = name.or_else(|| names(&context.api, &session.org).find(is_free)).unwrap_or_default();
    let _lock = file.session(&name).lock().await?;
    let replaced = session_of(&name);
    file.session(&name).write(session)?;
    file.change(|all| {
        all.contexts.insert(name.clone(), context.clone());
        all.current = Some(name.clone());
        Ok(())
    })?;
    Ok((name, replaced))
}

/// Names for a new context, the best first.
fn names(api: &str, org: &str) -> impl Iterator<Item = String> {
    let plain = |text: &str| -> String {
        let allowed = |c: char| if c.is_ascii_alphanumeric() || c == '.' { c } else { '-' };
        text.chars().map(allowed).take(NAME_BYTES_MAX - 4).collect()
    };
    let url = api.split(',').next().and_then(|url| url.parse::<Uri>().ok()).unwrap_or_default();
    let host = plain(url.host().unwrap_or("atoll").trim_matches(['[', ']']));
    let with_org = plain(&format!("{org}.{host}"));
    [host, with_org.clone()].into_iter().chain((2_u64..).map(move |number| format!("{with_org}-{number}")))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_api_types::people::SessionTokens;

    #[tokio::test]
    async fn a_sign_in_replaces_only_the_session_of_the_same_person_and_organization() {
        let folder = tempfile::tempdir().unwrap();
        let file = ContextsFile::at(folder.path().join("contexts.toml"));
        let context = Context { api: "https://a.example:7400".to_owned(), token: None, ca: None };
        let with_token = Context { token: Some("t".to_owned()), ..context.clone() };
        file.change(|all| Ok(all.contexts.insert("a.example".to_owned(), with_token))).unwrap();
        assert!(check(&file, Some("a.example"), &context).is_err());
        for (name, expected, replaces) in [
            ("ann", "acme.a.example", false),
            ("bob", "acme.a.example-2", false),
            ("ann", "acme.a.example", true),
        ] {
            let [access_token, refresh_token, name, org] = ["a", "r", name, "acme"].map(str::to_owned);
            let tokens = SessionTokens { access_token, refresh_token, name, org, ..Default::default() };
            let session = StoredSession::new(&context.api, tokens, 0).unwrap();
            let (name, replaced) = keep(&file, None, &context, &session).await.unwrap();
            assert_eq!((name.as_str(), replaced.is_some()), (expected, replaces));
        }
    }
}
