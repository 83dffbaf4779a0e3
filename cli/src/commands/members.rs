//! `atoll invite` and `atoll members`

use super::access::{answer, show};
use super::support::with_org;
use super::{api, api_to_change, chosen, ids};
use crate::api::invitation::InvitationLink;
use crate::api::{Api, encode};
use crate::args::{Global, InviteArgs, MembersArgs, MembersCommand};
use crate::contexts::Context;
use crate::failure::{Failure, Outcome};
use crate::out::{self, Column, Format, harmless};
use atoll_api_types::decode;
use atoll_api_types::people::{MemberRemoved, NewInvitation};
use atoll_model::duration::parse_duration_ms;
use http::{Method, Uri};
use serde_json::json;
use std::net::IpAddr;

/// The most that a context has.
const ADDRESSES_MAX: usize = 9;

const COLUMNS: [Column; 8] = [
    Column("ID", "id"),
    Column("NAME", "name"),
    Column("ROLE", "role"),
    Column("STATE", "state"),
    Column("SOURCE", "source"),
    Column("SESSIONS", "sessions"),
    Column("SEEN", "seen_ms"),
    Column("LINK EXPIRES IN", "expires_ms"),
];

pub(super) async fn invite(args: InviteArgs, global: &Global) -> Outcome {
    let ttl_ms =
        parse_duration_ms(&args.ttl).map_err(|error| Failure::usage(error.to_string()).place("--ttl"))?;
    let body = json!({ "name": args.name, "role": args.role, "ttl_ms": ttl_ms, "org": args.org });
    let mut made = api_to_change(global)?.change(Method::POST, "/v1/invitations", Some(&body)).await?;
    let invitation: NewInvitation = decode(&made)?;
    let link = link_of(&invitation, &chosen(global)?.context);
    if global.output == Format::Json {
        made["link"] = link.to_string().into();
        out::json(&made);
    } else {
        out::data(&harmless(&link.to_string()));
    }
    let NewInvitation { name, role, org, expires_ms, public_url, .. } = invitation;
    let or_browser = if public_url.is_some() { ", or opens it in a browser" } else { "" };
    out::note(&harmless(&format!(
        "send this link to {name}, who runs `atoll login LINK`{or_browser} to become {role} in {org}; it works once, until {}",
        out::date(expires_ms)
    )));
    if is_loopback(&link.origin) {
        out::note("warning: the link works only on this machine, since `control.api_listen` is on loopback");
    }
    Ok(())
}

/// The addresses that work here come first: control may not know under which it is reached.
fn link_of(invitation: &NewInvitation, context: &Context) -> InvitationLink {
    let own: Vec<String> =
        context.api.split(',').map(|url| url.trim().trim_end_matches('/').to_owned()).collect();
    let reachable = own.iter().filter(|url| !is_loopback(url));
    let (pinned, public): (Vec<_>, Vec<_>) =
        reachable.partition(|url| context.ca.is_some() && invitation.public_url.as_ref() != Some(url));
    let mut addresses: Vec<String> = Vec::new();
    for url in pinned.into_iter().chain(&invitation.addresses) {
        if !addresses.contains(url) && addresses.len() < ADDRESSES_MAX {
            addresses.push(url.clone());
        }
    }
    let origin = invitation.public_url.iter().chain(public).chain(&addresses).chain(&own).next();
    InvitationLink {
        origin: origin.cloned().unwrap_or_default(),
        code: invitation.code.clone(),
        fingerprint: invitation.ca_fingerprint.clone(),
        addresses,
    }
}

fn is_loopback(url: &str) -> bool {
    let url: Uri = url.parse().unwrap_or_default();
    let host = atoll_http_client::host(&url);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

pub(super) async fn run(args: MembersArgs, global: &Global) -> Outcome {
    let org = args.org.as_deref();
    match args.command.unwrap_or(MembersCommand::List) {
        MembersCommand::List => {
            let rows = api(global)?.list(&with_org("/v1/members", org)).await?;
            show(rows, &COLUMNS, "nobody has signed in; `atoll invite` makes a link for somebody", global);
        }
        MembersCommand::Remove { member } => {
            let api = api_to_change(global)?;
            let path = format!("/v1/members/{}", id_of(&api, &member, org).await?);
            let done = api.change(Method::DELETE, &with_org(&path, org), None).await?;
            let MemberRemoved { name, sessions, blocked, tokens, .. } = decode(&done)?;
            let until =
                if blocked { "; the provider can't let them in until `atoll members unblock`" } else { "" };
            answer(&done, global, &harmless(&format!("removed {name} (sessions ended: {sessions}){until}")));
            if !tokens.is_empty() {
                out::note(&harmless(&format!(
                    "warning: the API tokens that they created stay valid: {}; `atoll tokens api revoke` ends one",
                    tokens.join(", ")
                )));
            }
        }
        MembersCommand::Unblock { member } => {
            let api = api_to_change(global)?;
            let path = format!("/v1/members/{}/unblock", id_of(&api, &member, org).await?);
            let done = api.change(Method::POST, &with_org(&path, org), None).await?;
            answer(&done, global, &format!("{} can sign in again", out::cell(&done["name"])));
        }
    }
    Ok(())
}

/// Finds a member by name, or else by the beginning of its id.
async fn id_of(api: &Api, text: &str, org: Option<&str>) -> Outcome<String> {
    let rows = api.list(&with_org("/v1/members", org)).await?;
    let named =
        rows.iter().filter(|row| row["name"].as_str().is_some_and(|name| name.eq_ignore_ascii_case(text)));
    let named: Vec<&str> = named.filter_map(|row| row["id"].as_str()).collect();
    match named[..] {
        [] => Ok(encode(&ids::one(&rows, text, "member", "`atoll members` lists them")?)),
        [id] => Ok(encode(id)),
        _ => Err(Failure::usage(format!("several members are called `{}`", harmless(text)))
            .fix(format!("name one by its id: {}", harmless(&named.join(", "))))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_has_the_addresses_that_others_can_reach() {
        let link = |api: &str, ca: bool, known: &[&str], public: Option<&str>| {
            let addresses = known.iter().map(|url| (*url).to_owned()).collect();
            let invitation =
                NewInvitation { addresses, public_url: public.map(str::to_owned), ..Default::default() };
            let link =
                link_of(&invitation, &Context { api: api.to_owned(), token: None, ca: ca.then(String::new) });
            format!("{} {}", link.origin, link.addresses.join(","))
        };
        assert_eq!(link("http://127.0.0.1:1", false, &[], None), "http://127.0.0.1:1 ");
        assert_eq!(link("https://localhost:1", true, &["https://a:1"], None), "https://a:1 https://a:1");
        assert_eq!(
            link("https://b:1/", true, &["https://a:1", "https://b:1"], None),
            "https://b:1 https://b:1,https://a:1"
        );
        assert_eq!(link("https://p", true, &["https://a:1"], Some("https://p")), "https://p https://a:1");
        assert_eq!(link("https://proxy", false, &["https://a:1"], None), "https://proxy https://a:1");
    }
}
