//! Checks that each alias of an app leads to one service, and that the records which carry them fit.

use super::Faults;
use crate::apps::record_size::{RECORD_BYTES_MAX, policy_bytes};
use atoll_model::aliases::{self, ALIASES_MAX};
use atoll_model::app::CompiledApp;
use std::collections::BTreeMap;

pub(super) fn check(app: &CompiledApp, faults: &mut Faults) {
    let mut owners = BTreeMap::from_iter(app.services.keys().map(|name| (name.as_str(), name)));
    for (name, spec) in &app.services {
        for alias in &spec.aliases {
            if let Some(owner) = owners.insert(alias, name) {
                let message = format!("`{}` already leads to `{owner}`: take it out", alias.escape_debug());
                faults.add(format!("services.{name}.aliases"), message);
            }
        }
    }
    let targets = aliases::targets(&app.services);
    if targets.len() > ALIASES_MAX {
        faults.add("services", format!("an app has at most {ALIASES_MAX} aliases"));
        return;
    }
    // Gossip drops records that are too large. For `allow`, that would leave the previous rules in force.
    for (name, spec) in &app.services {
        let bytes = policy_bytes(spec, &targets);
        if bytes > RECORD_BYTES_MAX {
            let message =
                format!("with it the service has {bytes} bytes; at most {} KiB fit", RECORD_BYTES_MAX / 1024);
            faults.add(format!("services.{name}.allow"), message);
        }
    }
}
