//! The objects that the store keeps.

mod backup;
mod ca;
mod certificates;
mod checkpoint;
mod defaults;
mod deploy;
mod domain;
mod event;
mod job;
mod kill;
mod people;
mod protection;
mod purges;
mod recovery;
mod release;
mod secret;
mod seeding;
mod settings;
mod source;
mod suspension;
mod token;
mod usage;
mod volume;
mod volume_move;

pub(crate) use atoll_api_types::domains::DnsRecordSet;
pub(crate) use atoll_api_types::tokens::TokenRole;
pub(crate) use backup::{Backup, Backups, ControlBackups, RestoreMarker, Verification};
pub(crate) use ca::{NodeKeys, Revocation, SealedCa, SigningMarker};
pub(crate) use certificates::{
    AcmeAccount, AcmeUsage, CertificateOrder, CertificateWish, DomainKey, KeyKind, PublicName,
    RetainedCertificate, StoredCertificate, ZoneCertificate,
};
pub(crate) use checkpoint::{Checkpoint, Rollback};
pub(crate) use defaults::PlatformDefaults;
pub(crate) use deploy::{Cause, Deploy, DeployState, KeptLine, ServiceChange, UndoneRules};
pub(crate) use domain::{DnsZone, Domain, DomainClaim, ZoneKey};
pub(crate) use event::{Event, EventKind, EventLevel, Outage, Outages, RetiredInstance};
pub(crate) use job::{Job, JobBuild, JobEnd, JobOutput, JobPlace};
pub(crate) use kill::Kill;
pub(crate) use people::{
    ClientKind, Creator, Invitation, InvitationUse, Member, MemberSource, RefreshRotation, Session,
    SessionKey,
};
pub(crate) use protection::{AddressList, ChunkFacts, OrgQuotas, Quotas};
pub(crate) use purges::{AppPurges, Purged};
pub(crate) use recovery::{LostVolumes, Recovery, VolumeConflict};
pub(crate) use release::{EndedRelease, OpenPages, Release};
pub(crate) use secret::{InstanceGeneration, PreviousSecret, PreviousSecretUse, Secret};
pub(crate) use seeding::{PreviewData, Scrub, SeededVolumes, Seeding, SeedingPhase};
pub(crate) use settings::StoredSettings;
pub(crate) use source::{AppSource, SyncTrigger};
pub(crate) use suspension::Suspension;
pub(crate) use token::{AdminTokenHistory, ApiToken, CiTrust, JoinToken};
pub(crate) use usage::{DailyUsage, UsageCursor};
pub(crate) use volume::{RestoreInProgress, VolumeSet};
pub(crate) use volume_move::{MovePhase, MovedInstance, StaleCopy, VolumeLocation, VolumeMove};

use super::StoredObject;
use super::keys::{AppKey, DeployKey, RevisionKey};
use atoll_model::{
    AppName, ClusterName, HostSpec, InstanceId, NodeName, ObjectId, OrgName, PortName, RegionName,
    RevisionId, Roles, Scale, ServiceSpec, SiteName,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct App {
    pub id: ObjectId,
    /// The organization that owns it.
    pub org: OrgName,
    /// The name, unique on the platform.
    pub app: AppName,
    /// When it was created, ms since 1970.
    pub created_ms: u64,
    /// The running or last deploy.
    pub deploy: ObjectId,
    /// Earlier deploys that are kept, oldest first.
    pub past: Vec<ObjectId>,
    /// The [`Checkpoint`]s to which it can be rolled back, oldest first; `None` if version 0.1 wrote it last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<Vec<ObjectId>>,
    /// The settings of its domains.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<HostSpec>,
    /// The settings that apply once its releases are promoted. Until then, `hosts` keeps the guards that they remove.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hosts_after_release: Option<Vec<HostSpec>>,
    /// The protections of undone deploys whose instances have not ended yet, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undone_rules: Vec<UndoneRules>,
    /// Signs the cookies of its routes, in base64. Empty until one needs it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cookie_key: String,
    /// When it is removed, ms since 1970: it is a preview.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<u64>,
    /// Set if it is a preview with the data of another app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<PreviewData>,
}

impl App {
    /// The app whose data it has, for as long as that data must not be exposed.
    #[must_use]
    pub(crate) fn unscrubbed_source(&self) -> Option<&AppName> {
        self.data.as_ref().filter(|data| !data.is_ready).map(|data| &data.from)
    }
}

/// A service and the revision that it should run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Service {
    pub id: ObjectId,
    pub cluster: ClusterName,
    /// The revision that should run; `None` while the service is being removed.
    pub target: Option<RevisionId>,
    /// The revision of the last successful deploy, to which a failed one returns.
    pub current: Option<RevisionId>,
    /// The instance counts that an operator set, by region. All others use the manifest's `min`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub scale: BTreeMap<RegionName, u32>,
    /// The instance counts that the load needs, by region.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub needed: BTreeMap<RegionName, u32>,
    /// The last requested restart. Instances that were placed before it get replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<ObjectId>,
    /// Revisions that run beside the target, because routes select them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<RevisionId>,
    /// Previous revisions that are kept for their open pages, the newest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pages: Vec<OpenPages>,
    /// The revision of a static site beside which no assets of earlier ones are served.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withdraws_assets: Option<RevisionId>,
    /// A new revision that is to take over, and has a share of the requests until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<Release>,
    /// How the last release ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<EndedRelease>,
    /// The time up to which its schedule has been followed, ms since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduled_ms: Option<u64>,
    /// The last of its ended instances whose program had to be killed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_kill: Option<Kill>,
    /// During a recovery: its regions without a host, each with the one where its instances and jobs run instead.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub region_map: BTreeMap<RegionName, RegionName>,
}

