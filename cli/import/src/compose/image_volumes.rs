//! The folders that databases' images declare as a `VOLUME`. Compose keeps such a folder from one container to the next,
//! also if the file does not name it.

use super::{Draft, images, ports};
use crate::app::Volume;
use crate::folder::{is_within, join};
use crate::notes::Notes;

/// The options by which PostgreSQL, MySQL and MongoDB are given another data folder.
const FOLDER_OPTIONS: [&str; 3] = ["-D", "--datadir", "--dbpath"];

/// The data folder that a database's command names.
fn named_in_command(draft: &Draft) -> Option<String> {
    let words: Vec<&str> = draft.effective_words().flat_map(|word| word.split([' ', '='])).collect();
    let is_folder = |pair: &&[&str]| FOLDER_OPTIONS.contains(&pair[0]) && pair[1].starts_with('/');
    words.windows(2).rfind(is_folder).map(|pair| join("/", pair[1]))
}

pub(super) fn settle(draft: &mut Draft, notes: &mut Notes) {
    add_volumes(draft, notes);
    // Sentinel knows a server by its address, which only a service that stops first has for both its name and its calls.
    if ports::is_redis(draft) && draft.service.volumes.is_empty() {
        draft.service.strategy = Some("immediate");
    }
}

/// Gives a database volumes for its data, where it has none.
fn add_volumes(draft: &mut Draft, notes: &mut Notes) {
    let declared = draft.dockerfile.as_ref().map(|stage| stage.volumes.clone()).unwrap_or_default();
    let is_store = ports::of_store(draft).is_some();
    if let Some(folder) = draft.base_image().filter(|_| is_store).as_deref().and_then(images::data_folder) {
        let own = named_in_command(draft).or_else(|| draft.variable("PGDATA").map(|path| join("/", path)));
        match own.filter(|own| !is_within(own, folder.path) || !folder.is_certain) {
            Some(own) if mounts(draft).any(|mounted| is_within(&own, mounted)) => {}
            Some(own) => {
                let path = declared.iter().find(|path| is_within(&own, path)).unwrap_or(&own);
                add_volume(draft, path, !own.contains('$'), notes);
            }
            // A volume above the folder does not help, since the engine mounts an anonymous one over it.
            None if mounts(draft).any(|mounted| is_within(mounted, folder.path)) => {}
            None => add_volume(draft, folder.path, folder.is_certain, notes),
        }
    }
    for path in declared.iter().filter(|path| *path != "/tmp") {
        if mounts(draft).any(|mounted| is_within(mounted, path)) {
            continue;
        }
        if is_store {
            add_volume(draft, path, true, notes);
        } else {
            let what = format!(
                "unlike under Compose, its Dockerfile's `VOLUME {path}` is emptied at each restart: list it in `volumes` \
                 to keep it"
            );
            notes.lost(draft.service.line, &draft.key_of("volumes"), what);
        }
    }
}

fn mounts(draft: &Draft) -> impl Iterator<Item = &String> {
    draft.service.volumes.iter().map(|volume| &volume.path).chain(&draft.service.settings.tmpfs)
}

fn add_volume(draft: &mut Draft, path: &str, is_certain: bool, notes: &mut Notes) {
    let service = &draft.service;
    let (line, key) = (service.line, draft.key_of("volumes"));
    let is_uploaded = service.settings.mounts.iter().any(|mount| mount.path == path);
    if is_uploaded || !is_certain || service.volumes.iter().any(|volume| volume.owner.is_some()) {
        let what = "unlike under Compose, its data is lost at each restart: give it a volume at its image's `VOLUME`";
        return notes.lost(line, &key, what);
    }
    notes.assumed(line, &key, format!("it gets a volume at {path}, where it keeps its data"));
    draft.service.volumes.push(Volume {
        line,
        key,
        name: path.to_owned(),
        path: path.to_owned(),
        source: String::new(),
        owner: None,
        is_read_only: false,
    });
}
