//! Events from changes of the store: deploys, releases, autoscaling, certificates and jobs.

use super::deploys;
use super::instances::ending;
use crate::state::store::keys::{DeployKey, RevisionKey};
use crate::state::store::objects::{
    App, CertificateOrder, Deploy, Domain, Event, EventKind, EventLevel, Job, Revision, Service,
};
use crate::state::store::{Store, StoredObject};
use atoll_model::RegionName;
use std::collections::BTreeMap;

/// Remembers of objects only what has no time of its own.
#[derive(Debug, Default)]
pub(super) struct ObjectWatcher {
    revision: Option<u64>,
    /// The counts that autoscaled services need.
    needed: BTreeMap<String, BTreeMap<RegionName, u32>>,
    /// The end of each domain's certificate.
    certificates: BTreeMap<String, u64>,
}

impl ObjectWatcher {
    pub(super) fn look(&mut self, store: &Store, now_ms: u64) -> Vec<Event> {
        let (revision, changed) = store.changed_since(self.revision.unwrap_or(u64::MAX));
        let is_first = self.revision.replace(revision).is_none();
        let mut events = Vec::new();
        for key in changed.map_or_else(|| all_keys(store), Vec::from_iter) {
            match key.split_once('/').unwrap_or_default() {
                (Deploy::KIND, tail) => events
                    .extend(store.get_raw(tail).iter().flat_map(|deploy| deploys::events(store, deploy))),
                (Service::KIND, tail) => {
                    let (before, service) =
                        (self.needed.remove(tail).unwrap_or_default(), store.get_raw::<Service>(tail));
                    let Some(service) = service else { continue };
                    if !is_first && before != service.needed {
                        events.extend(autoscaling(store, &service, before, now_ms));
                    }
                    events.extend(release(store, &service).into_iter().chain(kill(&service)));
                    if !service.needed.is_empty() {
                        self.needed.insert(tail.to_owned(), service.needed);
                    }
                }
                (Domain::KIND, tail) => {
                    events.extend(self.certificate(store, tail, now_ms).filter(|_| !is_first))
                }
                (CertificateOrder::KIND, tail) => events.extend(failed_order(store, tail, now_ms)),
                (Job::KIND, tail) => events.extend(store.get_raw(tail).and_then(failed_job)),
                _ => {}
            }
        }
        events
    }

    fn certificate(&mut self, store: &Store, tail: &str, now_ms: u64) -> Option<Event> {
        let before = self.certificates.remove(tail);
        let domain = store.get_raw::<Domain>(tail).filter(Domain::has_certificate)?;
        let not_after_ms = domain.certificate.not_after_ms;
        self.certificates.insert(tail.to_owned(), not_after_ms);
        let end = time::OffsetDateTime::from_unix_timestamp((not_after_ms / 1000) as i64).ok()?.date();
        let message = format!("{} has a new certificate, valid until {end}", domain.domain);
        (before != Some(not_after_ms)).then(|| {
            Event::of_service(&domain.cluster, now_ms, EventKind::Certificate, EventLevel::Info, &message)
        })
    }
}

/// Stands in for the changed keys when those are not known.
fn all_keys(store: &Store) -> Vec<String> {
    fn keys<T: StoredObject>(store: &Store) -> impl Iterator<Item = String> {
        store.tails::<T>("").into_iter().map(|tail| format!("{}/{tail}", T::KIND))
    }
    let apps = store.tails::<App>("").into_iter().filter_map(|tail| store.get_raw::<App>(&tail));
    let deploys = apps.map(|app| format!("{}/{}", Deploy::KIND, DeployKey(&app.org, &app.deploy)));
    deploys.chain(keys::<Service>(store)).chain(keys::<Domain>(store)).chain(keys::<Job>(store)).collect()
}

fn autoscaling(
    store: &Store,
    service: &Service,
    needed_before: BTreeMap<RegionName, u32>,
    now_ms: u64,
) -> Vec<Event> {
    let revision =
        service.target.as_ref().and_then(|id| store.get::<Revision>(RevisionKey(&service.cluster, id)));
    let Some(Revision { spec, .. }) = revision else { return Vec::new() };
    let before = Service { needed: needed_before, ..service.clone() };
    let event = |region: &RegionName| {
        let (from, to) = (before.wanted(region, &spec), service.wanted(region, &spec));
        let message = format!("autoscaled from {from} to {to}");
        let event = Event::of_service(&service.cluster, now_ms, EventKind::Scale, EventLevel::Info, &message);
        (from != to).then(|| Event { region: Some(region.clone()), ..event })
    };
    spec.regions.keys().filter_map(event).collect()
}

fn release(store: &Store, service: &Service) -> Option<Event> {
    let ended = service.ended.as_ref()?;
    let number = store.get::<Revision>(RevisionKey(&service.cluster, &ended.revision))?.number;
    let (level, message) = match ended.promoted {
        true => (EventLevel::Info, format!("revision {number} was promoted")),
        false => {
            (EventLevel::Warning, format!("the release of revision {number} was aborted: {}", ended.why))
        }
    };
    Some(Event::of_service(&service.cluster, ended.ended_ms, EventKind::Release, level, &message))
}

fn kill(service: &Service) -> Option<Event> {
    let kill = service.last_kill.as_ref()?;
    let line = kill.log_line();
    let event = Event::of_service(
        &service.cluster,
        kill.at_ms,
        EventKind::Kill,
        EventLevel::Warning,
        line.trim_start_matches("atoll: "),
    );
    Some(Event { region: Some(kill.region.clone()), instance: Some(kill.instance.clone()), ..event })
}

fn failed_order(store: &Store, tail: &str, now_ms: u64) -> Option<Event> {
    // The error stays in the order during the next attempt.
    let error = store.get_raw::<CertificateOrder>(tail).filter(|order| order.next_ms > now_ms)?.error?;
    let domain = store.get_raw::<Domain>(tail)?;
    let message = format!("{} got no certificate: {error}", domain.domain);
    Some(Event::of_service(&domain.cluster, now_ms, EventKind::Certificate, EventLevel::Warning, &message))
}

/// A failed release command is the failure of its deploy.
fn failed_job(job: Job) -> Option<Event> {
    let end = job.end.filter(|end| (end.status, end.signal) != (0, 0) && job.deploy.is_none())?;
    let what = if job.build.is_some() { "the build" } else { "the job" };
    let message = match end.why.is_empty() {
        true => format!("{what} {}", ending(end.status, end.signal)),
        false => format!("{what} failed: {}", end.why),
    };
    let event = Event::of_service(&job.cluster, end.at_ms, EventKind::Job, EventLevel::Warning, &message);
    Some(Event {
        service: Some(job.build.map_or(job.cluster.service, |build| build.service)),
        region: job.place.map(|place| place.region),
        instance: Some(job.id),
        ..event
    })
}