impl Service {
    /// Whether its app no longer has it. It stays until its instances and jobs have stopped.
    #[must_use]
    pub(crate) const fn is_removed(&self) -> bool {
        self.target.is_none() && self.current.is_none()
    }

    /// The wanted number of instances in a region: the operator's, if the revision's bounds allow it, or else what the load
    /// needs.
    #[must_use]
    pub(crate) fn wanted(&self, region: &RegionName, spec: &ServiceSpec) -> u32 {
        let Some(bounds) = spec.regions.get(region) else { return 0 };
        let (least, most) = spec.bounds(*bounds);
        let needed = self.needed.get(region).filter(|_| spec.is_scaled());
        let needed = needed.map_or(least, |count| (*count).clamp(least, most));
        self.asked(region, *bounds).unwrap_or(needed)
    }

    /// The number of instances that an operator has set for a region.
    #[must_use]
    pub(crate) fn asked(&self, region: &RegionName, bounds: Scale) -> Option<u32> {
        self.scale.get(region).copied().filter(|count| (bounds.min..=bounds.max).contains(count))
    }
}

/// An immutable version of a service's specification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Revision {
    pub id: RevisionId,
    pub cluster: ClusterName,
    /// Counts up from 1 for each service.
    pub number: u64,
    pub spec: ServiceSpec,
    /// When it was created, ms since 1970.
    pub created_ms: u64,
    /// Whether its deploy failed. Its instances are then removed.
    pub failed: bool,
    /// Whether it was rolled back, or its release never took over. It runs again only if somebody names it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reverted: bool,
    /// The name of the token that deployed it.
    #[serde(default)]
    pub by: String,
    /// The ports at which a manifest has led visitors to it; `None` in the set is the main port. Unknown for a revision
    /// that an earlier version has replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_ports: Option<BTreeSet<Option<PortName>>>,
}

/// The desired state of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum PlacementState {
    Run,
    /// The instance finishes its open requests and then stops.
    Drain,
}

/// The assignment of an instance to a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Placement {
    pub instance: InstanceId,
    pub cluster: ClusterName,
    pub revision: RevisionId,
    pub region: RegionName,
    pub host: NodeName,
    pub state: PlacementState,
    /// When it was placed, ms since 1970.
    pub placed_ms: u64,
    /// When it entered its current state, ms since 1970.
    pub state_ms: u64,
    /// The value of [`Service::restart`] at the time of placement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<ObjectId>,
    /// Its [`VolumeSet`], if it has volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes: Option<ObjectId>,
}

/// A node that has joined.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Node {
    pub org: OrgName,
    pub name: NodeName,
    pub site: SiteName,
    pub region: RegionName,
    pub roles: Roles,
    /// The epoch of its record key; increases with each join.
    pub epoch: u64,
    /// When it joined, ms since 1970.
    pub joined_ms: u64,
    /// Whether it was removed. Its certificates are no longer renewed, and every node denies it.
    pub removed: bool,
}

