//! Judges the control nodes together.

use super::{Platform, grouped};
use crate::words::listed;
use crate::{Check, Finding};

/// A control node's part in the etcd that they run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdSeat {
    pub node: String,
    pub role: EtcdRole,
    /// Why its member does not work.
    pub problem: Option<String>,
}

/// Whether a control node counts for the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EtcdRole {
    Voter,
    /// It has the data, and no vote.
    Learner,
    /// It is no member yet.
    Waiting,
}

impl EtcdRole {
    /// The name in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
            Self::Waiting => "waiting",
        }
    }
}

impl Platform {
    /// A node that is gone has a finding of its own.
    pub(super) fn etcd_members(&self) -> impl Iterator<Item = Finding> {
        let alive = self.etcd.iter().filter(|seat| self.alive().any(|node| node.name == seat.node));
        alive.map(|EtcdSeat { node, problem, .. }| match problem {
            None => Check::Etcd.pass(node),
            Some(problem) => {
                let advice = format!(
                    "check its log; if its data is lost, `atoll nodes remove {node}` and join it again"
                );
                Check::Etcd.error(node, problem, &advice)
            }
        })
    }

    pub(super) fn quorum(&self) -> Option<Finding> {
        let voters = || self.etcd.iter().filter(|seat| seat.role == EtcdRole::Voter);
        let (all, working) = (voters().count(), voters().filter(|seat| seat.problem.is_none()).count());
        let summary = match () {
            () if self.etcd.len() < 2 || working > all / 2 + 1 => return None,
            () if all <= 1 => "only one control node votes: without it, nothing can be changed".to_owned(),
            () => format!("{working} of etcd's {all} voters work: without one more, nothing can be changed"),
        };
        let advice = "remove control nodes that are lost, and join others until there are three: `atoll nodes add --control`";
        Some(Check::Etcd.warning("quorum", &summary, advice))
    }

    /// Versions differ in the keys that they have.
    pub(super) fn control_settings(&self) -> Option<Finding> {
        let same_version = self.alive().filter(|node| node.facts.software_version == self.version);
        let groups = grouped(
            same_version.filter_map(|node| Some((&node.facts.control.as_ref()?.settings_digest, &node.name))),
        );
        let sides: Vec<String> = groups.values().map(|nodes| listed(nodes)).collect();
        (sides.len() > 1).then(|| {
            let summary =
                format!("`[control]` differs, so a failover would change the platform: {}", sides.join("; "));
            Check::ControlSettings.warning(
                "control",
                &summary,
                "make the section the same in their files, and restart them",
            )
        })
    }
}
