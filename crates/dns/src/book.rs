//! Collects what gossip delivers, and builds zones from it. No I/O here.

use crate::delegated::{DelegatedZone, Delegations};
use crate::edges::{Coordinates, DistanceOrigin, Edge, EdgeAddresses, EdgePreference, serving};
use crate::names::{Names, key};
use crate::near::Networks;
use crate::sign::ZoneKey;
use crate::zone::{NameServer, SERVERS_MAX, SomeEdges, Zone};
use atoll_model::{ClusterName, Listener, NodeName, Selector};
use atoll_wire::record::{Advertise, Challenge, DnsZone, NodeFacts, VirtualHost};
use hickory_proto::rr::Name;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

/// A node, as its record describes it.
#[derive(Debug, Clone, PartialEq)]
struct Node {
    /// The epoch of the record certificate that signed the record.
    epoch: u64,
    public: Vec<IpAddr>,
    /// Addresses in networks that have a name.
    networks: Vec<(String, Vec<IpAddr>)>,
    labels: BTreeMap<String, String>,
    dns: Vec<IpAddr>,
    site: String,
    region: String,
    place: Option<Coordinates>,
    draining: bool,
    http3: bool,
}

/// What DNS needs of a virtual host.
#[derive(Debug, Default, PartialEq)]
struct Host {
    org: Box<str>,
    domains: Box<[Box<str>]>,
    without_http3: Box<[String]>,
    advertised: BTreeMap<String, Vec<String>>,
}

impl Host {
    fn of(mut host: VirtualHost) -> Self {
        // Edges refuse HTTP/3 where they ask for certificates.
        let asks = host.tls.iter().filter(|tls| !tls.client_ca.is_empty());
        host.without_http3.extend(asks.flat_map(|tls| tls.domains.clone()));
        let mut advertised: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for one in host.advertise {
            for domain in one.domains {
                advertised.entry(domain).or_default().push(one.select.clone());
            }
        }
        let domains = host.domains.iter().map(|domain| domain.as_str().into()).collect();
        Self { org: host.org.into(), domains, without_http3: host.without_http3.into(), advertised }
    }
}

/// Everything needed to build a zone.
#[derive(Debug)]
pub(crate) struct ZoneInputs {
    origin: Name,
    own: NodeName,
    networks: Arc<Networks>,
    names: Names,
    without_http3: Names,
    /// What selects the edges for domains that not all edges serve.
    advertised: Arc<BTreeMap<String, Vec<String>>>,
    hosts: HashMap<Box<str>, Host>,
    delegated: Delegations,
    key: Option<Arc<ZoneKey>>,
    nodes: BTreeMap<NodeName, Node>,
    /// Removed nodes. Records from epochs below the value are ignored.
    denied: BTreeMap<String, u64>,
    /// The healthy edges at the last time when there were any.
    last_good: BTreeSet<NodeName>,
    /// What CAs must find, by the records' keys: the label and the value.
    challenges: BTreeMap<String, (String, String)>,
}

impl ZoneInputs {
    /// Creates an empty book. `own` is the node that answers.
    pub(crate) fn new(origin: Name, own: NodeName, networks: Networks) -> Self {
        Self {
            names: Names::new(key(&origin)),
            without_http3: Names::new(""),
            advertised: Arc::default(),
            origin,
            own,
            networks: Arc::new(networks),
            hosts: HashMap::new(),
            delegated: Delegations::default(),
            key: None,
            nodes: BTreeMap::new(),
            denied: BTreeMap::new(),
            last_good: BTreeSet::new(),
            challenges: BTreeMap::new(),
        }
    }

    /// Sets or removes what a CA must find. Returns true if the zone may change.
    pub(crate) fn challenge(&mut self, key: &str, challenge: Option<Challenge>) -> bool {
        let texts = challenge.filter(|challenge| !challenge.dns_label.is_empty());
        match texts.map(|challenge| (challenge.dns_label, challenge.dns_value)) {
            Some(new) => self.challenges.insert(key.to_owned(), new.clone()) != Some(new),
            None => self.challenges.remove(key).is_some(),
        }
    }

    /// Sets the key that signs answers.
    pub(crate) fn sign_with(&mut self, key: Option<Arc<ZoneKey>>) {
        self.key = key;
    }

