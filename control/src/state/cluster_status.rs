//! What the leader knows of the control nodes and their own etcd, for the API and doctor.

use atoll_doctor::platform::{EtcdRole, EtcdSeat};
use atoll_model::NodeName;
use std::sync::{Arc, Weak};
use tokio::sync::{Mutex, watch};

/// Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterStatus {
    seats: watch::Sender<Vec<EtcdSeat>>,
    /// etcd's voters. Unlike the seats, they include removed nodes.
    pub quorum: watch::Sender<Vec<NodeName>>,
    /// Lets one control node be removed at a time.
    pub removal: Arc<Mutex<()>>,
    leaving: watch::Sender<Weak<NodeName>>,
}

impl ClusterStatus {
    pub(crate) fn set(&self, seats: Vec<EtcdSeat>) {
        self.seats.send_replace(seats);
    }

    /// One for each control node. Empty with only one, and with an etcd that the operator runs.
    pub(crate) fn seats(&self) -> Vec<EtcdSeat> {
        self.seats.borrow().clone()
    }

    pub(crate) fn voters(&self) -> Vec<EtcdSeat> {
        self.seats().into_iter().filter(|seat| seat.role == EtcdRole::Voter).collect()
    }

    /// Takes a node out of etcd while it can still vote for that. It stays out for as long as the result is held.
    pub(crate) async fn retire(&self, node: &NodeName) -> Arc<NodeName> {
        let guard = Arc::new(node.clone());
        self.leaving.send_replace(Arc::downgrade(&guard));
        let votes = |seat: &EtcdSeat| seat.node == node.as_str() && seat.role == EtcdRole::Voter;
        let _never_closed = self.seats.subscribe().wait_for(|seats| !seats.iter().any(votes)).await.is_err();
        guard
    }

    pub(crate) fn is_leaving(&self, node: &NodeName) -> bool {
        self.leaving.borrow().upgrade().is_some_and(|leaving| *leaving == *node)
    }

    /// Whether etcd keeps its quorum if all nodes refuse this one from now on.
    pub(crate) fn can_spare(&self, node: &NodeName) -> bool {
        let voters = self.voters();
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
