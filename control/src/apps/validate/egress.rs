//! Checks a service's egress rules.

use super::Faults;
use atoll_model::egress::EgressEntry;
use atoll_model::external::{EGRESS_MAX, EgressField};
use atoll_model::{ServiceName, ServiceSpec};

pub(super) fn check(name: &ServiceName, spec: &ServiceSpec, faults: &mut Faults) {
    let at = |field: &str| format!("services.{name}.{field}");
    if has_too_many(spec) {
        faults.add(at("egress"), format!("a service has at most {EGRESS_MAX} egress rules"));
    }
    if spec.egress.is_empty() && !spec.egress_inspected.is_empty() {
        faults.add(at("egress"), "beside `egress_inspected`, it must have a rule, or `none`");
    }
    for (index, field) in spec.egress_fields.iter().enumerate() {
        let is_there = spec.egress_destinations().any(|to| *to == field.to) && field.to.tls_port().is_some();
        if !is_there || !EgressField::is_name(&field.field) {
            let what =
                "it belongs to an egress rule with `https://`, and can't be a field that the proxy needs";
            faults.add(at(&format!("egress_fields.{index}")), what);
        }
    }
}

/// Refuses rules that can't match. Stored revisions may have some, so this is only for what is submitted.
pub(super) fn check_matches(name: &ServiceName, spec: &ServiceSpec, faults: &mut Faults) {
    // Each rule is compared with all others.
    if has_too_many(spec) {
        return;
    }
    for (entry, why) in spec.egress_rules().faults() {
        let field = match entry {
            EgressEntry::Plain(index) => format!("egress.{index}"),
            EgressEntry::Inspected(index) => format!("egress_inspected.{index}"),
        };
        faults.add(format!("services.{name}.{field}"), why);
    }
}

fn has_too_many(spec: &ServiceSpec) -> bool {
    spec.egress.len().max(spec.egress_inspected.len()) > EGRESS_MAX
}
