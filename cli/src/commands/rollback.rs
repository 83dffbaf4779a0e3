//! `atoll rollback`, and `atoll deploy --revision`.

use super::plan::print_plan;
use super::rollout::wait_to_the_end;
use super::support::busy_fix;
use super::{api_to_change, warnings};
use crate::api::encode;
use crate::args::{Global, RollbackArgs};
use crate::failure::{Failure, Outcome};
use crate::out;
use atoll_api_types::decode;
use atoll_api_types::deploys::AcceptedDeploy;
use http::Method;
use serde_json::{Value, json};

pub(super) async fn run(args: RollbackArgs, global: &Global) -> Outcome {
    let RollbackArgs { of, revision, leave_data, no_wait, dry_run } = args;
    let number = match revision.as_deref() {
        None | Some("previous") => Value::Null,
        Some(number) => json!(number.parse::<u64>().map_err(|_| {
            Failure::usage(format!("`{}` is not a revision", out::harmless(number)))
                .fix("use a number from `atoll revisions`, or `previous`")
        })?),
    };
    let of = of.or_else(super::support::app_of_this_folder).ok_or_else(|| {
        Failure::usage("which app's revision?").fix("name the app, such as `atoll rollback shop`")
    })?;
    let (app, service) = match of.split_once('/') {
        Some(_) => super::support::app_and_service(&of).map(|(app, service)| (app, json!(service)))?,
        None => (of.as_str(), Value::Null),
    };
    let api = api_to_change(global)?;
    let path =
        format!("/v1/apps/{}/rollback{}", encode(app), if leave_data { "?leave_data=true" } else { "" });
    let mut body = json!({ "service": service, "revision": number });
    if dry_run {
        body["dry_run"] = true.into();
    }
    warnings::note_before_change(&api, app, None).await;
    let answer =
        api.change(Method::POST, &path, Some(&body)).await.map_err(|failure| busy_fix(failure, app))?;
    if dry_run {
        print_plan(&answer, global)?;
        return Ok(());
    }
    let shown = out::harmless(app);
    let accepted: AcceptedDeploy = decode(&answer)?;
    for change in &accepted.changes {
        let [action, object, name] = [&change.action, &change.object, &change.name].map(out::cell);
        let detail = Some(&change.detail).filter(|detail| !detail.is_empty());
        let detail = detail.map(|detail| format!(": {}", out::harmless(detail))).unwrap_or_default();
        out::note(&format!("{shown}  {action} {object} {name}{detail}"));
    }
    // If the numbers can't be read, ids are shown: the deploy continues either way.
    let revisions = api.list(&format!("/v1/revisions?app={}", encode(app))).await.unwrap_or_default();
    for (service, id) in accepted.revisions.iter().filter(|(name, _)| !accepted.unchanged.contains(name)) {
        let number = revisions
            .iter()
            .find(|row| row["id"] == *id)
            .map_or_else(|| out::cell(id), |row| out::cell(&row["number"]));
        out::note(&format!("{shown}/{}  switching to revision {number}", out::harmless(service)));
    }
    wait_to_the_end(&api, answer, app, no_wait, "deployed", global).await
}
