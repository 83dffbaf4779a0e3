//! Who is alive, as readers see it.

use crate::membership::Member;
use crate::scope::Scope;
use atoll_model::{NodeName, RegionName, Role};
use std::collections::BTreeMap;

/// The members that are alive, by scope. This node itself is not included.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    /// The members of each scope that this node is in.
    pub by_scope: BTreeMap<Scope, Vec<Member>>,
}

impl Members {
    /// Live members of a scope, sorted by name.
    #[must_use]
    pub fn alive(&self, scope: &Scope) -> &[Member] {
        self.by_scope.get(scope).map_or(&[], Vec::as_slice)
    }

    /// Live members that have a role in a region. Its scope also has the control nodes of other regions, with all of
    /// their roles.
    pub fn in_region<'a>(&'a self, region: &'a RegionName, role: Role) -> impl Iterator<Item = &'a Member> {
        let members = self.alive(&Scope::Region(region.clone())).iter();
        members.filter(move |member| member.region == *region && member.roles.has(role))
    }

    /// Finds a live member by name, in any scope.
    #[must_use]
    pub fn find(&self, name: &NodeName) -> Option<&Member> {
        self.by_scope
            .values()
            .find_map(|alive| alive.get(alive.binary_search_by(|member| member.name.cmp(name)).ok()?))
    }
}
