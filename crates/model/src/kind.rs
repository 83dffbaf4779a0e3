//! Kinds of records. A kind's number encodes how far its records spread and which role may write them. So a node can
//! check the authority for kinds that it does not know.

/// How far a record spreads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ScopeClass {
    /// To every edge, gateway and control node.
    Global,
    /// To the hosts and gateways of one region, and to control.
    Region,
}

/// Who may write a record of a kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Writer {
    /// Any node, about itself.
    Node,
    /// A node with the role edge, about itself.
    Edge,
    /// A node with the role gateway.
    Gateway,
    /// A node with the role host.
    Host,
    /// The role control: desired state. Any control node's record key may sign.
    Control,
}

/// A kind's number: `scope << 16 | writer << 8 | index`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Kind(pub u32);

const GLOBAL: u32 = 1 << 16;
const REGION: u32 = 2 << 16;

impl Kind {
    /// A node's facts, for the global scope. Key: the node's name. Body: `NodeFacts`.
    pub const NODE: Self = Self(GLOBAL | 1);
    /// A node's facts, for its region's scope. Key: the node's name. Body: `NodeFacts`.
    pub const REGION_NODE: Self = Self(REGION | 1);
    /// Health and capacity of a cluster in a region. Key: `region/cluster`. Body: `RegionSummary`.
    pub const SUMMARY: Self = Self(GLOBAL | 2 << 8 | 1);
    /// An instance. Key: `host/instance`. Body: `Instance`.
    pub const INSTANCE: Self = Self(REGION | 3 << 8 | 1);
    /// A virtual host. Key: its id. Body: `VirtualHost`.
    pub const VIRTUAL_HOST: Self = Self(GLOBAL | 4 << 8 | 1);
    /// A cluster. Key: its name. Body: `Cluster`.
    pub const CLUSTER: Self = Self(GLOBAL | 4 << 8 | 2);
    /// The version of a domain's certificate; its key never travels here. Key: the domain. Body: `CertificateVersion`.
    pub const CERTIFICATE: Self = Self(GLOBAL | 4 << 8 | 3);
    /// A removed node, which all others must reject. Key: the node's name. Body: `Denial`.
    pub const DENIAL: Self = Self(GLOBAL | 4 << 8 | 4);
    /// A removed node, for the scope of a region, whose hosts are not in the global scope. Key: the node's name. Body:
    /// `Denial`.
    pub const REGION_DENIAL: Self = Self(REGION | 4 << 8 | 2);
    /// What the hosts of a region must know of a cluster that runs there. Key: its name. Body: `RegionCluster`.
    pub const REGION_CLUSTER: Self = Self(REGION | 4 << 8 | 3);
    /// An operator's request that a node, or all of a region, takes nothing new. Key: `node/NAME` or `region/NAME`.
    /// Body: `DrainWish`.
    pub const DRAIN: Self = Self(GLOBAL | 4 << 8 | 5);
    /// The purged responses of an app. Key: `org/app`. Body: `Purges`.
    pub const PURGES: Self = Self(GLOBAL | 4 << 8 | 6);
    /// What a CA must find when it validates a domain. Key: `org/domain`. Body: `Challenge`.
    pub const CHALLENGE: Self = Self(GLOBAL | 4 << 8 | 7);
    /// A domain that is delegated to the platform, with its records. Key: the domain. Body: `DnsZone`.
    pub const DNS_ZONE: Self = Self(GLOBAL | 4 << 8 | 8);
    /// Like [`Self::DRAIN`], for the scope of a region, whose hosts are not in the global scope.
    pub const REGION_DRAIN: Self = Self(REGION | 4 << 8 | 4);
    /// The assignment of an instance to a host. Key: `host/instance`. Body: `Placement`.
    pub const PLACEMENT: Self = Self(REGION | 4 << 8 | 1);

    /// The assignment of a job to a host. Key: `host/instance`. Body: `Placement`.
    pub const JOB: Self = Self(REGION | 4 << 8 | 5);
    /// A job, as its host reports it. Key: `host/instance`. Body: `Instance`.
    pub const JOB_STATE: Self = Self(REGION | 3 << 8 | 2);

    /// What the gateway that looks after a cluster's external endpoints knows of them. Key: the
    /// cluster's name. Body: `OutsideState`.
    pub const OUTSIDE: Self = Self(REGION | 2 << 8 | 1);

    /// A node as a member of the global scope. Key: the node's name. Body: gossip's `Presence`.
    pub const PRESENCE: Self = Self(GLOBAL | 2);
    /// Like [`Self::PRESENCE`], for the scope of a region.
    pub const REGION_PRESENCE: Self = Self(REGION | 2);
    /// What became of staged records at a node. Key: the node's name. Body: gossip's `Trial`.
    pub const TRIAL: Self = Self(GLOBAL | 3);
    /// The operator's word on how desired state spreads. Key: `staging` or `confirmed`. Body: gossip's `Rollout`.
    pub const ROLLOUT: Self = Self(GLOBAL | 4 << 8 | 9);
    /// Like [`Self::ROLLOUT`], for the scope of a region.
    pub const REGION_ROLLOUT: Self = Self(REGION | 4 << 8 | 6);