    /// Sets or removes the virtual host with this key. Returns true if the zone may change.
    pub(crate) fn virtual_host(&mut self, key: &str, host: Option<VirtualHost>) -> bool {
        let new = host.map(Host::of);
        if self.hosts.get(key) == new.as_ref() {
            return false;
        }
        let old = self.hosts.remove(key).unwrap_or_default();
        old.domains.iter().for_each(|domain| self.names.remove(domain));
        old.without_http3.iter().for_each(|domain| self.without_http3.remove(domain));
        old.domains.iter().for_each(|domain| self.delegated.remove_host(domain, &old.org));
        if !old.advertised.is_empty() {
            Arc::make_mut(&mut self.advertised).retain(|domain, _| !old.advertised.contains_key(domain));
        }
        let Some(new) = new else { return true };
        new.domains.iter().for_each(|domain| self.names.add(domain));
        new.without_http3.iter().for_each(|domain| self.without_http3.add(domain));
        new.domains.iter().for_each(|domain| self.delegated.add_host(domain, &new.org));
        if !new.advertised.is_empty() {
            Arc::make_mut(&mut self.advertised).extend(new.advertised.clone());
        }
        self.hosts.insert(key.into(), new);
        true
    }

    /// Sets the ports that edges have for a cluster. With any, it has a name, and so have those that clients ask for in
    /// TLS. Returns true if the zone may change.
    pub(crate) fn listening(&mut self, cluster: &str, listeners: &[Listener]) -> bool {
        let key = format!("listener/{cluster}");
        if listeners.is_empty() {
            return self.virtual_host(&key, None);
        }
        let Ok(ClusterName { org, app, service }) = cluster.parse() else { return false };
        let zone = self.origin.to_ascii().trim_end_matches('.').to_ascii_lowercase();
        let own = format!("{service}--{app}.{zone}");
        let mut domains: BTreeMap<String, Vec<&Listener>> = BTreeMap::new();
        for listener in listeners {
            for domain in listener.sni.iter().chain([&own]) {
                domains.entry(domain.clone()).or_default().push(listener);
            }
        }
        // A name leads to all edges that have any of its ports.
        let advertised = domains.iter().flat_map(|(domain, listeners)| {
            let select: Option<Vec<String>> =
                listeners.iter().map(|listener| Some(listener.advertise.as_ref()?.to_string())).collect();
            let one = |select| Advertise { domains: vec![domain.clone()], select };
            select.unwrap_or_default().into_iter().map(one)
        });
        let host = VirtualHost {
            org: org.to_string(),
            app: app.to_string(),
            advertise: advertised.collect(),
            without_http3: domains.keys().cloned().collect(),
            domains: domains.into_keys().collect(),
            ..VirtualHost::default()
        };
        self.virtual_host(&key, Some(host))
    }

    /// Sets or removes a delegated domain. Returns what could not be read.
    pub(crate) fn delegated(&mut self, domain: &str, zone: Option<&DnsZone>) -> Vec<String> {
        let (new, faults) = match zone.map(|zone| DelegatedZone::read(domain, zone)).transpose() {
            Ok(Some((new, faults))) => (Some(Arc::new(new)), faults),
            Ok(None) => (None, Vec::new()),
            Err(fault) => return vec![fault.to_string()],
        };
        let org = new.as_ref().map(|new| new.org.clone());
        let is_same = self.delegated.at(domain).map(|old| &old.org) == org.as_ref();
        if is_same {
            self.delegated.set(domain, new);
            return faults.iter().map(ToString::to_string).collect();
        }
        // Other hosts lead here now. That is rare, and looks at all of them.
        let below = format!(".{domain}");
        let all = self.hosts.values();
        let all = all.flat_map(|host| host.domains.iter().map(move |domain| (&**domain, &host.org)));
        let concerned: Vec<_> = all.filter(|(name, _)| *name == domain || name.ends_with(&below)).collect();
        concerned.iter().for_each(|(name, org)| self.delegated.remove_host(name, org));
        self.delegated.set(domain, new);
        concerned.iter().for_each(|(name, org)| self.delegated.add_host(name, org));
        faults.iter().map(ToString::to_string).collect()
    }

