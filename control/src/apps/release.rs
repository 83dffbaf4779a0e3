//! Releases that go on beside the previous revision: their steps, and how they end.
//!
//! A deploy that begins a release leaves the service's target alone. It is done when the new revision has its first share of the
//! requests; the release goes on by itself. When the new revision takes over, that is a deploy of its own.

use super::{Context, collect, history, purges, records};
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{EndedRelease, Release, Revision, Service};
use crate::state::store::{Change, StoreError};
use atoll_model::{ClusterName, RegionName, RevisionId, Scale, ServiceSpec, Share};
use std::collections::BTreeMap;

/// Counts the time of open pages from the end of the deploy: until then, the previous revision still makes new ones.
pub(crate) fn begin_pages(service: &mut Service, now_ms: u64) {
    for pages in service.pages.iter_mut().filter(|pages| pages.until_ms == u64::MAX) {
        pages.until_ms = now_ms.saturating_add(pages.ttl_ms);
    }
}

/// Ends the revisions whose pages have been open for long enough.
pub(crate) fn end_pages(
    change: &mut Change<'_>,
    context: &Context,
    cluster: &ClusterName,
) -> Result<(), StoreError> {
    publish(change, context, cluster)?;
    collect(change, &cluster.org, &cluster.app)
}

/// How many instances a release's revision needs in each region for its share. `now`: the regions of the revision before, which are
/// the only ones where shares can be kept.
pub(crate) fn scale(
    service: &Service,
    release: &Release,
    spec: &ServiceSpec,
    now: &BTreeMap<RegionName, Scale>,
) -> BTreeMap<RegionName, u32> {
    let regions = &spec.regions;
    let step = release.step.unwrap_or(0) + usize::from(release.grows);
    let share = spec.release.steps().get(step).map_or(Share::ALL, |step| step.share);
    let is_shared = regions.keys().any(|region| now.contains_key(region));
    let may = |region: &RegionName| !is_shared || now.contains_key(region);
    let first = spec.release.first_region.as_ref().filter(|first| step == 0 && may(first));
    let is_here = |region: &RegionName| may(region) && first.is_none_or(|first| first == region);
    let counted = regions.keys().filter(|region| is_here(region)).map(|region| {
        let all = service.wanted(region, spec);
        (region.clone(), share.of(all).max(1).min(all))
    });
    counted.collect()
}

pub(super) fn revision(change: &Change<'_>, service: &Service, id: &RevisionId) -> Option<Revision> {
    change.get::<Revision>(RevisionKey(&service.cluster, id))
}

pub(super) fn publish(
    change: &mut Change<'_>,
    context: &Context,
    cluster: &ClusterName,
) -> Result<(), StoreError> {
    records::publish(change, context, &cluster.org, &cluster.app).map(|_| ())
}

/// Begins the first step, once the deploy's instances serve.
pub(crate) fn begin_steps(service: &mut Service, now_ms: u64) {
    if let Some(release) = service.release.as_mut().filter(|release| release.step.is_none()) {
        release.step = Some(0);
        release.step_ms = now_ms;
    }
}

/// Ends a release without a verdict, because other revisions are deployed.
pub(crate) fn give_up(
    change: &mut Change<'_>,
    service: &mut Service,
    now_ms: u64,
    why: &str,
) -> Result<(), StoreError> {
    let Some(Release { revision, .. }) = service.release.take() else { return Ok(()) };
    // Somebody may name the release's own revision, which then takes over.
    if service.target.as_ref() != Some(&revision) {
        let ClusterName { org, app, service: name } = &service.cluster;
        history::set_reverted(change, (org, app), &[(name.clone(), revision.clone())], true)?;
        purges::of_revisions(change, (org, app), vec![revision.clone()], false, now_ms)?;
    }
    service.ended = Some(EndedRelease { revision, ended_ms: now_ms, promoted: false, why: why.to_owned() });
    Ok(())
}

/// Whether the deploy began the release of this revision.
pub(crate) fn is_released(service: &Service, revision: Option<&RevisionId>) -> bool {
    service.release.as_ref().is_some_and(|release| Some(&release.revision) == revision)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::super::revision_shares::shares;
    use super::*;
    use crate::state::store::Store;
    use crate::state::store::objects::{Placement, PlacementState};
    use atoll_model::{InstanceId, ObjectId, ServiceSpec};

    fn id(number: u64) -> RevisionId {
        RevisionId::from_parts(number, 0)
    }

    /// The numbers of the revisions that get no requests, in a service that wants three instances. `running`: how many there are of
    /// each revision. 1 and 3 run the same; 2 has failed.
    async fn without_requests(target: u64, current: u64, running: &[(u64, u32)]) -> Vec<u64> {
        let folder = tempfile::tempdir().unwrap();
        let (store, _feed) = Store::open(folder.path(), 0).unwrap();
        let cluster: ClusterName = "default/shop/web".parse().unwrap();
        let running = running.to_vec();
        let shares = store.change(move |change| {
            for number in 1..=4 {
                let run = vec![format!("program-{}", if number == 3 { 1 } else { number })];
                let regions = [("fra".parse().unwrap(), Scale { min: 3, max: 3 })].into();
                change.put(&Revision {
                    id: id(number),
                    cluster: cluster.clone(),
                    number,
                    spec: ServiceSpec { run, regions, ..ServiceSpec::default() },
                    created_ms: 0,
                    failed: number == 2,
                    reverted: false,
                    public_ports: None,
                    by: String::new(),
                })?;
            }
            for (revision, count) in running {
                for n in 0..count {
                    change.put(&Placement {
                        instance: InstanceId::from_parts(revision, n.into()),
                        cluster: cluster.clone(),
                        revision: id(revision),
                        region: "fra".parse().unwrap(),
                        host: "fra1-host".parse().unwrap(),
                        state: PlacementState::Run,
                        placed_ms: 0,
                        state_ms: 0,
                        restart: None,
                        volumes: None,
                    })?;
                }
            }
            let service = Service {
                id: ObjectId::from_parts(0, 0),
                cluster: cluster.clone(),
                target: Some(id(target)),
                current: Some(id(current)),
                scale: BTreeMap::new(),
                needed: BTreeMap::new(),
                restart: None,
                kept: Vec::new(),
                pages: Vec::new(),
                release: None,
                ended: None,
                scheduled_ms: None,
                region_map: Default::default(),
                withdraws_assets: None,
                last_kill: None,
            };
            Ok::<_, StoreError>(shares(change, &service))
        });
        let (shares, _version) = shares.await.unwrap();
        assert!(shares.iter().all(|share| share.hundredths == 0));
        (1..=4)
            .filter(|number| shares.iter().any(|share| share.revision == id(*number).to_string()))
            .collect()
    }

    #[tokio::test]
    async fn only_what_is_not_needed_gets_no_requests() {
        let none: Vec<u64> = Vec::new();
        assert_eq!(without_requests(1, 1, &[(1, 3)]).await, none);
        assert_eq!(without_requests(4, 1, &[(1, 2), (4, 1)]).await, none, "a deploy goes on");
        assert_eq!(without_requests(3, 3, &[(1, 3)]).await, none, "they run the same");
        assert_eq!(without_requests(1, 1, &[(1, 3), (2, 1)]).await, [2], "a release was ended");
        assert_eq!(
            without_requests(1, 1, &[(1, 1), (2, 2)]).await,
            none,
            "a deploy was undone: all are needed"
        );
    }
}
