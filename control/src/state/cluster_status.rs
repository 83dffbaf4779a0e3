//! What the leader knows of the control nodes and their own etcd, for the API and doctor.

use atoll_doctor::platform::{EtcdRole, EtcdSeat};
use atoll_model::NodeName;
use std::sync::{Arc, Mutex, PoisonError};

/// Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterStatus(Arc<Mutex<Vec<EtcdSeat>>>);

impl ClusterStatus {
    pub(crate) fn set(&self, seats: Vec<EtcdSeat>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = seats;
    }

    /// One for each control node. Empty with only one, and with an etcd that the operator runs.
    pub(crate) fn seats(&self) -> Vec<EtcdSeat> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether etcd keeps its quorum if all nodes refuse this one from now on.
    pub(crate) fn can_spare(&self, node: &NodeName) -> bool {
        let mut voters = self.seats();
        voters.retain(|seat| seat.role == EtcdRole::Voter);
        let others =
            voters.iter().filter(|seat| seat.node != node.as_str() && seat.problem.is_none()).count();
        voters.iter().all(|seat| seat.node != node.as_str()) || others > voters.len() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_goes_only_if_a_majority_stays() {
        let spares_a = |seats: &[(&str, EtcdRole, bool)]| {
            let status = ClusterStatus::default();
            let seat = |(node, role, works): &(&str, EtcdRole, bool)| EtcdSeat {
                node: (*node).to_owned(),
                role: *role,
                problem: (!works).then(String::new),
            };
            status.set(seats.iter().map(seat).collect());
            status.can_spare(&"a".parse().unwrap())
        };
        let (voter, learner) = (EtcdRole::Voter, EtcdRole::Learner);
        assert!(spares_a(&[]));
        assert!(spares_a(&[("a", learner, true), ("b", voter, true)]));
        assert!(spares_a(&[("a", voter, false), ("b", voter, true), ("c", voter, true)]));
        assert!(!spares_a(&[("a", voter, true), ("b", voter, true), ("c", voter, false)]));
        assert!(!spares_a(&[("a", voter, true), ("b", voter, true), ("c", learner, true)]));
    }
}
