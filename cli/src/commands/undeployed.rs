//! Reports and deletes undeployed apps: those whose first build or deploy has not succeeded.

use crate::api::{Api, encode};
use crate::failure::{Exit, Failure, Outcome};
use crate::out;
use atoll_api_types::apps::UndeployedApp;
use atoll_api_types::decode;
use atoll_api_types::jobs::JobReport;
use http::Method;

const LIST: &str = "/v1/undeployed-apps";
/// How many lines of a failed build are shown.
const OUTPUT_LINES: usize = 20;

/// `None` also if control's version knows no such apps.
pub(super) async fn find(api: &Api, app: &str) -> Outcome<Option<UndeployedApp>> {
    match api.get_if_known(&format!("{LIST}/{}", encode(app))).await {
        // The command's own request says what the token lacks.
        Err(failure) if failure.exit == Exit::NotAuthorized => Ok(None),
        answer => Ok(answer?.as_ref().map(decode).transpose()?),
    }
}

pub(super) async fn delete(api: &Api, app: &str) -> Outcome {
    api.change(Method::DELETE, &format!("{LIST}/{}", encode(app)), None).await.map(drop)
}

/// Names them below the list of apps.
pub(super) async fn note_all(api: &Api) {
    for one in api.list_as::<UndeployedApp>(LIST).await.unwrap_or_default() {
        out::note(&out::harmless(&format!("note: {}; see `atoll status {}`", summary(&one), one.app)));
    }
}

fn summary(undeployed: &UndeployedApp) -> String {
    let state = match &undeployed.build {
        None if undeployed.deploy.is_none() => "it has only a source, whose state `atoll source` shows",
        None => "its first deploy has failed",
        Some(build) if build.ended_ms.is_none() => "its first build is under way",
        Some(build) if build.result.is_some() => "it was built, and no deploy has followed",
        Some(_) => "its first build has failed",
    };
    format!("{} is not deployed: {state}", undeployed.app)
}

/// The result of `atoll status`.
pub(super) async fn failure(api: &Api, undeployed: UndeployedApp) -> Failure {
    let mut details = Vec::new();
    if let Some(cause) = undeployed.deploy.as_ref().and_then(|deploy| deploy.cause.as_ref()) {
        details.push(super::warnings::failure_line(cause));
        details.extend(cause.output.iter().cloned());
    }
    if let Some(build) = undeployed.build.as_ref().filter(|build| build.result.is_none()) {
        let report: JobReport =
            api.get_as(&format!("/v1/jobs/{}", encode(&build.id))).await.unwrap_or_default();
        let skipped = report.output.len().saturating_sub(OUTPUT_LINES);
        details.extend(Some(build.why.clone()).filter(|why| !why.is_empty()));
        details.extend(report.output.into_iter().skip(skipped).map(|line| line.line));
    }
    let app = out::harmless(&undeployed.app);
    Failure::failed(out::harmless(&summary(&undeployed)))
        .details(details.iter().map(|line| out::harmless(line)))
        .fix(format!(
            "repeat the deploy; `atoll env set --app {app}` sets its variables, and `atoll delete {app}` \
             removes it"
        ))
}