    /// Sets or removes a node's facts, signed in `epoch`. `edge` must come from its certificate: a node's own claim
    /// does not count. Returns true if the zone may change. Most updates only report how much desired state the node
    /// has applied.
    pub(crate) fn node(&mut self, name: NodeName, epoch: u64, edge: bool, facts: Option<&NodeFacts>) -> bool {
        let Some(facts) = facts else { return self.nodes.remove(&name).is_some() };
        let public = if edge { facts.public_ips() } else { Vec::new() };
        let node = Node {
            epoch,
            public,
            networks: if edge { facts.networks() } else { Vec::new() },
            labels: facts.labels.clone(),
            dns: facts.dns_ips(),
            site: facts.site.clone(),
            region: facts.region.clone(),
            http3: facts.http3,
            place: Coordinates::new(facts.latitude, facts.longitude),
            draining: facts.draining,
        };
        self.nodes.insert(name, node.clone()) != Some(node)
    }

    /// Denies a removed node: its records from epochs below `before` are ignored (0: all of them). `None` ends the
    /// denial.
    pub(crate) fn denial(&mut self, name: &str, before: Option<u64>) {
        match before {
            Some(before) => self.denied.insert(name.to_owned(), if before == 0 { u64::MAX } else { before }),
            None => self.denied.remove(name),
        };
    }

    /// Builds the current zone. `alive` tells which nodes are alive; `known` whether desired state has arrived.
    pub(crate) fn zone(&mut self, alive: impl Fn(&NodeName) -> bool, serial: u32, known: bool) -> Zone {
        let believed = self.nodes.iter().filter(|(name, node)| !self.is_denied(name, node.epoch));
        let edges: Vec<Edge> = believed
            .clone()
            .filter(|(_, node)| !node.public.is_empty() || !node.networks.is_empty())
            .map(|(name, node)| Edge {
                name: name.clone(),
                addresses: node.public.clone(),
                site: node.site.clone(),
                region: node.region.clone(),
                place: node.place,
                alive: *name == self.own || alive(name),
                draining: node.draining,
            })
            .collect();
        let place = self.nodes.get(&self.own).and_then(|node| node.place);
        let from = DistanceOrigin { from: EdgePreference::Node(self.own.clone()), place };
        let mut servers: Vec<(bool, NameServer)> = believed
            .filter(|(_, node)| !node.dns.is_empty())
            .filter_map(|(name, node)| {
                let dead = *name != self.own && !alive(name);
                Some((dead, NameServer::new(name.as_str(), &self.origin, node.dns.clone())?))
            })
            .collect();
        servers.sort_by_key(|(dead, _)| *dead);
        servers.truncate(SERVERS_MAX);
        if servers.is_empty() {
            // Without known name servers, the zone lists this node.
            servers.extend(
                NameServer::new(self.own.as_str(), &self.origin, vec![]).map(|server| (false, server)),
            );
        }
        let healthy: BTreeSet<NodeName> =
            edges.iter().filter(|edge| edge.healthy()).map(|edge| edge.name.clone()).collect();
        if !healthy.is_empty() {
            self.last_good = healthy;
        }
        // Clients get the healthy edges. A lost one of an older version must not keep the others from HTTP/3.
        let is_given = |name| self.last_good.is_empty() || self.last_good.contains(name);
        let given = edges.iter().filter(|edge| is_given(&edge.name));
        let http3 = given.filter_map(|edge| self.nodes.get(&edge.name)).all(|node| node.http3);
        // A domain and its wildcard are validated at the same name.
        let mut challenges: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (label, value) in self.challenges.values() {
            challenges.entry(label.clone()).or_default().push(value.clone());
        }
        Zone {
            challenges: Arc::new(challenges),
            origin: self.origin.clone(),
            serial,
            known: known || !self.hosts.is_empty(),
            names: self.names.clone(),
            without_http3: self.without_http3.clone(),
            http3,
            serving: serving(&edges, &from, &self.last_good),
            serving_near: self.near(&edges),
            advertised: Arc::clone(&self.advertised),
            serving_some: self.serving_some(&edges, &from),
            networks: Arc::clone(&self.networks),
            delegated: self.delegated.clone(),
            key: self.key.clone(),
            servers: servers.into_iter().map(|(_, server)| server).collect(),
        }
    }

