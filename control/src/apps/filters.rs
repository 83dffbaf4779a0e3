//! The modules and secrets of an app's WebAssembly filters, and their limits.

use super::fault::Fault;
use super::{Context, edge_secrets};
use crate::state::store::Change;
use crate::state::store::objects::App;
use atoll_model::app::CompiledApp;
use atoll_model::protection::{AuthRule, FilterRule, SecretFormat};
use atoll_model::{AppName, HostSpec, OrgName};
use std::collections::BTreeMap;

/// Maximum size of an organization's different modules. Each edge keeps all of them in memory.
const ORG_BYTES_MAX: u64 = 32 << 20;

/// The values that a filter gets. The error says why edges can't use one.
pub(crate) fn open_secrets(
    change: &Change<'_>,
    context: &Context,
    app: (&OrgName, &AppName),
    filter: &FilterRule,
) -> Result<BTreeMap<String, String>, String> {
    let open =
        |secret| edge_secrets::open(change, context.certificates.sealer(), app, (secret, SecretFormat::Text));
    filter.secrets.iter().map(|(name, secret)| Ok((name.clone(), open(secret)?.text))).collect()
}

pub(super) fn secret_faults(
    change: &Change<'_>,
    context: &Context,
    app: (&OrgName, &AppName),
    (i, host): (usize, &HostSpec),
) -> Vec<Fault> {
    let fault = |(j, filter)| {
        Some(Fault { field: field(i, j), message: open_secrets(change, context, app, filter).err()? })
    };
    host.protection.filters.iter().enumerate().filter_map(fault).collect()
}

pub(crate) fn field(host: usize, filter: usize) -> String {
    format!("hosts[{host}].protection.filters[{filter}]")
}

pub(super) fn limit_fault(change: &Change<'_>, org: &OrgName, app: &CompiledApp) -> Option<Fault> {
    let field = field(app.hosts.iter().position(|host| !host.protection.filters.is_empty())?, 0);
    if app.hosts.iter().flat_map(|host| &host.protection.filters).count() > FilterRule::COUNT_MAX {
        return Some(Fault {
            field,
            message: format!("an app has at most {} filters", FilterRule::COUNT_MAX),
        });
    }
    let others = change.list::<App>(&format!("{org}/"));
    let hosts =
        others.iter().filter(|other| other.app != app.app).flat_map(|other| &other.hosts).chain(&app.hosts);
    let sizes: BTreeMap<_, _> =
        hosts.flat_map(HostSpec::modules).map(|module| (&module.digest, module.size)).collect();
    let message = format!(
        "the organization's modules would have more than {} MiB: remove some filters",
        ORG_BYTES_MAX >> 20
    );
    (sizes.into_values().fold(0, u64::saturating_add) > ORG_BYTES_MAX).then_some(Fault { field, message })
}

/// The settings of an app's domains that can fail requests at the edges.
pub(crate) fn edge_rules(hosts: &[HostSpec]) -> Vec<(&[FilterRule], &[AuthRule])> {
    let rules = hosts.iter().map(|host| (&host.protection.filters[..], &host.protection.auth[..]));
    rules.filter(|(filters, auth)| !filters.is_empty() || !auth.is_empty()).collect()
}
