//! What an instance has of its host: limits and volumes.

use crate::app::{ContainerSettings, Service, Volume};
use crate::notes::Notes;
use crate::{DeployedApp, DeployedVolume, names};
use atoll_model::names::NAME_BYTES_MAX;
use atoll_model::{Resources, Volume as Folder};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// Folders that each container has.
const TAKEN: [&str; 2] = ["/tmp", "/run/secrets"];

/// Where buildpacks and the usual Dockerfiles put an app's files.
const APP_FOLDERS: [&str; 6] =
    ["/app/", "/workspace/", "/code/", "/rails/", "/usr/src/app/", "/var/www/html/"];

/// Fits limits and volumes to whether the service is a container.
pub(super) fn settle(service: &mut Service, deployed: Option<&DeployedApp>, notes: &mut Notes) {
    if service.container.is_none() && std::mem::take(&mut service.settings) != ContainerSettings::default() {
        let what = "it runs without a container, so it has no mounts, user, working folder or stop signal of its own";
        notes.lost(service.line, &service.host, what);
    }
    if let Some(limits) = &mut service.limits {
        if service.container.is_some() {
            keep_valid(&mut limits.resources);
        } else {
            let what = "limits of a program without a container need a host that separates programs: add `resources` if yours do";
            notes.lost(limits.line, &limits.key, what);
            service.limits = None;
        }
    }
    let mut volumes = std::mem::take(&mut service.volumes);
    if let Some(volume) = volumes.get(Folder::COUNT_MAX) {
        let what = format!("a service has at most {} volumes: the others are left out", Folder::COUNT_MAX);
        notes.todo(volume.line, &volume.key, what);
    }
    volumes.truncate(Folder::COUNT_MAX);
    name_volumes(&mut volumes, &service.name, deployed, notes);
    let mut paths = BTreeSet::from(TAKEN.map(str::to_owned));
    for volume in volumes {
        let mut path = volume.path.trim_end_matches('/').to_owned();
        let in_app = APP_FOLDERS.iter().find_map(|folder| path.strip_prefix(folder)).map(str::to_owned);
        let in_app = in_app.filter(|relative| Folder::path_fault_for(relative, false).is_none());
        if let Some(relative) = in_app.filter(|_| service.container.is_none()) {
            path = relative;
        } else if service.container.is_none() {
            path.clear();
            let variable = format!("VOLUME_{}", volume.name.to_uppercase().replace('-', "_"));
            let what =
                format!("the program gets the path of this volume in ${variable}, not at a place of its own");
            let (line, key) = (volume.line, volume.key.clone());
            service.todo(line, &key, what, notes);
        } else if Folder::path_fault(&path).is_some() || !paths.insert(path.clone()) {
            let what =
                "no volume can be at this path of the container, so files there are lost when it is replaced";
            match path.as_str() {
                "/tmp" => notes.lost(volume.line, &volume.key, what),
                _ => notes.todo(volume.line, &volume.key, what),
            }
            continue;
        }
        service.volumes.push(Volume { path, ..volume });
    }
    service.has_one_region |= !service.volumes.is_empty();
    if !service.volumes.is_empty() && service.strategy == Some("bluegreen") {
        service.strategy = None;
        let what = "a deploy replaces instances with volumes one by one: two can't share one";
        notes.lost(service.line, "strategy", what);
    }
}

/// Gives each volume a name that no other one of the service has. The name identifies the data, so a deployed volume
/// keeps it: by its source, as under Compose, or else by its path. The order of the volumes decides nothing.
fn name_volumes(volumes: &mut [Volume], service: &str, deployed: Option<&DeployedApp>, notes: &mut Notes) {
    let all = deployed.iter().flat_map(|app| &app.volumes);
    let deployed =
        Vec::from_iter(all.filter(|((owner, _), _)| owner == service).map(|((_, path), old)| (path, old)));
    let by_source = |volume: &Volume| {
        let (_, old) = deployed.iter().find(|(_, old)| old.source.as_ref() == Some(&volume.source))?;
        Some(old.name.clone())
    };
    let by_path = |volume: &Volume| {
        let (_, old) = deployed.iter().find(|(path, _)| *path == volume.path.trim_end_matches('/'))?;
        let is_other_folder =
            volume.name == volume.path && old.source.as_deref().is_some_and(Volume::is_folder);
        (is_other_folder || candidates(volume).any(|name| name == old.name)).then(|| old.name.clone())
    };
    let mut order =
        Vec::from_iter(volumes.iter_mut().map(|volume| (by_source(volume), by_path(volume), volume)));
    order.sort_by_cached_key(|(by_source, by_path, volume)| {
        let is_unnamed = volume.name == volume.path;
        (by_source.is_none(), by_path.is_none(), is_unnamed, volume.name.clone(), volume.path.clone())
    });
    let mut taken = BTreeSet::new();
    for (by_source, by_path, volume) in order {
        // A new volume must not get the data of another source.
        let may_be_same = |old: &DeployedVolume| old.source.is_none() && volume.name != volume.path;
        let is_free = |name: &String| deployed.iter().all(|(_, old)| old.name != *name || may_be_same(old));
        let mut names = by_source.into_iter().chain(by_path).chain(candidates(volume).filter(is_free));
        volume.name = names.find(|name| taken.insert(name.clone())).unwrap_or_default();
        let old = deployed.iter().find(|(_, old)| old.name == volume.name);
        if let Some(source) =
            old.and_then(|(_, old)| old.source.as_ref()).filter(|old| **old != volume.source)
        {
            let what = format!(
                "{} keeps the data that it had from `{source}`, as if that was renamed; a named volume with a new name \
                 starts empty",
                volume.path
            );
            notes.lost(volume.line, &volume.key, what);
        }
    }
}

/// The names that a volume may get, the best first: enough for a service's volumes, and its deployed ones.
fn candidates(volume: &Volume) -> impl Iterator<Item = String> + use<> {
    let chars_max = NAME_BYTES_MAX - 3;
    let from_path = || names::name(&volume.path, chars_max);
    let base = names::name(&volume.name, chars_max).or_else(from_path).unwrap_or_else(|| "data".to_owned());
    (1..=2 * Folder::COUNT_MAX)
        .map(move |number| if number == 1 { base.clone() } else { format!("{base}-{number}") })
}

fn keep_valid(resources: &mut Resources) {
    fn clamp<T: Copy + Ord>(value: &mut Option<T>, range: &RangeInclusive<T>) {
        *value = value.map(|value| value.clamp(*range.start(), *range.end()));
    }
    clamp(&mut resources.cpu_millis, &Resources::CPU_MILLIS);
    clamp(&mut resources.memory_bytes, &Resources::MEMORY_BYTES);
    clamp(&mut resources.processes, &Resources::PROCESSES);
}
