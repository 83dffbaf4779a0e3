//! Keeps other rules from reaching a host whose requests are limited, by its address or by another name.

use super::lookup::{resolve, without_brackets};
use atoll_model::egress::InspectedEgress;
use atoll_model::external::EgressRule;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

/// How long a lookup is used before the next one.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);
/// Most addresses that are remembered of a name. Name servers often return only some of them at a time.
const ADDRESSES_MAX: usize = 64;

/// The limited rules with one name each. The names below a wildcard can't be enumerated.
#[derive(Debug)]
pub(super) struct LimitedHosts(Vec<LimitedHost>);

#[derive(Debug)]
struct LimitedHost {
    name: String,
    rule: EgressRule,
    /// The oldest first.
    addresses: RefCell<VecDeque<IpAddr>>,
    looked_up: Cell<Option<Instant>>,
}

impl LimitedHosts {
    pub(super) fn new(rules: &[InspectedEgress]) -> Self {
        let host = |rule: &InspectedEgress| {
            let (name, rule) = (rule.to.host()?.to_owned(), rule.to.clone());
            Some(LimitedHost { name, rule, addresses: RefCell::default(), looked_up: Cell::new(None) })
        };
        Self(rules.iter().filter(|rule| rule.is_limited()).filter_map(host).collect())
    }

    pub(super) fn has_port(&self, port: u16) -> bool {
        self.0.iter().any(|limited| limited.rule.allows_port(port))
    }

    /// Checks traffic that is not inspected. `found` are the addresses of `host`. The error is for the app's developer.
    pub(super) async fn check(&self, host: &str, port: u16, found: &[SocketAddr]) -> Result<(), String> {
        let is_address = without_brackets(host).parse::<IpAddr>().is_ok();
        for limited in self.0.iter().filter(|limited| limited.rule.allows_port(port)) {
            limited.refresh().await;
            let (name, known) = (&limited.name, limited.addresses.borrow());
            if found.iter().any(|address| known.contains(&address.ip().to_canonical())) {
                return Err(format!(
                    "it has an address of {name}, whose requests are limited: give it a rule with `http` or `inspect` too"
                ));
            }
            if is_address && known.is_empty() {
                return Err(format!("it may be an address of {name}, which is limited and does not resolve"));
            }
        }
        Ok(())
    }
}

impl LimitedHost {
    async fn refresh(&self) {
        if self.looked_up.get().is_some_and(|at| at.elapsed() < LOOKUP_INTERVAL) {
            return;
        }
        let found = resolve(&self.name, 0).await.unwrap_or_default();
        self.looked_up.set(Some(Instant::now()));
        let mut known = self.addresses.borrow_mut();
        for address in found.iter().map(|address| address.ip().to_canonical()) {
            known.retain(|other| *other != address);
            known.push_back(address);
        }
        let excess = known.len().saturating_sub(ADDRESSES_MAX);
        known.drain(..excess);
    }
}
