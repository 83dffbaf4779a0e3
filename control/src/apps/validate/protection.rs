//! Checks an app's protections.

use super::Faults;
use crate::apps::fault::Fault;
use crate::apps::{Context, edge_secrets, filters};
use crate::state::store::Change;
use crate::state::store::objects::AddressList;
use atoll_model::app::CompiledApp;
use atoll_model::protection::LimitRule;
use atoll_model::{ClientTag, HostSpec, OrgName};

/// Maximum bytes of an app's rules. During a deploy, a record also has those of the deploy before.
const BYTES_MAX: usize = 8 * 1024;

/// The size of the rules in a virtual host's record.
pub(super) fn record_bytes(hosts: &[HostSpec]) -> usize {
    let protected = hosts.iter().filter(|host| !host.protection.is_empty());
    protected
        .filter_map(|host| serde_json::to_vec(&(&host.domains, &host.protection)).ok())
        .map(|json| json.len())
        .sum()
}

/// Checks the rules without a look into the store.
pub(super) fn check(app: &CompiledApp, faults: &mut Faults) {
    let bytes = record_bytes(&app.hosts);
    if bytes > BYTES_MAX {
        let what = format!(
            "as edges get them, the protections have {bytes} bytes; at most {BYTES_MAX} fit: join some, or move addresses to a list"
        );
        return faults.add("hosts", what);
    }
    let adaptive = app.hosts.iter().find_map(|host| host.protection.adaptive.as_ref());
    for (i, host) in app.hosts.iter().enumerate().filter(|(_, host)| !host.protection.is_empty()) {
        let rules = &host.protection;
        let mut add = |field: &str, what: &str| {
            faults.add(format!("hosts[{i}].protection.{field}").trim_end_matches('.'), what)
        };
        rules.faults().iter().for_each(|(field, what)| add(field, what));
        if host.domains.iter().any(|domain| domain.contains(':')) {
            add("", "protections are for all ports of a domain: name the domain without one");
        }
        if rules.adaptive.as_ref().is_some_and(|own| Some(own) != adaptive) {
            add("adaptive", "edges learn for the app as a whole: give all hosts the same settings");
        }
        let beside = || app.hosts.iter().filter(|other| share_a_domain(host, other));
        let authenticates = beside().any(|other| !other.protection.auth.is_empty());
        if let Some(j) = rules.limits.iter().position(LimitRule::needs_claims).filter(|_| !authenticates) {
            add(
                &format!("limits[{j}].key"),
                "only verified claims count, and these domains have no `[[host.auth]]`",
            );
        }
        for (j, rule) in rules.auth.iter().enumerate() {
            if !rule.client_cert.is_empty()
                && !beside().any(|other| other.tls.as_ref().is_some_and(|tls| tls.client.is_some()))
            {
                let what = "clients are not asked for certificates: give the host `tls = { client = { ca = \"…\", mode = \"optional\" } }`";
                add(&format!("auth[{j}].client_cert"), what);
            }
            let service = rule.forward.as_ref().map(|forward| &forward.to);
            if let Some(name) =
                service.filter(|name| !app.services.get(*name).is_some_and(|spec| spec.protocol.is_http()))
            {
                add(
                    &format!("auth[{j}].forward"),
                    &format!("this app has no service `{name}` that speaks HTTP"),
                );
            }
        }
    }
}

fn share_a_domain(one: &HostSpec, other: &HostSpec) -> bool {
    one.domains.is_empty()
        || other.domains.is_empty()
        || one.domains.iter().any(|domain| other.domains.contains(domain))
}

/// Finds the secrets that edges can't use, and the lists that do not exist: a misspelled one would deny nobody.
pub(super) fn missing(
    change: &Change<'_>,
    context: &Context,
    org: &OrgName,
    app: &CompiledApp,
) -> Vec<Fault> {
    let mut faults = Faults::default();
    faults.0.extend(filters::limit_fault(change, org, app));
    // Too many are refused anyway, and each secret takes a moment.
    let hosts = if record_bytes(&app.hosts) > BYTES_MAX { &[] } else { app.hosts.as_slice() };
    for (i, host) in hosts.iter().enumerate() {
        for (j, rule) in host.protection.auth.iter().enumerate() {
            let open = |named @ (name, format)| {
                let secret =
                    edge_secrets::open(change, context.certificates.sealer(), (org, &app.app), named)?;
                atoll_auth::refuse_hashes(format, &secret.text)
                    .map_err(|why| format!("the secret `{name}`: {why}"))
            };
            for why in rule.secrets().filter_map(|named| open(named).err()) {
                faults.add(format!("hosts[{i}].protection.auth[{j}]"), why);
            }
        }
        faults.0.extend(filters::secret_faults(change, context, (org, &app.app), (i, host)));
        let is_missing = |tag: &ClientTag| matches!(tag, ClientTag::List(name) if change.get::<AddressList>(&format!("{org}/{name}")).is_none());
        if let Some(name) = host.tags().into_iter().find(is_missing) {
            faults.add(
                format!("hosts[{i}].protection"),
                format!("there is no list `{name}`: create it with `atoll addresses add {name} …`"),
            );
        }
    }
    faults.0
}
