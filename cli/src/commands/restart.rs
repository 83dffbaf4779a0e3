//! `atoll restart`, and `atoll deploy --cancel`.

use super::api_to_change;
use super::rollout::wait_to_the_end;
use super::support::busy_fix;
use super::support::named_or_here;
use crate::api::encode;
use crate::args::{Global, RestartArgs};
use crate::failure::Outcome;
use crate::out::{self, Format};
use http::Method;
use serde_json::{Value, json};

pub(super) async fn run(args: RestartArgs, global: &Global) -> Outcome {
    let of = named_or_here(args.of)?;
    let (app, service) = match of.split_once('/') {
        Some(_) => super::support::app_and_service(&of).map(|(app, service)| (app, json!(service)))?,
        None => (of.as_str(), Value::Null),
    };
    let api = api_to_change(global)?;
    super::warnings::note_before_change(&api, app, service.as_str()).await;
    let path = format!("/v1/apps/{}/restart", encode(app));
    let answer = api.change(Method::POST, &path, Some(&json!({ "service": service }))).await;
    let answer = answer.map_err(|failure| busy_fix(failure, app))?;
    wait_to_the_end(&api, answer, app, args.no_wait, "restarted", global).await
}

/// Cancels the running deploy.
pub(super) async fn cancel(of: Option<String>, global: &Global) -> Outcome {
    let app = named_or_here(of)?;
    let api = api_to_change(global)?;
    let builds = super::build::platform::cancel_all(&api, &app).await?;
    for job in &builds {
        out::note(&out::harmless(&format!("the build {job} of {app} is cancelled")));
    }
    let answer = match api.change(Method::POST, &format!("/v1/apps/{}/cancel", encode(&app)), None).await {
        // No deploy runs beside them.
        Err(failure) if !builds.is_empty() && failure.exit == crate::failure::Exit::Failed => {
            if global.output == Format::Json {
                out::json(&serde_json::json!({ "app": app, "builds": builds }));
            }
            return Ok(());
        }
        answer => answer?,
    };
    out::note(&format!(
        "the deploy of {} is cancelled; what ran before it keeps running, or starts again if the deploy had stopped it",
        out::harmless(&app)
    ));
    super::warnings::note_of_deploy(&api, answer["deploy"].as_str().unwrap_or_default()).await;
    super::warnings::note_after_deploy(&api, &app, atoll_os::clock::unix_ms()).await;
    if global.output == Format::Json {
        out::json(&answer);
    }
    Ok(())
}
