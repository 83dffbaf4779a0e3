//! Egress rules whose requests the sidecar inspects.

use super::SpecError;
use crate::record;
use atoll_model::ServiceSpec;
use atoll_model::egress::InspectedEgress;

/// COMPAT(bc98f79): a kind of check that no host runs. Older hosts ignore unknown fields, but refuse a placement with
/// an unknown check.
pub(super) const MARKER: &str = "inspected-egress";

/// Keeps a service with inspected rules off the hosts that would ignore them.
pub(super) fn marker(spec: &ServiceSpec) -> Option<record::Check> {
    let marker = || record::Check { kind: MARKER.to_owned(), ..record::Check::default() };
    (!spec.egress_inspected.is_empty()).then(marker)
}

impl From<&InspectedEgress> for record::InspectedEgress {
    fn from(rule: &InspectedEgress) -> Self {
        Self { to: rule.to.to_string(), http: rule.http.iter().map(ToString::to_string).collect() }
    }
}

impl TryFrom<&record::InspectedEgress> for InspectedEgress {
    type Error = SpecError;
    fn try_from(rule: &record::InspectedEgress) -> Result<Self, SpecError> {
        let unknown = |text: &String| SpecError::Egress(text.clone());
        let http = rule.http.iter().map(|permit| permit.parse().map_err(|_| unknown(permit)));
        Ok(Self {
            to: rule.to.parse().map_err(|_| unknown(&rule.to))?,
            http: http.collect::<Result<_, _>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_model::Check;

    #[test]
    fn only_a_host_that_understands_the_rules_takes_the_placement() {
        let rule = InspectedEgress {
            to: "https://a.example".parse().unwrap(),
            http: vec!["GET /".parse().unwrap()],
        };
        let spec = ServiceSpec { run: vec!["a".into()], egress_inspected: vec![rule], ..Default::default() };
        let mut sent = record::Spec::from(&spec);
        assert_eq!(ServiceSpec::try_from(sent.clone()).unwrap(), spec);
        assert!(Check::try_from(sent.checks[0].clone()).is_err(), "as an older host reads it");
        sent.egress_inspected[0].http.push("of a later version".to_owned());
        assert!(ServiceSpec::try_from(sent).is_err());
    }
}
