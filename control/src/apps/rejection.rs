//! Why a deploy is not accepted.

use super::fault::Fault;
use super::over_quota::OverQuota;
use super::suspension::OrgSuspended;
use crate::state::store::StoreError;
use atoll_model::{AppName, ObjectId, RegionName, Scale, ServiceName};

/// Why a deploy was not accepted.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum DeployRejection {
    #[error("the app cannot be deployed as it is")]
    Invalid(Vec<Fault>),
    #[error(
        "deploy {0} of this app is running: wait until it has ended, or end it with `atoll deploy --cancel`"
    )]
    Running(ObjectId),
    #[error("the app is being removed by deploy {0}: wait until it is gone")]
    Removing(ObjectId),
    #[error(
        "deploy {0} rolls an aborted release back, and can't be cancelled: a new deploy can take its place"
    )]
    Irreversible(ObjectId),
    #[error(
        "the data of {0} is not restored and scrubbed yet: wait until its deploy has ended; if that has failed, the \
         preview is gone in a moment"
    )]
    Unscrubbed(AppName),
    /// A preview's name is in use for other data.
    #[error("{0}")]
    HasOtherData(String),
    /// A service would run without the data in its volumes, and nobody has confirmed that.
    #[error("nothing was changed: {0}. To accept that, add `--leave-data` (`leave_data=true`)")]
    LeavesData(String),
    #[error(
        "the previous code serves beside a release, and `{0}` decides who may reach it: keep that service until the \
         release is promoted"
    )]
    RemovesAuthorizer(ServiceName),
    #[error("no deploy of {0} is under way")]
    NotDeploying(AppName),
    /// Another organization has an app of this name.
    #[error(
        "the name `{0}` is taken on this platform: choose another one for the app, as `app` in its manifest"
    )]
    NameTaken(AppName),
    #[error("there is no app `{0}`")]
    NoApp(AppName),
    #[error("app {app} has no service `{service}`; it has {}", listed(known))]
    NoService {
        app: AppName,
        /// The name that was asked for.
        service: ServiceName,
        /// The services that the app has.
        known: Vec<String>,
    },
    #[error(
        "{0} has no earlier deploy to go back to; `atoll revisions {0}` lists the revisions that can run"
    )]
    NoCheckpoint(AppName),
    /// A rollback would bring back only a part of what it names.
    #[error("nothing was rolled back: {0}")]
    NotRestorable(String),
    /// A revision number was given without a service, though each service counts its own revisions.
    #[error("each service of {app} counts its own revisions: say which one, {}", listed(services))]
    WhichService { app: AppName, services: Vec<String> },
    #[error(
        "no such revision of {service} is kept; `atoll revisions` lists those that can run: {}",
        listed(known)
    )]
    NoRevision {
        service: ServiceName,
        /// Revisions that can run.
        known: Vec<u64>,
    },
    #[error(
        "{service} has no earlier revision to go back to; `atoll revisions` lists those that can run: {}",
        listed(known)
    )]
    NoEarlierRevision { service: ServiceName, known: Vec<u64> },
    #[error(
        "revision {number} of {service} failed when it was deployed; those that can run are {}",
        listed(known)
    )]
    RevisionFailed {
        service: ServiceName,
        /// The revision that was asked for.
        number: u64,
        /// Revisions that can run.
        known: Vec<u64>,
    },
    #[error(
        "{service} does not run in region {region}, only in {}; add `{region}` under `[regions]` of its manifest and deploy",
        listed(known)
    )]
    NotInRegion {
        service: ServiceName,
        /// The region that was asked for.
        region: RegionName,
        /// The regions where it runs.
        known: Vec<String>,
    },
    /// The manifest's bounds exclude the number of instances.
    #[error(
        "{service} runs between {} and {} instances in {region}, so not {asked}; to change that, set `{region} = {{ min = …, max = … }}` under `[regions]` of its manifest and deploy",
        bounds.min, bounds.max
    )]
    OutOfBounds {
        service: ServiceName,
        region: RegionName,
        /// The number that was asked for.
        asked: u32,
        /// The manifest's bounds for the region.
        bounds: Scale,
    },
    /// The deploy would remove many services, and nobody confirmed that.
    #[error("it removes {removed} of {total} services of the app: confirm that with `?confirm={removed}`")]
    MassRemoval {
        /// Services that would be removed.
        removed: usize,
        /// Services that the app has now.
        total: usize,
    },
    #[error(transparent)]
    Quota(#[from] OverQuota),
    #[error(transparent)]
    Suspended(#[from] OrgSuspended),
    #[error(transparent)]
    Store(#[from] StoreError),
}

fn listed(items: &[impl ToString]) -> String {
    match items {
        [] => "none".to_owned(),
        items => items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
    }
}
