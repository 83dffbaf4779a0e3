//! Checks a deploy of a preview for access to the data and secrets of the real app.

use crate::api::{Api, Problem};
use crate::apps::node_support::shares_network;
use crate::apps::{Caller, preview};
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, PlatformDefaults};
use atoll_model::app::CompiledApp;
use atoll_model::{AppName, Role};

/// What a deploy's request says about that.
#[derive(Debug, Clone, Copy)]
pub(super) struct DataOptions<'a> {
    pub is_preview: bool,
    pub from_backup: Option<&'a AppName>,
    pub allow_egress: bool,
}

/// Authorizes the restore, and closes the preview's egress, in later deploys too.
pub(super) fn guard(
    api: &Api,
    caller: &Caller,
    options: DataOptions<'_>,
    app: &mut CompiledApp,
) -> Result<(), Problem> {
    if let Some(from) = options.from_backup {
        if !caller.apps.is_empty() && !caller.apps.contains(from) {
            tracing::warn!(org = %caller.org, by = caller.name, %from, "a token may not read an app's backups");
            return Err(Problem::not_of_app(&caller.name, &caller.apps));
        }
        if !options.is_preview || !app.app.as_str().starts_with(&format!("{from}-")) {
            return Err(Problem::invalid(
                "from_backup",
                format!("only a preview named `{from}-…` gets the backups of {from}"),
            ));
        }
        super::backups::check_place(api)?;
    }
    let stored = api.store.get::<App>(AppKey(&caller.org, &app.app)).and_then(|stored| stored.data);
    if let Some(data) = stored.as_ref().filter(|_| !options.is_preview) {
        let text =
            format!("{} has the data of {}: deploy it as a preview, or delete it first", app.app, data.from);
        return Err(Problem::conflict("has-other-data", "It has other data", text));
    }
    if options.allow_egress || (stored.is_none() && options.from_backup.is_none()) {
        return Ok(());
    }
    preview::close_egress(app);
    check_hosts(api, app)
}

/// Refuses a deploy under a preview's name that is not one of a preview. COMPAT(3a0bc0ae): returns a warning instead.
pub(super) fn check_plain_deploy(api: &Api, app: &AppName, is_whole_app: bool) -> Result<String, Problem> {
    let defaults: PlatformDefaults = api.store.get(PlatformDefaults::TAIL).unwrap_or_default();
    if defaults.isolate_previews {
        let text = format!(
            "`{app}` is a preview, and this deploy would give it the real app's secrets: deploy with `--preview`, or \
             run `atoll delete {app}` first"
        );
        return Err(Problem::conflict("is-a-preview", "It is a preview", text));
    }
    let effect = if is_whole_app { ", and makes it an app that does not expire" } else { "" };
    Ok(format!(
        "`{app}` is a preview, but this deploy gives it the secrets that the manifest names{effect}; to avoid that, \
         deploy with `--preview`"
    ))
}

/// Refuses hosts that can't enforce the closed egress.
fn check_hosts(api: &Api, app: &CompiledApp) -> Result<(), Problem> {
    let defaults: PlatformDefaults = api.store.get(PlatformDefaults::TAIL).unwrap_or_default();
    let world = api.world();
    let mut hosts = world.alive_with(Role::Host).filter(|(_, seen)| {
        app.services.values().any(|spec| !spec.is_external() && spec.regions.contains_key(&seen.region))
    });
    let open =
        hosts.find(|(_, seen)| seen.facts.host_egress.is_none_or(|host| shares_network(&host, &defaults)));
    let Some((host, _)) = open else { return Ok(()) };
    let text = format!(
        "the preview's egress can't be closed on {host}, which has no private networks: set `host.network = \"isolated\"` \
         (`atoll dev --isolate`), or accept that with `--allow-egress`"
    );
    Err(Problem::conflict("egress-not-enforced", "Egress can't be closed", text))
}
