//! Chooses the secrets of a preview, for every use. A secret of the real app may open its data.

use crate::state::store::Change;
use crate::state::store::objects::{PlatformDefaults, Secret};
use atoll_model::app::CompiledApp;
use atoll_model::build::BuildRecipe;
use atoll_model::spec::secrets::SecretField;
use atoll_model::{AppName, OrgName, SecretName, ServiceSpec};
use std::collections::BTreeSet;

/// Secrets whose names begin with this and a dot are for all previews.
const FOR_ALL: &str = "preview";
/// Maximum characters of a secret's name after that.
const NAME_MAX: usize = 56;

/// The fallback for a secret of which a preview has no value of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fallback {
    /// Nothing: the deploy is rejected.
    None,
    /// COMPAT(3a0bc0ae): the organization's value, with a warning, on a platform whose previews used to get it.
    Warning,
    /// The organization's value. A registry's password only fetches the image.
    Silent,
}

/// Renames the secrets of an app to those of its preview. Returns warnings.
pub(crate) fn resolve_app(change: &Change<'_>, org: &OrgName, app: &mut CompiledApp) -> Vec<String> {
    let CompiledApp { app, services, hosts, generated_secrets } = app;
    // Generated secrets are made anew for the preview.
    let of_services = services
        .values_mut()
        .flat_map(references)
        .filter(|(name, _)| !generated_secrets.contains_key(&**name));
    let of_hosts = hosts.iter_mut().flat_map(|host| host.protection.secrets_mut());
    resolve(change, org, app, of_services.chain(of_hosts.map(|name| (name, Fallback::None))))
}

/// The same for a build.
pub(crate) fn resolve_build(
    change: &Change<'_>,
    org: &OrgName,
    app: &AppName,
    recipe: &mut BuildRecipe,
) -> Vec<String> {
    resolve(change, org, app, recipe.secrets.values_mut().map(|name| (name, Fallback::Warning)))
}

/// Every secret that a service names.
fn references(spec: &mut ServiceSpec) -> impl Iterator<Item = (&mut SecretName, Fallback)> {
    spec.secret_references_mut().map(|(field, name)| {
        let fallback = match field {
            SecretField::Variable | SecretField::File | SecretField::Collector => Fallback::None,
            SecretField::Egress | SecretField::Catalog | SecretField::EndpointTls => Fallback::Warning,
            SecretField::Registry => Fallback::Silent,
        };
        (name, fallback)
    })
}

/// Chooses the preview's own `NAME`, or the organization's `APP.NAME`, or its `preview.NAME`.
fn resolve<'a>(
    change: &Change<'_>,
    org: &OrgName,
    app: &AppName,
    references: impl Iterator<Item = (&'a mut SecretName, Fallback)>,
) -> Vec<String> {
    let exists = |app, name: &SecretName| change.get::<Secret>(&Secret::tail(org, app, name)).is_some();
    let defaults: PlatformDefaults = change.get(PlatformDefaults::TAIL).unwrap_or_default();
    let mut warnings = BTreeSet::new();
    for (name, fallback) in references.filter(|(name, _)| !exists(Some(app), name)) {
        let short: String = name.as_str().chars().take(NAME_MAX).collect();
        let prefixed = |prefix: &str| format!("{prefix}.{short}").parse::<SecretName>().ok();
        let own = prefixed(app.as_str()).filter(|own| exists(None, own));
        // The second one is always a name: with the dot, it has 64 characters at most.
        let Some(chosen) = own.or_else(|| prefixed(FOR_ALL)) else { continue };
        let is_for_all = name.as_str().starts_with(&format!("{FOR_ALL}."));
        let warns = fallback == Fallback::Warning && !is_for_all;
        let is_denied = fallback == Fallback::None || (warns && defaults.isolate_previews);
        if is_denied || exists(None, &chosen) || !exists(None, name) {
            *name = chosen;
        } else if warns {
            warnings.insert(format!(
                "this preview uses the organization's secret `{name}`, as the real app does; give previews a value of \
                 their own with `atoll secrets set {chosen}`"
            ));
        }
    }
    Vec::from_iter(warnings)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::state::store::{Store, StoreError};
    use serde_json::json;
    use utoipa::ToSchema;

    /// Names the secret `live` once in each field that can hold one, and in a template.
    fn app() -> CompiledApp {
        let mut service = json!(ServiceSpec::default());
        let fields = json!({
            "secrets": { "A": { "secret": "live" } },
            "app_variables": ["live"],
            "templates": { "B": "${secret:live}" },
            "telemetry": { "endpoint": "https://otel.test", "headers": "live" },
            "egress_fields": [{ "to": "https://pay.test", "field": "authorization", "secret": "live" }],
            "catalogs": [{ "kind": "etcd", "prefix": "/", "ca": "live", "secret": "live" }],
            "endpoint_tls": { "ca": "live", "cert": "live", "key": "live" },
            "image": { "password": "live" },
        });
        service.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let auth = json!({ "basic": { "secret": "live" }, "api_key": { "secret": "live" },
            "oidc": { "issuer": "https://id.test", "client_id": "a", "secret": "live" } });
        let protection =
            json!({ "auth": [auth], "filters": [{ "wasm": "a.wasm", "secrets": { "a": "live" } }] });
        let mut app: CompiledApp =
            serde_json::from_value(json!({ "app": "shop-pr", "services": { "web": service } })).unwrap();
        let protection = serde_json::from_value(protection).unwrap();
        app.hosts.push(atoll_model::HostSpec { protection, ..Default::default() });
        app
    }

    /// The app as JSON and the warnings, in an organization with these secrets.
    async fn resolved(names: &'static [&'static str]) -> (String, Vec<String>) {
        let folder = tempfile::tempdir().unwrap();
        let (store, _feed) = Store::open(folder.path(), 0).unwrap();
        let org = OrgName::default_org();
        let result = store.change(move |change| {
            for name in names {
                change.put(&Secret {
                    org: org.clone(),
                    app: None,
                    name: name.parse().unwrap(),
                    version: 1,
                    sealed: String::new(),
                    is_text: true,
                    is_generated: false,
                    variable_for: None,
                    outlived_app: false,
                    set_ms: 0,
                    by: String::new(),
                })?;
            }
            let mut app = app();
            let warnings = resolve_app(change, &org, &mut app);
            Ok::<_, StoreError>((json!(app).to_string(), warnings))
        });
        result.await.unwrap().0
    }

    #[tokio::test]
    async fn every_field_that_can_hold_a_secret_gets_the_value_for_previews() {
        let mut schemas = Vec::new();
        CompiledApp::schemas(&mut schemas);
        let schemas = json!(std::collections::BTreeMap::from_iter(schemas)).to_string();
        let fields = schemas.matches("/SecretName\"").count();
        let (app, warnings) = resolved(&["live", "preview.live"]).await;
        assert_eq!(
            app.matches("live").count(),
            fields + 1,
            "add the new field to `app`, and to the `references!` of the model"
        );
        assert_eq!((app.matches("preview.live").count(), warnings.len()), (fields + 1, 0), "{app}");
    }

    #[tokio::test]
    async fn the_real_value_is_used_only_with_a_warning_and_never_in_a_variable() {
        let (app, warnings) = resolved(&["live"]).await;
        assert!(
            app.contains(r#""A":{"secret":"preview.live"}"#) && app.contains(r#""password":"live""#),
            "{app}"
        );
        assert!(
            matches!(&warnings[..], [only] if only.ends_with("`atoll secrets set preview.live`")),
            "{warnings:?}"
        );
    }
}
