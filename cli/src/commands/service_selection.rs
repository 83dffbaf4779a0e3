//! Decides which service a command is about.

use super::support::{FIX, app_of_this_folder, qualified, unclear};
use crate::api::encode;
use crate::args::Global;
use crate::failure::{Failure, Outcome};
use crate::out;
use atoll_api_types::apps::AppStatus;

/// Completes `[[APP/]SERVICE]` to `APP/SERVICE`. Without a name, it is the app's only service, or `web`.
pub(super) async fn resolve(of: Option<&str>, global: &Global) -> Outcome<String> {
    if let Some(whole) = of.filter(|of| of.contains('/') && global.app.is_none()) {
        return Ok(whole.to_owned());
    }
    let app = global.app.clone().or_else(app_of_this_folder);
    let app =
        app.ok_or_else(|| Failure::usage(of.map_or_else(|| "which service?".to_owned(), unclear)).fix(FIX))?;
    match of {
        Some(service) => qualified(&app, service),
        None => only_service(&app, Some("web"), global).await,
    }
}

/// Returns the app's only service as `APP/SERVICE`; of several, the `preferred` one.
pub(super) async fn only_service(app: &str, preferred: Option<&str>, global: &Global) -> Outcome<String> {
    let status: AppStatus = super::api(global)?.get_as(&format!("/v1/status/{}", encode(app))).await?;
    let names: Vec<&str> = status.services.iter().map(|view| view.service.as_str()).collect();
    match names.iter().find(|name| names.len() == 1 || Some(**name) == preferred) {
        Some(service) => qualified(app, service),
        None => Err(Failure::usage("which service?")
            .fix(out::harmless(&format!("name one; {app} has {}", names.join(", "))))),
    }
}