    /// A part of a list of addresses. Key: `owner/list/fence`. Body: `AddressChunk`.
    pub const ADDRESSES: Self = Self(GLOBAL | 4 << 8 | 10);
    /// A secret by which edges authenticate an app's clients. Key: `org/app/secret`. Body: `EdgeSecret`.
    pub const EDGE_SECRET: Self = Self(GLOBAL | 4 << 8 | 11);
    /// How many requests the apps of an organization may get. Key: its name. Body: `RequestQuota`.
    pub const REQUEST_QUOTA: Self = Self(GLOBAL | 4 << 8 | 12);
    /// What an edge has lately admitted under shared rate limits. Key: `node/slot`. Body: `LimitUsage`.
    pub const LIMIT_USAGE: Self = Self(GLOBAL | 1 << 8 | 1);

    /// A region that a node has brought with it when it joined. Key: its name. Body: `Region`.
    pub const REGION: Self = Self(GLOBAL | 4 << 8 | 13);
    /// The members of the etcd that control nodes run. Key: `members`. Body: `EtcdCluster`.
    pub const ETCD_CLUSTER: Self = Self(GLOBAL | 4 << 8 | 14);

    /// Every kind that this version knows. Gossip has only a small quota for all others, so a kind that is missing here
    /// loses records when there are many.
    pub const KNOWN: [Self; 30] = [
        Self::NODE,
        Self::REGION_NODE,
        Self::SUMMARY,
        Self::INSTANCE,
        Self::VIRTUAL_HOST,
        Self::CLUSTER,
        Self::CERTIFICATE,
        Self::DENIAL,
        Self::REGION_DENIAL,
        Self::REGION_CLUSTER,
        Self::DRAIN,
        Self::PURGES,
        Self::CHALLENGE,
        Self::DNS_ZONE,
        Self::REGION_DRAIN,
        Self::PLACEMENT,
        Self::JOB,
        Self::JOB_STATE,
        Self::OUTSIDE,
        Self::PRESENCE,
        Self::REGION_PRESENCE,
        Self::TRIAL,
        Self::ROLLOUT,
        Self::REGION_ROLLOUT,
        Self::ADDRESSES,
        Self::EDGE_SECRET,
        Self::REQUEST_QUOTA,
        Self::LIMIT_USAGE,
        Self::REGION,
        Self::ETCD_CLUSTER,
    ];

    /// The name in the output and errors that operators see.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::NODE => "node",
            Self::REGION_NODE => "region_node",
            Self::SUMMARY => "summary",
            Self::INSTANCE => "instance",
            Self::VIRTUAL_HOST => "virtual_host",
            Self::CLUSTER => "cluster",
            Self::CERTIFICATE => "certificate",
            Self::DENIAL => "denial",
            Self::REGION_DENIAL => "region_denial",
            Self::REGION_CLUSTER => "region_cluster",
            Self::DRAIN => "drain",
            Self::PURGES => "purges",
            Self::CHALLENGE => "challenge",
            Self::DNS_ZONE => "dns_zone",
            Self::REGION_DRAIN => "region_drain",
            Self::PLACEMENT => "placement",
            Self::JOB => "job",
            Self::JOB_STATE => "job_state",
            Self::OUTSIDE => "outside",
            Self::PRESENCE => "presence",
            Self::REGION_PRESENCE => "region_presence",
            Self::TRIAL => "trial",
            Self::ROLLOUT => "rollout",
            Self::REGION_ROLLOUT => "region_rollout",
            Self::ADDRESSES => "addresses",
            Self::EDGE_SECRET => "edge_secret",
            Self::REQUEST_QUOTA => "request_quota",
            Self::LIMIT_USAGE => "limit_usage",
            Self::REGION => "region",
            Self::ETCD_CLUSTER => "etcd_cluster",
            _ => "unknown",
        }
    }

    /// The scope class; `None` if the number is invalid.
    #[must_use]
    pub const fn scope_class(self) -> Option<ScopeClass> {
        match self.0 >> 16 {
            1 => Some(ScopeClass::Global),
            2 => Some(ScopeClass::Region),
            _ => None,
        }
    }

    /// The permitted writer; `None` if the number is invalid.
    #[must_use]
    pub const fn writer(self) -> Option<Writer> {
        match (self.0 >> 8) & 0xff {
            0 => Some(Writer::Node),
            1 => Some(Writer::Edge),
            2 => Some(Writer::Gateway),
            3 => Some(Writer::Host),
            4 => Some(Writer::Control),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Gossip would lose most records of one that is forgotten there.
    #[test]
    fn every_kind_is_known() {
        let source = include_str!("kind.rs");
        let named: BTreeSet<&str> = source
            .lines()
            .filter_map(|line| line.trim().strip_prefix("pub const ")?.split_once(": Self = Self("))
            .map(|(name, _)| name)
            .collect();
        let known: BTreeSet<&str> = source
            .lines()
            .filter_map(|line| line.strip_prefix("        Self::")?.strip_suffix(','))
            .collect();
        assert!(named.len() > 10 && named == known, "{named:?} {known:?}");
        assert_eq!(BTreeSet::from(Kind::KNOWN).len(), Kind::KNOWN.len(), "a number twice");
        let names: BTreeSet<&str> = Kind::KNOWN.iter().map(|kind| kind.name()).collect();
        assert!(names.len() == Kind::KNOWN.len() && !names.contains("unknown"), "{names:?}");
    }
}
