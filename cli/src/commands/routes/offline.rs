//! Decides by the manifest alone where a request goes, with the functions that edges use.

use super::table::{Case, ExpectedOutcome};
use atoll_manifest::Manifest;
use atoll_routing::hosts::{normalize_host, wildcard_of};
use atoll_routing::routes::{Action, PREFLIGHT_STATUS, Routes, RoutingView, Subset, Target, TemplateContext};
use atoll_routing::sample::SampleRequest;
use std::collections::BTreeSet;

/// Returns every way that the request may take; several if chance decides.
pub(super) fn decide(manifest: &Manifest, case: &Case) -> Result<Vec<ExpectedOutcome>, String> {
    let app = manifest.app.as_str();
    let sections = manifest.hosts.iter().map(|host| (host.domains.clone(), host.routes.clone()));
    let routes = Routes::new(app, sections, &subsets(manifest)).map_err(|error| error.to_string())?;
    let named: BTreeSet<&str> =
        manifest.hosts.iter().flat_map(|host| &host.domains).map(|domain| name_of(domain)).collect();
    let default = named.iter().find(|domain| !domain.starts_with("*.")).copied().unwrap_or(app);
    let authority = case.authority.as_deref().unwrap_or(default);
    let host =
        normalize_host(authority).ok_or_else(|| format!("`{authority}` is no host name"))?.into_owned();
    let mut request = SampleRequest::get(&host, &case.target).map_err(|error| error.to_string())?;
    request.port = authority.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).or(Some(443));
    request.method.clone_from(&case.method);
    request.edge_region = case.edge_region.clone().unwrap_or_default();
    if let Some(client) = case.client {
        request.client = client;
    }
    for (name, value) in &case.fields {
        request = request.with_header(name, value);
    }
    let wildcard = wildcard_of(&host)
        .filter(|wildcard| !named.contains(host.as_str()) && named.contains(wildcard.as_str()));
    let domain = wildcard.unwrap_or_else(|| host.clone());
    let view = RoutingView::of(&request);
    let Some(route) = routes.find(&domain, request.port, &view, |_, _| {}) else {
        return Ok(vec![of_domain(manifest, &host)]);
    };
    Ok(match &route.action {
        _ if route.answers_preflight(&request) => {
            vec![ExpectedOutcome::Answered { status: PREFLIGHT_STATUS, location: None }]
        }
        Action::Forward(target) => vec![to(target)],
        Action::Split(split) => split.possible(&view).into_iter().map(to).collect(),
        Action::Redirect(redirect) => {
            let location = TemplateContext::new(route, &request, "").location(redirect);
            vec![ExpectedOutcome::Answered { status: redirect.code, location: Some(location) }]
        }
        Action::Respond(respond) => {
            vec![ExpectedOutcome::Answered { status: respond.status, location: None }]
        }
    })
}

fn name_of(domain: &str) -> &str {
    domain.rsplit_once(':').map_or(domain, |(name, _)| name)
}

/// What routes select, as if it ran.
fn subsets(manifest: &Manifest) -> Vec<Subset> {
    let targets = manifest.hosts.iter().flat_map(|host| &host.routes).flat_map(|route| route.targets());
    let subset = |(service, select): (&atoll_model::ServiceName, Option<&atoll_model::Selector>)| {
        let select = select?.clone();
        Some(Subset {
            service: service.clone(),
            revisions: select.as_str().into(),
            select,
            regions: Vec::new(),
        })
    };
    targets.filter_map(subset).collect()
}

fn to(target: &Target) -> ExpectedOutcome {
    let service = target.cluster.rsplit('/').next().unwrap_or_default().to_owned();
    ExpectedOutcome::To { service, select: target.subset.as_ref().map(|subset| subset.select.to_string()) }
}

/// The service that a domain leads to without routes.
fn of_domain(manifest: &Manifest, host: &str) -> ExpectedOutcome {
    let labels = manifest.compile().host_labels();
    let label = host.split('.').next().unwrap_or_default();
    let own = labels.iter().find(|(_, known)| *known == label);
    let main = || labels.iter().find(|(_, known)| known.as_str() == manifest.app.as_str());
    match own.or_else(main) {
        Some((service, _)) => ExpectedOutcome::To { service: service.to_string(), select: None },
        None => ExpectedOutcome::Answered { status: 404, location: None },
    }
}
