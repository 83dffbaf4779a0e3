//! What an instance has of its host: limits and volumes.

use crate::app::{ContainerSettings, Service, Volume};
use crate::notes::Notes;
use crate::{DeployedApp, names};
use atoll_model::names::NAME_BYTES_MAX;
use atoll_model::{Resources, Volume as Folder};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// Folders that each container has.
const TAKEN: [&str; 2] = ["/tmp", "/run/secrets"];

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
    name_volumes(&mut volumes, &service.name, deployed);
    let mut paths = BTreeSet::from(TAKEN.map(str::to_owned));
    for volume in volumes {
        let path = volume.path.trim_end_matches('/').to_owned();
        if service.container.is_none() {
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

/// Gives each volume a name that no other one of the service has. The name identifies the data, so the order of the
/// volumes must not decide which of them gets a number.
fn name_volumes(volumes: &mut [Volume], service: &str, deployed: Option<&DeployedApp>) {
    let deployed_name = |volume: &Volume| {
        let name =
            deployed?.volumes.get(&(service.to_owned(), volume.path.trim_end_matches('/').to_owned()))?;
        candidates(volume).find(|candidate| candidate == name)
    };
    let mut order = Vec::from_iter(volumes.iter_mut().map(|volume| (deployed_name(volume), volume)));
    order.sort_by_cached_key(|(kept, volume)| {
        (kept.is_none(), volume.name == volume.path, volume.name.clone(), volume.path.clone())
    });
    let mut taken = BTreeSet::new();
    for (kept, volume) in order {
        let name = kept.into_iter().chain(candidates(volume)).find(|name| taken.insert(name.clone()));
        volume.name = name.unwrap_or_default();
    }
}

/// The names that a volume may get, the best first: as many as a service has volumes.
fn candidates(volume: &Volume) -> impl Iterator<Item = String> + use<> {
    let chars_max = NAME_BYTES_MAX - 3;
    let from_path = || names::name(&volume.path, chars_max);
    let base = names::name(&volume.name, chars_max).or_else(from_path).unwrap_or_else(|| "data".to_owned());
    (1..=Folder::COUNT_MAX)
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
