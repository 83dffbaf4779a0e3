//! What one node of a large platform holds in memory, and receives when it joins. The certificates are a real CA's.

use crate::core::Core;
use crate::core::exchanges::ExchangePeer;
use crate::membership::{DetectorTiming, Member};
use crate::protocol::{Protocol, ProtocolConfig};
use crate::records::Limits;
use crate::scope::Scope;
use crate::stats::Stats;
use atoll_identity::{Identity, KeyMaterial, RecordIdentity, RecordKey, TlsKey, TrustDomain};
use atoll_mesh_ca::{Lifetimes, MeshCa, NodeSubject};
use atoll_model::{Kind, Role, Roles};
use atoll_process::metrics::Metrics;
use atoll_wire::Message;
use atoll_wire::gossip::Exchange;
use std::sync::Arc;
use std::time::{Duration, Instant};

const NODES: usize = 5000;

fn resident_mib() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<usize>().unwrap() / 1024
}

#[test]
#[ignore = "it measures, in a process of its own"]
fn of_a_node_among_five_thousand() {
    let summaries = super::setting("ATOLL_SIM_SUMMARIES", 200_000);
    let (dir, now_ms) = (tempfile::tempdir().unwrap(), atoll_process::clock::unix_ms());
    let trust_domain = TrustDomain::new("atoll.test").unwrap();
    let ca = MeshCa::open_or_create(dir.path(), trust_domain.clone(), Lifetimes::default(), now_ms).unwrap();
    let subject = |index: usize| NodeSubject {
        node: format!("fra1-gateway-{index}").parse().unwrap(),
        site: "fra1".parse().unwrap(),
        region: "fra".parse().unwrap(),
        roles: Roles::NONE.with(Role::Gateway),
        epoch: 1,
    };
    let key = TlsKey::generate().unwrap();
    let chain = ca.issue_node(&subject(0), &key.csr().unwrap(), now_ms).unwrap();
    let identity =
        Identity::new(KeyMaterial { chain, key: key.to_pkcs8(), roots: ca.roots(), trust_domain }).unwrap();
    let stats = Arc::new(Stats::new(&Metrics::new()));
    let start = |index| {
        let key = RecordKey::generate().unwrap();
        let chain = ca.issue_record(&subject(index), &key.csr().unwrap(), now_ms).unwrap();
        let NodeSubject { node: name, site, region, roles, .. } = subject(index);
        let (signer, check) = (RecordIdentity::new(key, chain).unwrap().into(), Box::new(identity.clone()));
        let core = Core::new(
            name.clone(),
            vec![Scope::Global],
            signer,
            check,
            Arc::clone(&stats),
            Limits::default(),
            1,
        );
        let core = Arc::new(core.unwrap());
        let own =
            Member { name, address: ([192, 0, 2, 1], 7946).into(), generation: now_ms, site, region, roles };
        let plan = ProtocolConfig {
            own,
            seeds: Vec::new(),
            interval: Duration::from_secs(1),
            pace: DetectorTiming::default(),
        };
        let mut protocol = Protocol::new(Arc::clone(&core), plan, 0);
        protocol.settle(Duration::ZERO);
        (core, protocol)
    };
    let ((core, mut protocol), before) = (start(NODES), resident_mib());
    let (mut bytes, mut busy) = (0, Duration::ZERO);
    for index in 0..NODES {
        let (other, _) = start(index);
        other.publish(Kind::NODE, &Scope::Global, other.name.as_str(), vec![0; 160].into());
        for app in (index..summaries).step_by(NODES) {
            other.publish(
                Kind::SUMMARY,
                &Scope::Global,
                &format!("fra/default/app{app}/web"),
                vec![0; 36].into(),
            );
        }
        other.flush(now_ms);
        let with = ExchangePeer { peer: &other.name, scopes: &other.scopes(), now_ms };
        let message = other.lacking(with, &Exchange::default());
        bytes += message.encoded_len();
        let began = Instant::now();
        core.take(with, message);
        protocol.settle(Duration::ZERO);
        busy += began.elapsed();
        core.state().dirty = Default::default();
    }
    println!(
        "{} MiB in memory; {} KiB received, and taken in {busy:.1?}",
        resident_mib() - before,
        bytes >> 10
    );
    assert_eq!(core.entries(Kind::SUMMARY).len(), summaries);
}
