//! Lets the custom domains of a primary service follow the app's own name, when that service is no longer public.

use super::protections::is_protected;
use super::{HostNames, Specs, is_manifest_2};
use crate::state::store::objects::Domain;
use atoll_model::{HostSpec, ServiceName};

/// The services of an app that edges serve.
pub(in crate::apps) struct PublicServices<'a> {
    /// The app's own name.
    pub address: String,
    pub names: &'a HostNames,
    pub specs: &'a Specs,
    pub hosts: Vec<&'a HostSpec>,
    /// Whether a deploy runs, so that a public service may not be healthy yet.
    pub is_starting: bool,
}

impl PublicServices<'_> {
    pub(super) fn contains(&self, service: &ServiceName) -> bool {
        let mut targets = self.hosts.iter().flat_map(|host| &host.routes).flat_map(|route| route.targets());
        self.names.of(service).next().is_some()
            || self.specs.get(service).is_some_and(|spec| !spec.listeners.is_empty())
            || targets.any(|(target, _)| target == service)
    }

    /// Returns a custom domain with the service that it leads to now.
    pub(in crate::apps) fn assign(&self, mut domain: Domain) -> Domain {
        let Some(primary) = self.names.service_of(&self.address).filter(|_| domain.own) else {
            return domain;
        };
        let can_return = domain.first_primary.as_ref().is_some_and(|own| self.specs.contains_key(own));
        if domain.cluster.service == *primary && !can_return {
            domain.first_primary = Some(primary.clone());
        }
        let Some(own) = domain.first_primary.clone() else { return domain };
        if own == *primary || (self.contains(&own) && !self.is_starting) {
            domain.cluster.service = own;
        // COMPAT(3a0bc0ae): before `manifest = 2`, a domain stays with its service.
        } else if !self.contains(&domain.cluster.service)
            && is_manifest_2(self.specs)
            && !self.lacks_guards(&domain)
        {
            domain.cluster.service = primary.clone();
        }
        domain
    }

    /// Whether a domain would be a way around rules that name other domains, such as those of the primary service.
    fn lacks_guards(&self, domain: &Domain) -> bool {
        let mut guarded = self.hosts.iter().filter(|host| is_protected(host));
        guarded.any(|host| !host.domains.is_empty() && !host.domains.contains(&domain.domain))
    }
}
