//! The beginning and the end of a deploy.

use crate::state::store::Store;
use crate::state::store::objects::{Deploy, DeployState, Event, EventKind, EventLevel, Revision, Service};
use atoll_model::ServiceName;
use std::collections::BTreeSet;

pub(super) fn events(store: &Store, deploy: &Deploy) -> Vec<Event> {
    let event = |at_ms, kind, level, message: &str| Event {
        deploy: Some(deploy.id.clone()),
        ..Event::new(format!("{}/{}", deploy.org, deploy.app), at_ms, kind, level, message)
    };
    let (kind, what) = describe(store, deploy);
    let start = Event {
        by: Some(deploy.by.clone()),
        source: deploy.source.clone(),
        ..event(deploy.started_ms, kind, EventLevel::Info, &what)
    };
    let end = match deploy.state {
        DeployState::Running | DeployState::Serving => None,
        DeployState::Done => {
            let seconds = deploy.state_ms.saturating_sub(deploy.started_ms).div_ceil(1000);
            Some(event(
                deploy.state_ms,
                EventKind::DeployDone,
                EventLevel::Info,
                &format!("done in {seconds} s"),
            ))
        }
        state @ (DeployState::RolledBack | DeployState::Failed) => {
            let cause = deploy.cause.clone().unwrap_or_default();
            let outcome = if state == DeployState::Failed { "failed" } else { "failed and was rolled back" };
            let message = format!("{outcome}: {}", cause.message);
            let failure = event(deploy.state_ms, EventKind::DeployFailed, EventLevel::Error, &message);
            Some(Event { service: cause.service, region: cause.region, instance: cause.instance, ..failure })
        }
    };
    [start].into_iter().chain(end).collect()
}

fn describe(store: &Store, deploy: &Deploy) -> (EventKind, String) {
    if deploy.delete {
        return (EventKind::Delete, "the app is deleted".to_owned());
    }
    let cluster = |service: &ServiceName| format!("{}/{}/{service}", deploy.org, deploy.app);
    let changed = deploy.services.iter().filter(|(_, change)| change.from != change.to);
    let mut parts: Vec<String> = changed
        .map(|(name, change)| {
            match change.to.as_ref().map(|id| store.get_raw::<Revision>(&format!("{}/{id}", cluster(name)))) {
                Some(Some(revision)) => format!("{name} to revision {}", revision.number),
                Some(None) => format!("{name} to a new revision"),
                None => format!("{name} is removed"),
            }
        })
        .collect();
    parts.extend(deploy.hosts_before.as_ref().map(|_| "the settings of its domains".to_owned()));
    let kind = match () {
        () if deploy.rollback.is_some() => EventKind::Rollback,
        () if parts.is_empty() && !deploy.scale_before.is_empty() => EventKind::Scale,
        () if parts.is_empty() && !deploy.restart_before.is_empty() => EventKind::Restart,
        () => EventKind::Deploy,
    };
    parts.extend(deploy.restart_before.keys().map(|name| format!("{name} gets new instances")));
    for (name, before) in &deploy.scale_before {
        // A later deploy, or this one's failure, may have changed the scale again.
        let now = store.get_raw::<Service>(&cluster(name)).map(|service| service.scale).unwrap_or_default();
        let regions: BTreeSet<_> = before.keys().chain(now.keys()).collect();
        let counts =
            regions.into_iter().filter(|region| before.get(*region) != now.get(*region)).map(|region| {
                match now.get(region) {
                    Some(count) => format!("{name} to {count} in {region}"),
                    None => format!("{name} to the manifest's count in {region}"),
                }
            });
        parts.push(counts.reduce(|all, next| format!("{all}, {next}")).unwrap_or_else(|| name.to_string()));
    }
    (kind, if parts.is_empty() { "no change".to_owned() } else { parts.join(", ") })
}