    /// The addresses for clients of each region in the operator's table.
    fn near(&self, edges: &[Edge]) -> BTreeMap<String, EdgeAddresses> {
        let regions: BTreeSet<&str> = self.networks.regions().collect();
        let near = |region: &str| {
            let place = self.nodes.values().filter(|node| node.region == region).find_map(|node| node.place);
            let from = DistanceOrigin { from: EdgePreference::Region(region.to_owned()), place };
            (region.to_owned(), serving(edges, &from, &self.last_good))
        };
        regions.into_iter().map(near).collect()
    }

    /// The addresses for domains that not all edges serve, by what selects the edges.
    fn serving_some(&self, edges: &[Edge], from: &DistanceOrigin) -> BTreeMap<Vec<String>, SomeEdges> {
        let selections: BTreeSet<&Vec<String>> = self.advertised.values().collect();
        let some = |selection: &Vec<String>| {
            let selectors: Vec<Selector> = selection.iter().filter_map(|text| text.parse().ok()).collect();
            let selected = |edge: &Edge| {
                let mut labels = self.nodes.get(&edge.name)?.labels.clone();
                let place = [("region", &edge.region), ("site", &edge.site)];
                labels.extend(place.map(|(label, value)| (label.to_owned(), value.clone())));
                let selects = |labels: &BTreeMap<String, String>| {
                    selectors.iter().any(|selector| selector.selects(labels))
                };
                if selects(&labels) {
                    return Some(edge.clone());
                }
                let mut addresses = Vec::new();
                for (name, own) in &self.nodes.get(&edge.name)?.networks {
                    labels.insert("network".to_owned(), name.clone());
                    addresses.extend(selects(&labels).then_some(own).into_iter().flatten());
                }
                (!addresses.is_empty()).then(|| Edge { addresses, ..edge.clone() })
            };
            let edges: Vec<Edge> = edges.iter().filter_map(selected).collect();
            let some = SomeEdges {
                serving: serving(&edges, from, &self.last_good),
                serving_near: self.near(&edges),
            };
            (selection.clone(), some)
        };
        selections.into_iter().map(some).collect()
    }

