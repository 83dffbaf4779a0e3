//! The folders that databases' images declare as a `VOLUME`. Compose keeps such a folder from one container to the next,
//! also if the file does not name it.

use super::{Draft, images, ports};
use crate::app::Volume;
use crate::folder::{is_within, join};
use crate::notes::Notes;

/// The options by which PostgreSQL, MySQL, MongoDB and Redis are given another data folder.
const FOLDER_OPTIONS: [&str; 4] = ["-D", "--datadir", "--dbpath", "--dir"];
/// The same in the configuration files of the first three.
const FOLDER_KEYS: [&str; 3] = ["data_directory", "datadir", "dbPath"];

/// The data folder that a database's settings name.
fn configured_folder(draft: &Draft) -> Option<String> {
    // A mounted SQL script can have a column `dir`.
    let (is_redis, is_absolute) = (ports::is_redis(draft), |path: &&str| path.starts_with('/'));
    let keys = if is_redis { &["dir"][..] } else { &FOLDER_KEYS };
    let words = Vec::from_iter(draft.effective_words().flat_map(|word| word.split([' ', '='])));
    let of_command = words.windows(2).rfind(|pair| FOLDER_OPTIONS.contains(&pair[0])).map(|pair| pair[1]);
    let lines = draft.copied_text.lines().chain(draft.mounted_text.lines());
    let of_file = lines.rev().find_map(|line| {
        let mut words = line.split([' ', '\t', '=', ':', '"', '\'']).filter(|word| !word.is_empty());
        words.next().filter(|key| keys.contains(key)).and_then(|_| words.next())
    });
    if !is_redis {
        return [of_command, of_file, draft.variable("PGDATA")]
            .into_iter()
            .flatten()
            .find(is_absolute)
            .map(|path| join("/", path));
    }
    let named = of_command.or(of_file);
    // Redis writes into its working directory.
    let of_stage = draft.dockerfile.as_ref().and_then(|stage| stage.working_dir.as_deref());
    let working_dir = draft.service.settings.working_dir.as_deref().or(of_stage);
    match named.filter(is_absolute) {
        Some(path) => Some(join("/", path)),
        None => working_dir.map(|folder| join(folder, named.unwrap_or("."))),
    }
}

/// Gives a database volumes for its data, where it has none.
pub(super) fn add_volumes(draft: &mut Draft, notes: &mut Notes) {
    let declared = draft.dockerfile.as_ref().map(|stage| stage.volumes.clone()).unwrap_or_default();
    let is_store = ports::of_store(draft).is_some();
    if let Some(folder) = draft.base_image().filter(|_| is_store).as_deref().and_then(images::data_folder) {
        let own = configured_folder(draft);
        match own.filter(|own| !is_within(own, folder.path) || !folder.is_certain) {
            Some(own) if mounts(draft).any(|mounted| is_within(&own, mounted)) => {}
            Some(own) => {
                let path = declared.iter().find(|path| is_within(&own, path)).unwrap_or(&own);
                add_volume(draft, path, !own.contains('$') && !is_within(&own, "/tmp"), notes);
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
        let what =
            "unlike under Compose, its data is lost at each restart: give it a volume where it keeps that";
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
