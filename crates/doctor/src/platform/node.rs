//! Judges one node by itself.

use super::{DAY_MS, Node, NodeQueryResult, Platform, isolation};
use crate::finding::grade;
use crate::words::{expiry, listed};
use crate::{Check, Finding, machine, roles};
use atoll_model::Role;

/// Edges report ports that they can't open among the records, with this prefix.
pub const PORT_RECORD_PREFIX: &str = "port/";

impl Node {
    pub(super) fn examine(&self, platform: &Platform, usual_ahead_ms: i64) -> Vec<Finding> {
        let name = &self.name;
        let (link, ahead_ms) = match &self.contact {
            NodeQueryResult::Gone if self.is_drained => return Vec::new(),
            NodeQueryResult::Gone => return vec![self.gone()],
            NodeQueryResult::Silent(why) => {
                let summary = format!("it is alive, but does not answer control: {why}");
                let advice = "check its log, and that it reaches the addresses in `join.control` (TCP)";
                (Check::ControlLink.warning(name, &summary, advice), None)
            }
            NodeQueryResult::Outdated => {
                (Check::ControlLink.pass(name), Some(self.facts.clock_correction_ms.saturating_neg()))
            }
            NodeQueryResult::Answered { ahead_ms, .. } => {
                (Check::ControlLink.pass(name), Some(ahead_ms.saturating_sub(usual_ahead_ms)))
            }
        };
        let mut findings = vec![
            self.started_roles(),
            link,
            self.version(platform),
            self.certificate(platform),
            self.records(),
        ];
        findings.extend(ahead_ms.map(|ahead_ms| machine::clock(name, ahead_ms)));
        findings.extend(self.roles.has(Role::Edge).then(|| self.ports()));
        let network = self.health().and_then(|health| health.host_network.as_ref());
        findings
            .extend(network.map(|network| isolation::examine(name, network, platform.isolates_by_default)));
        findings.extend(self.images());
        if let Some(measured) = self.health().and_then(|health| health.machine.as_ref()) {
            let judges = [machine::disk, machine::memory, machine::open_files];
            findings.extend(judges.into_iter().filter_map(|judge| judge(name, measured)));
            if self.roles.has(Role::Edge) || self.roles.has(Role::Gateway) {
                findings.extend(machine::file_limit(name, measured));
            }
        }
        findings
    }

    /// The results of the host's probe. A host without an engine or a builder has none.
    fn images(&self) -> Vec<Finding> {
        let Some((features, health)) = self.facts.host_features.zip(self.health()) else { return Vec::new() };
        let advice = "repeat `atoll setup` or `atoll nodes add` for this server, or remove the cause and restart its node";
        let judge = |(check, works, error): (Check, bool, &String)| match error.is_empty() {
            true => works.then(|| check.pass(&self.name)),
            false => Some(check.warning(&self.name, &format!("its test image has failed: {error}"), advice)),
        };
        let abilities = [
            (Check::Containers, features.container_engine, &health.container_error),
            (Check::ImageBuilds, features.image_builds, &health.image_build_error),
        ];
        abilities.into_iter().filter_map(judge).collect()
    }

    fn started_roles(&self) -> Finding {
        let errors: Vec<_> = roles::failures(&self.facts).map(|(_, error)| error).collect();
        if errors.is_empty() {
            return Check::Node.pass(&self.name);
        }
        let advice =
            "remove the cause, and the node starts it within seconds; a change of its file needs a restart";
        Check::Node.error(&self.name, &errors.join("; "), advice)
    }

    fn gone(&self) -> Finding {
        let Self { name, region, .. } = self;
        let roles: Vec<_> = self.roles.iter().map(|role| role.to_string()).collect();
        let summary =
            format!("the node ({} in {region}) is gone: other nodes don't reach it", roles.join(", "));
        let advice = format!(
            "check its machine, its log and its gossip port (UDP); `atoll drain {name}` marks maintenance, \
             `atoll nodes remove {name}` removes it for good"
        );
        Check::Node.error(name, &summary, &advice)
    }

    fn version(&self, platform: &Platform) -> Finding {
        let (own, of_control) = (&self.facts.software_version, &platform.version);
        let summary = match self.contact {
            NodeQueryResult::Outdated => format!(
                "it runs an earlier build ({own}), which can't report its disk, memory, files and tunnels"
            ),
            _ if own != of_control => format!("it runs version {own}, and control runs {of_control}"),
            _ => return Check::Version.pass(&self.name),
        };
        Check::Version.warning(
            &self.name,
            &summary,
            "install the same version on all nodes, and restart them",
        )
    }

    fn certificate(&self, platform: &Platform) -> Finding {
        let advice = "its log says why; `atoll ca check` renews and tries all certificates";
        if !self.certificate_problems.is_empty() {
            return Check::MeshCertificate.error(&self.name, &listed(&self.certificate_problems), advice);
        }
        // The certificate may be from before an operator raised the lifetime above its default.
        let life_ms = platform.node_certificate_ms.min(7 * DAY_MS);
        let not_after_ms = self.facts.certificate_not_after_ms;
        let left_ms = not_after_ms.saturating_sub(platform.now_ms);
        // Renewal is due at about half of the lifetime.
        let severity = grade(left_ms < life_ms / 4, left_ms < life_ms / 8);
        let summary =
            format!("its certificate {} and was not renewed yet", expiry(not_after_ms, platform.now_ms));
        Check::MeshCertificate.graded(severity, &self.name, &summary, advice)
    }

    fn records(&self) -> Finding {
        let refused = self
            .facts
            .apply_errors
            .iter()
            .filter(|one| !one.record.starts_with(PORT_RECORD_PREFIX) && roles::role_of(one).is_none());
        let refused: Vec<_> = refused.map(|one| format!("{} ({})", one.record, one.error)).collect();
        if refused.is_empty() {
            return Check::Records.pass(&self.name);
        }
        let advice =
            "change or roll back that app, or upgrade the node; `atoll gossip` lists all refused records";
        Check::Records.error(&self.name, &format!("it refuses {}", listed(&refused)), advice)
    }

    fn ports(&self) -> Finding {
        let closed = self.facts.apply_errors.iter().filter(|one| one.record.starts_with(PORT_RECORD_PREFIX));
        let closed: Vec<_> = closed.map(|one| &one.error).collect();
        if closed.is_empty() {
            return Check::Port.pass(&self.name);
        }
        let advice = "stop the program that has the port (`ss -tulpn`), or give the service another port";
        Check::Port.error(&self.name, &format!("it can't listen on {}", listed(&closed)), advice)
    }
}
