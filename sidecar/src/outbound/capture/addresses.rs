//! The virtual addresses that an instance's resolver gives to names.

use crate::outbound::names::MeshName;
use atoll_model::ClusterName;
use atoll_routing::hashing::key_of;
use std::collections::{HashMap, VecDeque};
use std::fs::OpenOptions;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use tracing::warn;

/// Most names. Beyond that, the oldest names of external hosts and of single instances are forgotten.
const NAMES_MAX: usize = 4096;
/// The range of virtual addresses, 198.19.0.0/16, which RFC 2544 keeps off the internet.
const NETWORK: Ipv4Addr = Ipv4Addr::new(198, 19, 0, 0);

/// What an address leads to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Target {
    Service(MeshName),
    /// A name or an address outside the platform.
    Host(String),
}

/// Keeps its content in a file, because programs hold on to addresses for longer than a sidecar may live.
#[derive(Debug)]
pub(super) struct AddressBook {
    file: PathBuf,
    /// Whether services resolve to their mesh addresses. Without a network identity, they keep those of earlier releases.
    uses_service_addresses: bool,
    targets: HashMap<Ipv4Addr, Target>,
    addresses: HashMap<Target, Ipv4Addr>,
    oldest_first: VecDeque<Ipv4Addr>,
}

impl AddressBook {
    pub(super) fn load(file: &Path, own: &ClusterName, uses_service_addresses: bool) -> Self {
        let (targets, addresses, oldest_first) = Default::default();
        let mut book =
            Self { file: file.to_owned(), uses_service_addresses, targets, addresses, oldest_first };
        let entry = |line: &str| {
            let (address, rest) = line.strip_suffix('\n')?.split_once(' ')?;
            let target = match rest.split_once(' ')? {
                ("service", name) => Target::Service(MeshName::parse(name, own)?),
                (_, name) => Target::Host(name.to_owned()),
            };
            Some((address.parse().ok()?, target))
        };
        let text = std::fs::read_to_string(file).unwrap_or_default();
        text.split_inclusive('\n')
            .filter_map(entry)
            .for_each(|(address, target)| book.insert(address, target));
        book
    }

    pub(super) fn target(&self, address: Ipv4Addr) -> Option<&Target> {
        self.targets.get(&address)
    }

    /// The address of a target; `None` if the book is full of services. It is derived from the name, so that instances
    /// nearly always agree on it.
    pub(super) fn address(&mut self, target: Target) -> Option<Ipv4Addr> {
        if let Some(address) = self.addresses.get(&target) {
            return Some(*address);
        }
        let first = key_of(&described(&target));
        let nth = |n: u64| Ipv4Addr::from(NETWORK.to_bits() | (first.wrapping_add(n) & 0xffff) as u32);
        // Some programs take addresses that end in 0 or 255 for networks.
        let is_free =
            |address: &Ipv4Addr| !matches!(address.octets()[3], 0 | 255) && self.target(*address).is_none();
        let of_mesh = match &target {
            Target::Service(name) if name.selector.is_some() || self.uses_service_addresses => {
                name.mesh_address()
            }
            _ => None,
        };
        let address = of_mesh.into_iter().chain((0..=0xffff).map(nth)).find(is_free)?;
        self.add(address, target).then_some(address)
    }

    /// Records what an address leads to. Returns false if the book is full of services.
    pub(super) fn add(&mut self, address: Ipv4Addr, target: Target) -> bool {
        // Several connections may have looked for it at once.
        if self.target(address) == Some(&target) {
            return true;
        }
        if self.targets.len() >= NAMES_MAX && !self.evict() {
            return false;
        }
        let file = OpenOptions::new().append(true).create(true).open(&self.file);
        self.saved(file.and_then(|mut file| file.write_all(line(address, &target).as_bytes())));
        self.insert(address, target);
        true
    }

    fn insert(&mut self, address: Ipv4Addr, target: Target) {
        self.targets.insert(address, target.clone());
        self.addresses.insert(target, address);
        self.oldest_first.push_back(address);
    }

    /// Returns whether there is room now.
    fn evict(&mut self) -> bool {
        let is_transient = |address: &Ipv4Addr| match self.targets.get(address) {
            Some(Target::Service(name)) => {
                name.selector.as_ref().is_some_and(|selector| selector.hostname.is_some())
            }
            _ => true,
        };
        let evicted: Vec<_> =
            self.oldest_first.iter().copied().filter(is_transient).take(NAMES_MAX / 4).collect();
        for target in evicted.iter().filter_map(|address| self.targets.remove(address)) {
            self.addresses.remove(&target);
        }
        self.oldest_first.retain(|address| self.targets.contains_key(address));
        let lines =
            self.oldest_first.iter().filter_map(|address| Some(line(*address, self.target(*address)?)));
        self.saved(atoll_process::files::write_atomic(
            &self.file,
            lines.collect::<String>().as_bytes(),
            0o600,
        ));
        !evicted.is_empty()
    }

    fn saved(&self, outcome: std::io::Result<()>) {
        if let Err(cause) = outcome {
            warn!(file = %self.file.display(), %cause, "a new sidecar would not know the addresses that the instance has");
        }
    }
}

fn described(target: &Target) -> String {
    match target {
        Target::Service(name) => format!("service {name}"),
        Target::Host(name) => format!("host {name}"),
    }
}

fn line(address: Ipv4Addr, target: &Target) -> String {
    format!("{address} {}\n", described(target))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn addresses_outlive_the_sidecar_and_many_hosts_displace_no_service() {
        let folder = tempfile::tempdir().unwrap();
        let (file, own) = (folder.path().join("names"), "o/shop/web".parse().unwrap());
        let db = Target::Service(MeshName::sibling("db", &own).unwrap());
        let mut book = AddressBook::load(&file, &own, false);
        let of_db = book.address(db.clone()).unwrap();
        for n in 0..2 * NAMES_MAX {
            let host = Target::Host(format!("h{n}.example.com"));
            let address = book.address(host.clone()).unwrap();
            assert_eq!(book.target(address), Some(&host));
        }
        let again = AddressBook::load(&file, &own, false);
        assert!(again.targets == book.targets && again.targets.len() <= NAMES_MAX);
        assert_eq!(again.target(of_db), Some(&db));
    }
}
