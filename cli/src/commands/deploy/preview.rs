//! `atoll deploy --preview`

use crate::api::Api;
use crate::args::DeployArgs;
use crate::commands::env;
use crate::failure::{Failure, Outcome};
use crate::out;
use atoll_api_types::deploys::AcceptedDeploy;
use atoll_manifest::Manifest;
use atoll_model::NameError;
use atoll_model::app::CompiledApp;
use atoll_model::duration::parse_duration_ms;
use atoll_os::clock::unix_ms;

/// Gives the app the name of its preview, if the deploy is one. Returns the request's parameters.
pub(super) fn parameters(manifest: &mut Manifest, args: &DeployArgs) -> Outcome<Vec<String>> {
    let (Some(name), ttl) = (&args.preview, &args.ttl) else { return Ok(Vec::new()) };
    let ttl_ms = parse_duration_ms(ttl).map_err(|error| Failure::usage(error.to_string()).place("--ttl"))?;
    let mut parameters = vec![format!("preview_ttl_ms={ttl_ms}")];
    parameters.extend(args.from_backup.then(|| format!("from_backup={}", manifest.app)));
    parameters.extend(args.allow_egress.then(|| "allow_egress=true".to_owned()));
    manifest.app = format!("{}-{name}", manifest.app).parse().map_err(|error: NameError| {
        Failure::usage(error.to_string()).place("--preview").fix("use a short name such as pr-12")
    })?;
    out::note(&format!("preview {}, removed after {ttl} without a deploy", manifest.app));
    Ok(parameters)
}

/// Names the real app's variables that its preview lacks. A token for previews may not be allowed to list them.
pub(super) async fn note_missing_variables(api: &Api, real_app: &str, preview: &str) {
    let mut missing = env::names(api, real_app).await.unwrap_or_default();
    if !missing.is_empty() {
        let own = env::names(api, preview).await.unwrap_or_default();
        missing.retain(|name| !own.contains(name));
    }
    if !missing.is_empty() {
        out::note(&out::harmless(&format!(
            "warning: the preview does not get {} of {real_app}; `atoll env set --app {preview}` sets its own",
            missing.join(", ")
        )));
    }
}

/// Says which backups the preview gets, and what happens before it is served.
pub(super) fn note_data(preview: &CompiledApp, accepted: &AcceptedDeploy, allow_egress: bool) {
    if accepted.restores.is_empty() {
        return;
    }
    let app = &preview.app;
    for backup in &accepted.restores {
        let (id, age) =
            (backup.id.chars().take(8).collect::<String>(), out::age(unix_ms(), backup.created_ms));
        let text = format!(
            "{app}/{}  gets backup {id} of {} in {}, {age} old",
            backup.service, backup.app, backup.region
        );
        out::note(&out::harmless(&text));
    }
    for (service, _) in preview.services.iter().filter(|(_, spec)| !spec.scrub_command.is_empty()) {
        out::note(&format!("{app}/{service}  runs its scrub command before the preview is served"));
    }
    if !allow_egress {
        out::note(&format!("the egress of {app} is closed; `--allow-egress` opens it"));
    }
}
