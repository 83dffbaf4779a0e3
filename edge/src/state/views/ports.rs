//! The edge's ports for services without HTTP: which service gets the connections of each.

use crate::state::places::EdgeLabels;
use atoll_model::Listener;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Where the connections of a port go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rule {
    /// `org/app/service`.
    pub(crate) cluster: Arc<str>,
    pub(crate) listener: Listener,
}

impl Rule {
    /// Whether the port is open for the service at this address.
    pub(crate) fn is_for(&self, places: &EdgeLabels, address: IpAddr) -> bool {
        self.listener.advertise.as_ref().is_none_or(|advertise| places.has(advertise, address))
    }
}

/// Who gets the connections of one port.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Port {
    /// The names that TLS clients ask for, perhaps with a star for one label.
    names: BTreeMap<String, Arc<Rule>>,
    /// All connections, or those for no other name.
    rest: Option<Arc<Rule>>,
}

impl Port {
    /// Whether a connection's name decides.
    pub(crate) fn asks_names(&self) -> bool {
        !self.names.is_empty()
    }

    /// The rule for connections that ask for a name.
    pub(crate) fn of_name(&self, name: &str) -> Option<&Arc<Rule>> {
        let by_star = || self.names.get(&format!("*.{}", name.split_once('.')?.1));
        self.names.get(name).or_else(by_star)
    }

    /// All rules.
    pub(crate) fn rules(&self) -> Vec<&Arc<Rule>> {
        self.names.values().chain(&self.rest).collect()
    }

    /// The rule for all others.
    pub(crate) fn rest(&self) -> Option<&Arc<Rule>> {
        self.rest.as_ref()
    }
}

/// All ports, by number.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Ports {
    pub(crate) tcp: BTreeMap<u16, Port>,
    pub(crate) udp: BTreeMap<u16, Arc<Rule>>,
}

impl Ports {
    /// Whether another service now gets connections that this rule got.
    pub(crate) fn has_moved(&self, rule: &Rule) -> bool {
        let Listener { port, udp, sni, other_names, .. } = &rule.listener;
        let is_other = |now: Option<&Arc<Rule>>| now.is_some_and(|now| now.cluster != rule.cluster);
        if *udp {
            return is_other(self.udp.get(port));
        }
        self.tcp.get(port).is_some_and(|port| {
            sni.iter().any(|name| is_other(port.of_name(name).or_else(|| port.rest())))
                || ((sni.is_empty() || *other_names) && is_other(port.rest()))
        })
    }
}

/// Puts together what the clusters want. Control lets no two of them have the same; if it did, the first one would win.
pub(crate) fn ports_of<'a>(wanted: impl IntoIterator<Item = (&'a Arc<str>, &'a Vec<Listener>)>) -> Ports {
    let mut ports = Ports::default();
    for (cluster, listener) in
        wanted.into_iter().flat_map(|(cluster, all)| all.iter().map(move |one| (cluster, one)))
    {
        let rule = Arc::new(Rule { cluster: Arc::clone(cluster), listener: listener.clone() });
        if listener.udp {
            ports.udp.entry(listener.port).or_insert(rule);
            continue;
        }
        let port = ports.tcp.entry(listener.port).or_default();
        for name in &listener.sni {
            port.names.entry(name.clone()).or_insert_with(|| Arc::clone(&rule));
        }
        if listener.sni.is_empty() || listener.other_names {
            port.rest.get_or_insert(rule);
        }
    }
    ports
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn names_share_a_port_and_the_rest_goes_to_one() {
        let listener = |sni: &[&str], other_names| Listener {
            target_port: None,
            name: "a".parse().unwrap(),
            port: 8883,
            udp: false,
            sni: sni.iter().map(|name| (*name).to_owned()).collect(),
            other_names,
            idle_ms: None,
            proxy_protocol: None,
            advertise: None,
        };
        let clusters: [(Arc<str>, _); 2] = [
            ("o/a/one".into(), vec![listener(&["mqtt.example.com", "*.one.example.com"], false)]),
            ("o/a/two".into(), vec![listener(&["two.example.com"], true)]),
        ];
        let ports = ports_of(clusters.iter().map(|(name, all)| (name, all)));
        let port = &ports.tcp[&8883];
        let of = |name: &str| port.of_name(name).map(|rule| &*rule.cluster);
        assert_eq!(of("mqtt.example.com"), Some("o/a/one"));
        assert_eq!(of("x.one.example.com"), Some("o/a/one"));
        assert_eq!((of("one.example.com"), of("a.b.one.example.com"), of("")), (None, None, None));
        assert_eq!(port.rest().map(|rule| &*rule.cluster), Some("o/a/two"));
        assert!(port.asks_names());

        let (one, two) = (port.of_name("mqtt.example.com").unwrap(), port.rest().unwrap());
        assert!(!ports.has_moved(one) && !ports.has_moved(two) && !Ports::default().has_moved(one));
        let only_two = ports_of(clusters[1..].iter().map(|(name, all)| (name, all)));
        assert!(only_two.has_moved(one) && !only_two.has_moved(two));
    }
}