/// What an operator has drained.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum DrainMarker {
    Node(NodeName),
    /// Every node of a region, including those that join later.
    Region(RegionName),
}

impl std::fmt::Display for DrainMarker {
    /// The form of the record's key: `node/NAME` or `region/NAME`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Node(name) => write!(f, "node/{name}"),
            Self::Region(name) => write!(f, "region/{name}"),
        }
    }
}

/// An operator's request that a node or region takes nothing new.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DrainRequest {
    pub what: DrainMarker,
    /// The name of the token that requested it.
    pub by: String,
    /// When it was requested, ms since 1970.
    pub since_ms: u64,
}

/// The saved answer to a change with an idempotency key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Idempotency {
    pub org: OrgName,
    /// The client's key, after the id of its token.
    pub key: String,
    /// SHA-256 of the request, in hex.
    pub request: String,
    pub status: u16,
    /// The answer's body, sealed and in base64, since it can contain a secret.
    pub sealed_body: String,
    /// When it expires, ms since 1970.
    pub expires_ms: u64,
}

/// A tenant of the platform. The organization `default` exists without being stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Org {
    pub id: ObjectId,
    pub org: OrgName,
    /// When it was created, ms since 1970.
    pub created_ms: u64,
    /// The name of the token that created it.
    pub by: String,
}

/// A change, and who made it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub(crate) struct AuditEntry {
    /// Counts up from 1 in each organization.
    pub seq: u64,
    /// When the change was made, ms since 1970.
    pub at_ms: u64,
    /// The organization whose log this is.
    pub org: String,
    /// The name of the person, token or node that made the change.
    pub by: String,
    /// The member's id, if a person who had signed in made it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// The token's id.
    pub token: String,
    /// The organization of the token or node.
    pub by_org: String,
    /// `read`, `deploy`, `admin` or `operator`; `node` for nodes.
    pub role: String,
    /// The request's method; for nodes, the name of the call; for people also `sign-in`, `sign-out` or `role`.
    pub method: String,
    /// The request's path, with parameters in braces.
    pub path: String,
    /// The values of the path's parameters, or the name of the created object.
    pub object: String,
    /// The app that was changed, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// The status of the answer.
    pub status: u16,
    /// The request's id.
    pub request_id: String,
    /// What changed, if that was easy to determine.
    pub detail: String,
}

/// The range of entries in an organization's audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AuditHead {
    pub org: OrgName,
    /// The oldest entry's number.
    pub first: u64,
    /// The next entry's number.
    pub next: u64,
}

macro_rules! stored {
    ($type:ident, $kind:literal, |$object:ident| $tail:expr $(, filed $under:expr)?) => {
        stored!($type, $kind, &'a str, |$object| $tail $(, filed $under)?);
    };
    ($type:ident, $kind:literal, $key:ty, |$object:ident| $tail:expr $(, filed $under:expr)?) => {
        impl StoredObject for $type {
            type Key<'a> = $key;
            const KIND: &'static str = $kind;
            fn key(&self) -> String {
                let $object = self;
                format!("{}/{}", $kind, $tail)
            }
            $(fn filed_under(&self) -> Option<String> {
                let $object = self;
                Some($under)
            })?
        }
    };
}

/// A key for TLS session tickets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TicketKey {
    /// When it was created, ms since 1970.
    pub created_ms: u64,
    /// The id and the key, sealed.
    pub sealed: String,
}

