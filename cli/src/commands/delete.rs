//! `atoll delete`

use super::rollout::wait;
use super::{api_to_change, app_or_here, undeployed};
use crate::api::{Api, encode};
use crate::args::{DeleteArgs, Global};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Format};
use crate::watch;
use atoll_api_types::apps::AppStatus;
use atoll_api_types::decode;
use atoll_api_types::domains::DomainView;
use atoll_api_types::states::VolumeState;
use atoll_api_types::volumes::VolumesView;
use atoll_os::clock::unix_ms;
use http::Method;
use serde_json::{Value, json};
use std::io::IsTerminal;

pub(super) async fn run(args: DeleteArgs, global: &Global) -> Outcome {
    let on_terminal = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    if args.app.is_none() && !args.yes && !on_terminal {
        // What a script deletes must not depend on its current folder.
        return Err(
            Failure::usage("which app?").fix("name the app, or use --yes to delete the app in ./atoll.toml")
        );
    }
    let app = app_or_here(args.app)?;
    let api = api_to_change(global)?;
    note_volumes(&api, &app).await;
    let is_undeployed = undeployed::find(&api, &app).await?.is_some();
    if on_terminal && !args.yes {
        let what = match is_undeployed {
            true => format!("{} is not deployed, but may have variables and secrets", out::harmless(&app)),
            false => what_goes(&api, &app).await?,
        };
        if !super::support::agreed(&format!("{what}; delete it?"))? {
            return Err(Failure::failed("nothing was changed"));
        }
    }
    let deploy = match is_undeployed {
        true => undeployed::delete(&api, &app).await.map(|()| Value::Null)?,
        false => delete(&api, &app, args.no_wait).await?,
    };
    let (shown, is_pending) = (out::harmless(&app), args.no_wait && !is_undeployed);
    out::note(&if is_pending {
        format!("removal of {shown} accepted")
    } else {
        format!("{shown} is deleted")
    });
    if global.output == Format::Json {
        out::json(&json!({ "app": app, "deploy": deploy }));
    }
    Ok(())
}

/// Says how much a lost host would cost afterwards, while a last backup is still possible.
async fn note_volumes(api: &Api, app: &str) {
    let all: Vec<VolumesView> =
        api.list_as(&format!("/v1/volumes?app={}", encode(app))).await.unwrap_or_default();
    for set in all.iter().filter(|set| set.state == VolumeState::Used) {
        let last = set.backup_ms.map_or_else(
            || "they have none".to_owned(),
            |at_ms| format!("the last one is {} old", out::age(unix_ms(), at_ms)),
        );
        out::note(&out::harmless(&format!(
            "note: the volumes {} of {} get no further backups; {last}",
            set.id, set.service
        )));
    }
}

/// Deletes an app and waits until all its instances and jobs have stopped. Returns the id of that deploy.
async fn delete(api: &Api, app: &str, no_wait: bool) -> Outcome<Value> {
    let answer = api.change(Method::DELETE, &format!("/v1/apps/{}", encode(app)), None).await?;
    if !no_wait {
        let last = wait(api, &watch::deploy_id(&answer)?, app).await?;
        watch::outcome(&decode(&last)?, app)?;
    }
    Ok(answer["deploy"].clone())
}

/// Describes what is deleted along with an app.
async fn what_goes(api: &Api, app: &str) -> Outcome<String> {
    let status: AppStatus = api.get_as(&format!("/v1/status/{}", encode(app))).await?;
    let domains: Vec<DomainView> = api.list_as(&format!("/v1/domains?app={}", encode(app))).await?;
    let instances = status.instances.len();
    let own: Vec<String> = domains.iter().filter(|row| row.own).map(|row| out::cell(&row.domain)).collect();
    Ok(sentence(app, instances, &own))
}

fn sentence(app: &str, instances: usize, own: &[String]) -> String {
    let count = |count: usize, what: &str| format!("{count} {what}{}", if count == 1 { "" } else { "s" });
    let domains = match own {
        [] => String::new(),
        [only] => format!(" and the domain {only}"),
        [first, ..] => format!(" and {}, including {first}", count(own.len(), "domain")),
    };
    format!("{} has {}{domains}", out::harmless(app), count(instances, "instance"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_question_says_what_goes() {
        assert_eq!(sentence("shop", 1, &[]), "shop has 1 instance");
        let own = ["a.test".to_owned(), "b.test".to_owned()];
        assert_eq!(sentence("shop", 3, &own[..1]), "shop has 3 instances and the domain a.test");
        assert_eq!(sentence("shop", 3, &own), "shop has 3 instances and 2 domains, including a.test");
    }
}