    fn is_denied(&self, name: &NodeName, epoch: u64) -> bool {
        self.denied.get(name.as_str()).is_some_and(|before| epoch < *before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::answer::{Question, answer};
    use crate::testing::name;
    use atoll_wire::record::EdgeNetwork;
    use hickory_proto::op::ResponseCode;
    use hickory_proto::rr::{DNSClass, RecordType};

    const SERIAL: u32 = 3;

    fn book(own: &str) -> ZoneInputs {
        ZoneInputs::new(crate::zone::origin("zone.test").unwrap(), own.parse().unwrap(), Networks::default())
    }

    fn host(domains: &[&str]) -> VirtualHost {
        VirtualHost { domains: domains.iter().map(ToString::to_string).collect(), ..VirtualHost::default() }
    }

    fn facts(address: &str, longitude: f64) -> NodeFacts {
        NodeFacts {
            public_addresses: vec![address.to_owned()],
            dns_addresses: vec![address.to_owned()],
            latitude: 1.0,
            longitude,
            ..NodeFacts::default()
        }
    }

    fn add_edge(book: &mut ZoneInputs, node: &str, facts: &NodeFacts) {
        book.node(node.parse().unwrap(), 5, true, Some(facts));
    }

    fn given(book: &mut ZoneInputs, alive: &[&str]) -> Vec<String> {
        let zone = book.zone(|name| alive.contains(&name.as_str()), SERIAL, true);
        zone.serving.v4.iter().map(ToString::to_string).collect()
    }

    fn two() -> ZoneInputs {
        let mut book = book("fra1-control");
        add_edge(&mut book, "fra1-edge", &facts("10.0.0.1", 8.0));
        add_edge(&mut book, "was1-edge", &facts("10.0.0.2", -77.0));
        book
    }

    #[test]
    fn domains_come_and_go_with_their_virtual_hosts() {
        let mut book = book("fra1-control");
        book.virtual_host("a", Some(host(&["shop.zone.test", "shop.example"])));
        book.virtual_host("b", Some(host(&["shop.zone.test"])));
        let code = |book: &mut ZoneInputs, text: &str| {
            let zone = book.zone(|_| false, SERIAL, true);
            let name = name(text);
            let question = Question {
                name: &name,
                kind: RecordType::TXT,
                class: DNSClass::IN,
                region: None,
                is_signed: false,
            };
            answer(&zone, &question).code
        };
        assert_eq!(code(&mut book, "shop.zone.test."), ResponseCode::NoError);
        book.virtual_host("a", Some(host(&["other.zone.test"])));
        assert_eq!(code(&mut book, "shop.zone.test."), ResponseCode::NoError, "another still has it");
        book.virtual_host("b", None);
        assert_eq!(code(&mut book, "shop.zone.test."), ResponseCode::NXDomain);
        assert_eq!(code(&mut book, "other.zone.test."), ResponseCode::NoError);
    }

    #[test]
    fn a_name_leads_only_to_edges_that_serve_it() {
        let mut book = book("fra1-control");
        let facts = |region: &str, address| NodeFacts { region: region.to_owned(), ..facts(address, 8.0) };
        add_edge(&mut book, "fra1-edge", &facts("fra", "10.0.0.1"));
        add_edge(&mut book, "was1-edge", &facts("was", "10.0.0.2"));
        let listener = |port, advertise: Option<&str>, sni: &[&str]| Listener {
            target_port: None,
            name: "a".parse().unwrap(),
            port,
            udp: false,
            sni: sni.iter().map(ToString::to_string).collect(),
            other_names: false,
            idle_ms: None,
            proxy_protocol: None,
            advertise: advertise.map(|text| text.parse().unwrap()),
        };
        let addresses = |book: &mut ZoneInputs, text: &str| {
            let zone = book.zone(|_| true, SERIAL, true);
            let name = name(text);
            let (kind, class) = (RecordType::A, DNSClass::IN);
            let question = Question { name: &name, kind, class, region: None, is_signed: false };
            let said = answer(&zone, &question).answers;
            said.iter().map(|record| record.data.to_string()).collect::<Vec<_>>()
        };
        let was = listener(1, Some("region = was"), &["*.own.zone.test"]);
        assert!(book.listening("o/a/db", std::slice::from_ref(&was)));
        assert!(!book.listening("o/a/db", std::slice::from_ref(&was)), "nothing new");
        assert_eq!(addresses(&mut book, "db--a.zone.test."), ["10.0.0.2"]);
        assert_eq!(addresses(&mut book, "x.own.zone.test."), ["10.0.0.2"]);
        // Another port is elsewhere, and clients of both have the same name.
        assert!(book.listening("o/a/db", &[was.clone(), listener(2, Some("region = fra"), &[])]));
        assert_eq!(addresses(&mut book, "db--a.zone.test."), ["10.0.0.1", "10.0.0.2"]);
        assert!(book.listening("o/a/db", &[was, listener(2, None, &[])]));
        assert_eq!(addresses(&mut book, "db--a.zone.test."), ["10.0.0.1", "10.0.0.2"]);
        // Some edges have addresses of their own in a network.
        let office =
            |address: &str| EdgeNetwork { name: "office".to_owned(), addresses: vec![address.to_owned()] };
        let more = NodeFacts { edge_networks: vec![office("10.9.0.1")], ..facts("fra", "10.0.0.1") };
        add_edge(&mut book, "fra1-edge", &more);
        assert!(book.listening("o/a/db", &[listener(2, Some("network = office"), &[])]));
        assert_eq!(addresses(&mut book, "db--a.zone.test."), ["10.9.0.1"]);
        assert!(book.listening("o/a/db", &[]));
        assert!(book.advertised.is_empty() && addresses(&mut book, "db--a.zone.test.").is_empty());
    }

    #[test]
    fn a_lost_edge_disappears_and_the_last_good_ones_stay_when_all_are_lost() {
        let mut book = two();
        assert_eq!(given(&mut book, &["fra1-edge", "was1-edge"]), ["10.0.0.1", "10.0.0.2"]);
        assert_eq!(given(&mut book, &["was1-edge"]), ["10.0.0.2"]);
        assert_eq!(given(&mut book, &[]), ["10.0.0.2", "10.0.0.1"], "the one that was good last is first");
        assert_eq!(given(&mut book, &["fra1-edge"]), ["10.0.0.1"]);
    }

    #[test]
    fn what_a_zone_does_not_say_changes_none() {
        let mut book = two();
        let mut said = |facts: &NodeFacts| book.node("fra1-edge".parse().unwrap(), 5, true, Some(facts));
        assert!(!said(&NodeFacts { applied_version: 9, ..facts("10.0.0.1", 8.0) }));
        assert!(said(&NodeFacts { draining: true, ..facts("10.0.0.1", 8.0) }));
        assert!(said(&facts("10.0.0.9", 8.0)));
        assert!(book.node("fra1-edge".parse().unwrap(), 5, true, None));
        assert!(!book.node("fra1-edge".parse().unwrap(), 5, true, None));
    }

    #[test]
    fn http3_is_announced_when_every_edge_that_clients_get_has_it() {
        let mut book = book("fra1-control");
        add_edge(&mut book, "fra1-edge", &NodeFacts { http3: true, ..facts("10.0.0.1", 8.0) });
        add_edge(&mut book, "was1-edge", &facts("10.0.0.2", -77.0));
        let mut http3 = |alive: &[&str]| book.zone(|name| alive.contains(&name.as_str()), SERIAL, true).http3;
        assert!(!http3(&[]), "none was ever healthy, so clients get both");
        assert!(!http3(&["fra1-edge", "was1-edge"]));
        assert!(http3(&["fra1-edge"]));
    }

    #[test]
    fn an_edge_that_answers_is_alive_and_first() {
        let mut book = ZoneInputs { own: "was1-edge".parse().unwrap(), ..two() };
        assert_eq!(given(&mut book, &["fra1-edge"]), ["10.0.0.2", "10.0.0.1"]);
        assert_eq!(given(&mut book, &[]), ["10.0.0.2"]);
    }

    #[test]
    fn only_an_edge_is_given_to_clients() {
        let mut book = two();
        book.node("fra1-gateway".parse().unwrap(), 5, false, Some(&facts("10.6.6.6", 8.0)));
        assert_eq!(given(&mut book, &["fra1-edge", "fra1-gateway"]), ["10.0.0.1"]);
    }

    #[test]
    fn a_removed_node_is_not_believed_even_when_nothing_else_is_left() {
        let mut book = two();
        book.denial("fra1-edge", Some(0));
        assert_eq!(given(&mut book, &["fra1-edge"]), ["10.0.0.2"]);
        assert!(
            book.zone(|_| true, SERIAL, true).servers.iter().all(|s| !s.name.to_ascii().starts_with("fra1"))
        );
        book.denial("fra1-edge", Some(5));
        assert_eq!(given(&mut book, &["fra1-edge"]), ["10.0.0.1"], "it has joined again since");
        book.denial("was1-edge", Some(6));
        assert_eq!(given(&mut book, &[]), ["10.0.0.1"]);
        book.denial("was1-edge", None);
        assert_eq!(given(&mut book, &["was1-edge"]), ["10.0.0.2"]);
    }

    #[test]
    fn addresses_that_nobody_reaches_are_left_out() {
        let mut book = two();
        for (node, https) in [("a", "0.0.0.0:443"), ("b", "192.0.2.7:443"), ("c", "[::]:443"), ("d", "")] {
            let facts = NodeFacts { edge_https_address: https.to_owned(), ..NodeFacts::default() };
            add_edge(&mut book, node, &facts);
        }
        add_edge(&mut book, "e", &facts("0.0.0.0", 1.0));
        assert_eq!(given(&mut book, &["a", "b", "c", "d", "e"]), ["192.0.2.7"]);
    }

    #[test]
    fn there_is_always_a_name_server_and_the_dead_ones_come_last() {
        let mut alone = book("fra1-control");
        let zone = alone.zone(|_| false, SERIAL, false);
        assert_eq!(zone.servers.len(), 1);
        assert!(!zone.known && zone.serial == SERIAL);
        let zone = two().zone(|name| name.as_str() == "was1-edge", SERIAL, true);
        let names: Vec<String> = zone.servers.iter().map(|server| server.name.to_ascii()).collect();
        assert_eq!(names, ["was1-edge.ns.zone.test.", "fra1-edge.ns.zone.test."]);
    }
}