stored!(AddressList, "address-list", |o| o.tail());
stored!(OrgQuotas, "quotas", |o| o.org.to_string());
stored!(Suspension, "suspension", |o| o.org.to_string());
stored!(AppPurges, "purges", |o| format!("{}/{}", o.org, o.app));
stored!(App, "app", AppKey<'a>, |o| format!("{}/{}", o.org, o.app));
stored!(AppSource, "app-source", |o| Self::tail(&o.org, &o.app));
stored!(Checkpoint, "checkpoint", |o| Self::tail(&o.org, &o.app, &o.id));
stored!(Service, "service", &'a ClusterName, |o| o.cluster.to_string());
stored!(Revision, "revision", RevisionKey<'a>, |o| format!("{}/{}", o.cluster, o.id));
stored!(Deploy, "deploy", DeployKey<'a>, |o| format!("{}/{}", o.org, o.id));
stored!(Placement, "placement", |o| format!("{}/{}", o.cluster, o.instance));
stored!(ApiToken, "api-token", |o| format!("{}/{}", o.org, o.hash));
stored!(Member, "member", |o| o.tail());
stored!(Invitation, "invitation", |o| o.tail());
stored!(Session, "session", |o| o.tail());
stored!(CiTrust, "ci-trust", |o| format!("{}/{}", o.org, o.id));
stored!(JoinToken, "join-token", |o| format!("{}/{}", o.org, o.record.id));
stored!(Node, "node", |o| format!("{}/{}", o.org, o.name));
stored!(Domain, "domain", |o| format!("{}/{}", o.org, o.domain), filed format!("{}/", o.cluster));
stored!(AcmeAccount, "acme-account", |o| o.directory);
stored!(AcmeUsage, "acme-usage", |o| o.scope);
stored!(RetainedCertificate, "retained-certificate", |o| format!("{}/{}", o.org, o.domain));
stored!(ZoneCertificate, "zone-certificate", |o| o.domain);
stored!(PublicName, "public-name", |_o| Self::TAIL);
stored!(CertificateOrder, "certificate-order", |o| format!("{}/{}", o.org, o.domain));
stored!(DomainKey, "domain-key", |o| o.org.to_string());
stored!(DomainClaim, "domain-claim", |o| DomainClaim::tail(&o.domain));
stored!(DrainRequest, "drain", |o| o.what.to_string());
stored!(TicketKey, "ticket-key", |k| k.created_ms.to_string());
stored!(DnsZone, "dns-zone", |o| format!("{}/{}", o.org, o.domain));
stored!(ZoneKey, "zone-key", |_k| Self::TAIL);
stored!(Job, "job", |o| o.tail());
stored!(JobOutput, "job-output", |o| o.job);
stored!(Backups, "backups", |o| Self::tail(&o.cluster, &o.set));
stored!(VolumeSet, "volume-set", |o| Self::tail(&o.cluster, &o.id));
stored!(StoredSettings, "settings", |_o| Self::TAIL);
stored!(PlatformDefaults, "defaults", |_o| Self::TAIL);
stored!(AdminTokenHistory, "admin-token", |_o| Self::TAIL);
stored!(RestoreMarker, "restored", |_o| Self::TAIL);
stored!(ControlBackups, "control-backups", |_o| Self::TAIL);
stored!(Recovery, "recovery", |_o| Self::TAIL);
stored!(LostVolumes, "lost-volumes", |o| VolumeSet::tail(&o.cluster, &o.set));
stored!(PreviousSecret, "previous-secret", |o| Self::tail(o));
stored!(Secret, "secret", |o| Self::tail(&o.org, o.app.as_ref(), &o.name));
stored!(DailyUsage, "usage", |o| o.tail());
stored!(UsageCursor, "usage-cursor", |o| o.tail());
stored!(Event, "event", |o| o.tail());
stored!(Outages, "outages", |_o| Self::TAIL);
stored!(RetiredInstance, "retired-instance", |o| o.tail());
stored!(Org, "org", |o| format!("{}", o.org));
stored!(AuditEntry, "audit", |o| Self::tail(&o.org, o.seq));
stored!(AuditHead, "audit-head", |o| o.org.to_string());
stored!(Idempotency, "idempotency", |o| format!("{}/{}", o.org, o.key));

impl Org {
    /// The names of all organizations, `default` first.
    #[must_use]
    pub(crate) fn names(stored: Vec<Self>) -> Vec<OrgName> {
        [OrgName::default_org()].into_iter().chain(stored.into_iter().map(|org| org.org)).collect()
    }
}

impl AuditEntry {
    /// The tail of an entry's key.
    #[must_use]
    pub(crate) fn tail(org: &str, seq: u64) -> String {
        format!("{org}/{seq:020}")
    }
}

impl Placement {
    /// The key of the placement's and the instance's record: `host/instance`.
    #[must_use]
    pub(crate) fn record_key(&self) -> String {
        format!("{}/{}", self.host, self.instance)
    }

    /// The tail of the placement's key.
    #[must_use]
    pub(crate) fn tail(&self) -> String {
        format!("{}/{}", self.cluster, self.instance)
    }
}

impl Revision {
    /// The tail of a revision's key.
    #[must_use]
    pub(crate) fn tail(cluster: &ClusterName, id: &RevisionId) -> String {
        format!("{cluster}/{id}")
    }
}
