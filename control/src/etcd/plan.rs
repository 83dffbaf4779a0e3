//! Decides the next change of etcd's members.
//!
//! An even number of voters survives no more failures than one less, so a learner is promoted only if that makes the
//! number odd, or if another node waits to follow. etcd 3.4 allows one learner at a time.

use super::roster::{Member, MemberName};

/// More voters make each change slower, and little safer.
pub(super) const VOTERS_MAX: usize = 5;

/// A control node that has not been removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) name: MemberName,
    /// Whether it responds, and can run etcd.
    pub(super) is_ready: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum MemberChange {
    AddLearner(MemberName),
    Promote(MemberName),
    Remove(MemberName),
}

pub(super) fn next(members: &[Member], candidates: &[Candidate]) -> Option<MemberChange> {
    let candidate = |name: &MemberName| candidates.iter().find(|candidate| candidate.name == *name);
    if let Some(gone) = members.iter().find(|member| candidate(&member.name).is_none()) {
        return Some(MemberChange::Remove(gone.name.clone()));
    }
    let is_outside = |candidate: &&Candidate| members.iter().all(|member| member.name != candidate.name);
    let waiting = candidates.iter().filter(is_outside).find(|candidate| candidate.is_ready);
    let Some(learner) = members.iter().find(|member| member.learner) else {
        return waiting.map(|candidate| MemberChange::AddLearner(candidate.name.clone()));
    };
    if !candidate(&learner.name)?.is_ready {
        return waiting.map(|_| MemberChange::Remove(learner.name.clone()));
    }
    let voters = members.iter().filter(|member| !member.learner).count();
    let is_useful = voters % 2 == 0 || waiting.is_some();
    (is_useful && voters < VOTERS_MAX).then(|| MemberChange::Promote(learner.name.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn name(number: usize) -> MemberName {
        MemberName { node: format!("node-{number}").parse().unwrap(), epoch: 1 }
    }

    /// Makes changes until there is none left.
    fn settle(members: &mut Vec<Member>, candidates: &[Candidate]) {
        for _ in 0..50 {
            match next(members, candidates) {
                None => return,
                Some(MemberChange::AddLearner(name)) => members.push(Member { name, learner: true }),
                Some(MemberChange::Remove(name)) => members.retain(|member| member.name != name),
                Some(MemberChange::Promote(name)) => {
                    assert!(candidates.contains(&Candidate { name: name.clone(), is_ready: true }));
                    members
                        .iter_mut()
                        .filter(|member| member.name == name)
                        .for_each(|member| member.learner = false);
                }
            }
            assert!(members.iter().filter(|member| member.learner).count() <= 1);
        }
        panic!("it does not settle: {members:?}");
    }

    fn voters(members: &[Member]) -> usize {
        members.iter().filter(|member| !member.learner).count()
    }

    #[test]
    fn voters_come_in_pairs() {
        let mut members = vec![Member { name: name(0), learner: false }];
        for (nodes, expected) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (6, 5), (7, 5)] {
            settle(
                &mut members,
                &Vec::from_iter((0..nodes).map(|n| Candidate { name: name(n), is_ready: true })),
            );
            assert_eq!(voters(&members), expected, "{nodes} nodes");
        }
    }

    #[test]
    fn a_machine_under_an_old_name_is_a_new_member() {
        let mut members = Vec::from_iter((0..3).map(|n| Member { name: name(n), learner: false }));
        let new = MemberName { epoch: 2, ..name(2) };
        let candidates = [name(0), name(1), new.clone()].map(|name| Candidate { name, is_ready: true });
        assert_eq!(next(&members, &candidates), Some(MemberChange::Remove(name(2))));
        settle(&mut members, &candidates);
        assert_eq!(members[2], Member { name: new, learner: false });
    }

    proptest! {
        /// Each round, a node is removed (`None`), down or ready. The first one leads.
        #[test]
        fn no_voter_goes_by_itself_and_ready_nodes_make_the_number_odd(
            rounds in prop::collection::vec(prop::collection::vec(any::<Option<bool>>(), 7), 1..8),
        ) {
            let mut members = vec![Member { name: name(0), learner: false }];
            for round in rounds {
                let states = [Some(true)].into_iter().chain(round).enumerate();
                let candidates = Vec::from_iter(states.filter_map(|(n, state)| Some(Candidate { name: name(n), is_ready: state? })));
                let mut kept = members.clone();
                kept.retain(|member| !member.learner && candidates.iter().any(|one| one.name == member.name));
                settle(&mut members, &candidates);
                prop_assert!(kept.iter().all(|voter| members.contains(voter)));
                let is_spare = |one: &Candidate| one.is_ready && !members.contains(&Member { name: one.name.clone(), learner: false });
                prop_assert!(voters(&members) <= VOTERS_MAX);
                prop_assert!(voters(&members) % 2 == 1 || !candidates.iter().any(is_spare));
            }
        }
    }
}
