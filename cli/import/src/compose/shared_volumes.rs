//! Volumes that several services mount. One of them becomes the owner, and the others mount them from it.

use super::{Draft, order};
use crate::DeployedApp;
use crate::app::{Mount, Volume};
use crate::folder::is_within;
use crate::notes::Notes;
use std::cmp::Reverse;

pub(super) fn settle(drafts: &mut [Draft], deployed: Option<&DeployedApp>, notes: &mut Notes) {
    for at in 0..drafts.len() {
        let owner = owner_for(drafts, at, deployed)
            .filter(|owner| *owner != at)
            .map(|owner| drafts[owner].service.name.clone());
        for volume in &mut drafts[at].service.volumes {
            volume.owner.clone_from(&owner);
            if let Some(owner) = &owner {
                let what = format!(
                    "the volume belongs to `{owner}`, which starts first, and whose image alone fills a new volume"
                );
                notes.assumed(volume.line, &volume.key, what);
            } else if volume.is_read_only {
                notes.lost(volume.line, &volume.key, "the volume is writable");
            }
        }
    }
    refuse_unshared(drafts, deployed, notes);
    note_uploaded_copies(drafts, notes);
    note_start_order(drafts, notes);
}

/// Names a volume's folder that lies within or around one that another service gets as an upload. That is no refusal: a
/// service often mounts the whole project, and never reads the database's folder in it.
fn note_uploaded_copies(drafts: &[Draft], notes: &mut Notes) {
    for draft in drafts {
        let owned = draft.service.volumes.iter().filter(|one| one.owner.is_none() && !one.source.is_empty());
        for Volume { source, line, key, .. } in owned.take(atoll_model::Volume::COUNT_MAX) {
            let is_nested = |mount: &&Mount| {
                mount.source != *source
                    && (is_within(source, &mount.source) || is_within(&mount.source, source))
            };
            let mut others = drafts.iter().map(|other| &other.service);
            let reader = others.find_map(|other| {
                let lacks_volume = other.volumes.iter().all(|volume| volume.source != *source);
                Some((&other.name, other.settings.mounts.iter().find(is_nested).filter(|_| lacks_volume)?))
            });
            if let Some((name, mount)) = reader {
                let what = format!(
                    "`{name}` gets an uploaded copy of `{}`, and never sees what is written to `{source}`: to share \
                     those files, mount one named volume in both",
                    mount.source
                );
                notes.lost(*line, key, what);
            }
        }
    }
}

/// Names an owner that depends on a user of its volumes, which works under Compose.
fn note_start_order(drafts: &[Draft], notes: &mut Notes) {
    let shares_with = |draft: &Draft, owner: &Draft| {
        draft.service.volumes.iter().any(|volume| volume.owner.as_ref() == Some(&owner.service.name))
    };
    for draft in drafts {
        let needed =
            order::needs(drafts, draft).map(|needed| &drafts[needed]).find(|other| shares_with(other, draft));
        if let Some(other) = needed {
            let what = format!(
                "it owns the volumes, so it starts before `{}`: it must wait for that service instead of exiting",
                other.service.name
            );
            notes.lost(draft.service.line, &draft.key_of("depends_on"), what);
        }
    }
}

fn has_replicas(draft: &Draft) -> bool {
    draft.service.scale.is_some_and(|(_, max)| max > 1)
}

/// The best service that mounts all volumes of the one at `at`, which may be that one itself.
fn owner_for(drafts: &[Draft], at: usize, deployed: Option<&DeployedApp>) -> Option<usize> {
    let service = &drafts[at].service;
    let candidates = drafts.iter().enumerate().filter(|(position, other)| {
        let mounts = |volume: &Volume| {
            !volume.source.is_empty() && other.service.volumes.iter().any(|own| own.source == volume.source)
        };
        service.volumes.iter().all(mounts) && !has_replicas(other) && !order::is_one_off(drafts, *position)
    });
    let best = candidates.max_by_key(|(position, candidate @ Draft { service: other, .. })| {
        // The data of a deployed owner would stay behind.
        let has_data = deployed.is_some_and(|app| app.volume_owners.contains(&other.name));
        let writable = other.volumes.iter().filter(|volume| !volume.is_read_only).count();
        let dependents = drafts
            .iter()
            .filter(|draft| order::needs(drafts, draft).any(|needed| needed == *position))
            .count();
        let keeps_running = other.listens || candidate.always_restarts();
        (has_data, other.volumes.len(), writable, dependents, keeps_running, Reverse(&other.name))
    });
    best.map(|(position, _)| position)
}

/// Tells of data that containers share under Compose, and would not share here.
fn refuse_unshared(drafts: &[Draft], deployed: Option<&DeployedApp>, notes: &mut Notes) {
    let all = drafts.iter().flat_map(|draft| draft.service.volumes.iter().map(move |volume| (draft, volume)));
    let named = all.filter(|(_, volume)| !volume.source.is_empty());
    let named = Vec::from_iter(named.take(atoll_model::app::SERVICES_MAX * atoll_model::Volume::COUNT_MAX));
    let mut refused = Vec::new();
    for (draft, Volume { source, owner, line, key, .. }) in &named {
        let overlaps = named.iter().any(|(user, other)| {
            user.key != draft.key
                && other.owner.is_none()
                && (is_within(&other.source, source) || is_within(source, &other.source))
        });
        let is_uploaded = drafts
            .iter()
            .flat_map(|other| &other.service.settings.mounts)
            .any(|mount| mount.source == *source);
        let is_twice = draft.service.volumes.iter().filter(|other| other.source == *source).count() > 1;
        if is_uploaded && owner.is_none() {
            let why = "another service mounts this folder read-only, and would get an uploaded copy that never changes: \
                       use a named volume in both";
            notes.todo(*line, key, format!("these would share no files: {why}"));
        } else if is_twice || (owner.is_none() && (overlaps || has_replicas(draft))) {
            refused.push((&draft.service.name, *line, key));
        }
    }
    let has_data = |name: &&String| deployed.is_some_and(|app| app.volume_owners.contains(*name));
    let mut owners = Vec::from_iter(refused.iter().map(|(name, ..)| *name).filter(has_data));
    owners.dedup();
    let fix = match owners[..] {
        [first, second, ..] => format!(
            "`{first}` and `{second}` have their data in volumes of their own, and a service can mount those of only \
             one: add a service for each"
        ),
        [owner] => format!(
            "use named volumes, and let `{owner}`, which has the data, run without replicas and mount every volume of \
             the services that share any, each once"
        ),
        [] => "use named volumes, and let one service without replicas mount every volume of those that share any, each once"
            .to_owned(),
    };
    for (_, line, key) in refused {
        notes.todo(line, key, format!("these would share no files: {fix}"));
    }
}
