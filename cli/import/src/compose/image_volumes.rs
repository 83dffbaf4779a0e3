//! The folders that databases' images declare as a `VOLUME`. Compose keeps such a folder from one container to the next,
//! also if the file does not name it.

use super::{Draft, images, ports};
use crate::app::{Setting, Volume};
use crate::folder::{is_within, join};
use crate::notes::Notes;

/// The options by which PostgreSQL, MySQL and MongoDB are given another data folder.
const FOLDER_OPTIONS: [&str; 3] = ["-D", "--datadir", "--dbpath"];

/// The data folder that a database's command names.
fn named_in_command(draft: &Draft) -> Option<String> {
    let words: Vec<&str> = draft.words().flat_map(|word| word.split([' ', '='])).collect();
    let is_folder = |pair: &&[&str]| FOLDER_OPTIONS.contains(&pair[0]) && pair[1].starts_with('/');
    words.windows(2).rfind(is_folder).map(|pair| join("/", pair[1]))
}

pub(super) fn settle(draft: &mut Draft, notes: &mut Notes) {
    add_volume(draft, notes);
    // Sentinel knows a server by its address, which only a service that stops first has for both its name and its calls.
    if ports::is_redis(draft) && draft.service.volumes.is_empty() {
        draft.service.strategy = Some("immediate");
    }
}

/// Gives a database a volume for its data if it has none there.
fn add_volume(draft: &mut Draft, notes: &mut Notes) {
    let image = draft.base_image().filter(|_| ports::of_store(draft).is_some());
    let Some(folder) = image.as_deref().and_then(images::data_folder) else { return };
    let service = &draft.service;
    let own = service.env.iter().find(|variable| variable.name == "PGDATA");
    let own =
        own.and_then(
            |variable| if let Setting::Text(path) = &variable.value { Some(join("/", path)) } else { None },
        );
    let own = named_in_command(draft).or(own);
    let mounts = || service.volumes.iter().map(|volume| &volume.path).chain(&service.settings.tmpfs);
    let (path, is_mounted) =
        match own.as_deref().filter(|own| !is_within(own, folder.path) || !folder.is_certain) {
            Some(own) => (own, mounts().any(|mounted| is_within(own, mounted))),
            // A volume above the folder does not help, since the engine mounts an anonymous one over it.
            None => (folder.path, mounts().any(|mounted| is_within(mounted, folder.path))),
        };
    if is_mounted {
        return;
    }
    let (line, key) = (service.line, draft.key_of("volumes"));
    let is_unknown = !folder.is_certain && own.is_none();
    let is_uploaded = service.settings.mounts.iter().any(|mount| mount.path == path);
    if is_uploaded || is_unknown || service.volumes.iter().any(|volume| volume.owner.is_some()) {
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
