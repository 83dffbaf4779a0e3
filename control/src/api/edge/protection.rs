//! An app's protections and the edges: how exactly they apply them, and what they have refused.

use super::cache::{EdgeAnswer, ask, either};
use crate::api::app_filter::app_name;
use crate::api::{Api, Problem};
use crate::apps::host_names::domain_of;
use crate::apps::rejection::DeployRejection;
use crate::state::caller::Caller;
use crate::state::store::objects::App;
use crate::state::world::World;
use atoll_api_types::protection::{EdgeProtectionView, LimitBound};
use atoll_model::app::CompiledApp;
use atoll_model::protection::{LimitRule, LimitScope};
use atoll_model::route::{PathRegex, RouteMatch, RouteSpec, Variable};
use atoll_model::{HostSpec, Role};
use atoll_routing::limit::Bucket;
use atoll_wire::node::ProtectionStats;
use atoll_wire::node::ask_cache::What;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use std::collections::BTreeMap;
use std::collections::BTreeSet;

/// What an app's protections have refused, at each edge
#[utoipa::path(get, path = "/v1/apps/{app}/protection", params(("app" = String, Path,)),
    responses((status = 200, body = Vec<EdgeProtectionView>), (status = 404, body = Problem), (status = 422, body = Problem),
        (status = 429, body = Problem)))]
pub(in crate::api) async fn show(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(app): Path<String>,
) -> Result<Json<Vec<EdgeProtectionView>>, Problem> {
    let name = app_name(&app)?;
    let app = format!("{}/{name}", caller.org);
    api.store.get_raw::<App>(&app).ok_or(DeployRejection::NoApp(name))?;
    let answers = ask(&api, &caller.org, What::Protection(ProtectionStats { app })).await?;
    let view = |EdgeAnswer { edge, site, said }| {
        let (protection, why_not) = either(said);
        EdgeProtectionView { edge, site, protection, why_not }
    };
    Ok(Json(answers.into_iter().map(view).collect()))
}

/// How exactly each of an app's limits would hold.
pub(in crate::api) fn limit_bounds(world: &World, app: &CompiledApp) -> Vec<LimitBound> {
    let mut by_region = BTreeMap::<_, usize>::new();
    world.alive_with(Role::Edge).for_each(|(_, seen)| *by_region.entry(&seen.region).or_default() += 1);
    let all = by_region.values().sum();
    let bound = |rule: &LimitRule| {
        let (separate, edges) = match rule.scope {
            LimitScope::Node => (all, 1),
            LimitScope::Region => (by_region.len(), by_region.values().copied().max().unwrap_or(0)),
            LimitScope::Global => (1, all),
        };
        let (burst, scope) = (rule.burst(), rule.scope);
        let overshoot = Bucket::new(rule.rate, burst).overshoot(edges);
        LimitBound {
            name: rule.shown_name(),
            rate: rule.rate.into(),
            burst,
            scope: crate::api::variant_name(scope),
            separate,
            edges,
            overshoot,
        }
    };
    app.hosts.iter().flat_map(|host| &host.protection.limits).map(bound).collect()
}

/// Warns of rewrites that lead to paths with auth or access rules, from paths without any. Rules apply to the path that
/// the client has written.
pub(in crate::api) fn bypassed_rules(app: &CompiledApp) -> Vec<String> {
    let mut warnings = Vec::new();
    for host in &app.hosts {
        let shares_domain = |other: &&HostSpec| {
            host.domains.is_empty()
                || other.domains.is_empty()
                || other.domains.iter().any(|domain| host.domains.contains(domain))
        };
        let rules = app.hosts.iter().filter(shares_domain).flat_map(|host| {
            let auth = host.protection.auth.iter().filter(|rule| !rule.open).map(|rule| &rule.matched);
            let refusing = host.routes.iter().filter(|route| {
                route.respond.as_ref().is_some_and(|respond| matches!(respond.status, 401 | 403 | 404))
            });
            let access = host.protection.access.iter().map(|rule| &rule.matched);
            auth.chain(access).chain(refusing.map(|route| &route.matched))
        });
        let rules: Vec<&RouteMatch> = rules.collect();
        let is_covered = |path: &str| {
            rules.iter().any(|rule| {
                rule.path.as_ref().is_none_or(|pattern| pattern.matches(path))
                    && rule.regex.as_ref().is_none_or(|regex| regex.matches(path))
            })
        };
        let patterns =
            rules.iter().filter_map(|rule| rule.path.as_ref()).map(|path| path.as_str().to_owned());
        let samples = rules.iter().filter_map(|rule| rule.regex.as_ref()).flat_map(PathRegex::samples);
        let guarded = Vec::from_iter(patterns.chain(samples));
        for route in &host.routes {
            let rewrites = sample_rewrites(route, &guarded);
            let bypasses = rewrites.iter().filter(|(open, to)| !is_covered(open) && is_covered(to));
            // Samples of one pattern would all say the same.
            for (open, guarded) in bypasses.take(if route.prefixes().is_some() { usize::MAX } else { 1 }) {
                let warning = format!(
                    "route `{}` rewrites `{open}` to `{guarded}`, past the rules for that path: add the same for `{open}`",
                    route.shown_name()
                );
                if !warnings.contains(&warning) {
                    warnings.push(warning);
                }
            }
        }
    }
    warnings
}

/// Paths that a route takes, each with the path that the instance gets. Among the latter are those of `guarded` to which
/// a replaced prefix leads.
fn sample_rewrites(route: &RouteSpec, guarded: &[String]) -> Vec<(String, String)> {
    let Some(template) = route.rewrite.as_ref().and_then(|rewrite| rewrite.path.as_ref()) else {
        return Vec::new();
    };
    if let Some((outside, inside)) = route.prefixes() {
        // A rule below the route's own prefix is meant for what clients write.
        let paths = guarded.iter().filter(|path| outside == "/" || !path.starts_with(outside));
        let rests = paths.filter_map(|path| path.strip_prefix(inside)).chain(["**"]);
        return rests.map(|rest| (format!("{outside}{rest}"), format!("{inside}{rest}"))).collect();
    }
    let paths = match &route.matched.regex {
        Some(regex) => regex.samples(),
        None => sample_paths(route.matched.path_text(), guarded),
    };
    let rewrite = |path: String| {
        let captures = route.matched.captures(&path);
        let rewritten = template.fill(|variable| match variable {
            Variable::RequestPath => path.as_str().into(),
            Variable::Capture(name) => {
                captures.iter().find(|(known, _)| *known == &**name).map_or("", |(_, value)| *value).into()
            }
            _ => "x".into(),
        });
        (path, rewritten)
    };
    paths.into_iter().map(rewrite).collect()
}

/// Paths that a pattern takes. Its wildcards get segments of the `guarded` paths, which are the likeliest to lead there.
fn sample_paths(pattern: &str, guarded: &[String]) -> Vec<String> {
    const VALUES_MAX: usize = 32;
    let is_wildcard = |segment: &str| segment.starts_with(['*', '{']);
    let segments = guarded.iter().flat_map(|path| path.split('/'));
    let segments =
        BTreeSet::from_iter(segments.filter(|segment| !segment.is_empty() && !is_wildcard(segment)));
    let values = Vec::from_iter(["x", "1"].into_iter().chain(segments).take(VALUES_MAX));
    let path = |one: &str, rest: &str| {
        let value = |segment| match segment {
            "**" => rest,
            _ if is_wildcard(segment) => one,
            fixed => fixed,
        };
        Vec::from_iter(pattern.split('/').map(value)).join("/")
    };
    let rests = &values[..if pattern.ends_with("**") { values.len() } else { 1 }];
    values.iter().flat_map(|one| rests.iter().map(|rest| path(one, rest))).collect()
}

/// The platform's names for an app that no rule protects, although others of its domains have rules. It is easy to
/// forget that the app answers there, too.
pub(in crate::api) fn unprotected(app: &CompiledApp, zone: &str) -> Vec<String> {
    let is_restricted = app.hosts.iter().any(|host| host.protection.is_restricted());
    let counts = |host: &&HostSpec| {
        if is_restricted { host.protection.is_restricted() } else { !host.protection.is_empty() }
    };
    let protected: Vec<&HostSpec> = app.hosts.iter().filter(counts).collect();
    let is_open = |domain: &String| {
        !protected.iter().any(|host| host.domains.is_empty() || host.domains.contains(domain))
    };
    domain_of(&app.app, &app.services, zone)
        .into_values()
        .filter(|domain| !protected.is_empty() && is_open(domain))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_manifest::parse;

    #[test]
    fn a_rewrite_past_a_rule_gets_a_warning() {
        let warnings = |rewritten: &str, guarded: &[&str]| {
            let rule = |path: &&str| {
                let key = if path.contains(['(', '.']) { "regex" } else { "path" };
                format!("[[host.access]]\nmatch = {{ {key} = \"{path}\" }}\nallow = [\"10.0.0.0/8\"]\n")
            };
            let text = format!(
                "manifest = 1\napp = \"shop\"\n[regions]\nfra = {{ min = 1 }}\n[service.web]\nrun = [\"./web\"]\n[[host]]\n{}\
                 [[host.route]]\nmatch = {{ path = \"/v2/**\" }}\nto = \"web\"\nrewrite = {{ path = \"{rewritten}\" }}\n",
                guarded.iter().map(rule).collect::<String>()
            );
            bypassed_rules(
                &parse(&text, "atoll.toml", std::path::Path::new("/app")).expect("it is valid").compile(),
            )
        };
        let found = warnings("/{rest}", &["/admin/**"]);
        assert!(matches!(&found[..], [one] if one.contains("`/v2/admin/**` to `/admin/**`")), "{found:?}");
        assert_eq!(warnings("/{rest}", &["/admin/**", "/v2/admin/**"]), [""; 0]);
        assert_eq!(warnings("/{rest}", &["/admin/**", "/v2/**"]), [""; 0]);
        assert_eq!(warnings("/shop/{rest}", &["/admin/**"]), [""; 0]);
        for (rewritten, guarded, expected) in [
            ("/{rest}", "/(admin|büro)/.+", "`/v2/büro/x` to `/büro/x`"),
            ("/admin/tools/{rest}", "/admin/**", "`/v2/**` to `/admin/tools/**`"),
            ("/admin/report", "/admin/.*", "`/v2/x` to `/admin/report`"),
        ] {
            let found = warnings(rewritten, &[guarded]);
            assert!(found.iter().any(|one| one.contains(expected)), "{found:?}");
        }
        for guarded in ["/users/*/private", "/users/[0-9]+/(private)", "/users/(ann|bob)/private"] {
            assert_eq!(warnings("/users/{rest}/private", &[guarded]).len(), 1, "{guarded}");
        }
        let named = sample_paths("/u/{name}/**", &["/admin/*/keys".to_owned()]);
        assert!(named.contains(&"/u/admin/keys".to_owned()) && named.contains(&"/u/1/x".to_owned()));
        assert_eq!(warnings("/{rest}", &["(/v2)?/admin/.*"]), [""; 0]);
    }
}
