//! Finds configuration files with a path of the host that changes: that of a set of volumes in a restore, and that of an
//! instance in each deploy. Such a program would not start, or would go on with the replaced data.

use atoll_bundle::open_below;
use atoll_model::{InstanceId, ObjectId, Volume};
use std::collections::VecDeque;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Other files, such as logs and pid files, keep an earlier path without harm.
const EXTENSIONS: [&str; 9] = ["cfg", "cnf", "conf", "ini", "json", "toml", "xml", "yaml", "yml"];
/// The search is bounded, since it delays the program's start.
const ENTRIES_MAX: usize = 500;
const FILE_BYTES_MAX: u64 = 256 << 10;

/// Returns a warning about the first such file near the top of a volume. A program that has only the host's path may name
/// its `own_set`. Blocks.
pub(crate) fn warning(volume: &Path, own_set: Option<&ObjectId>) -> Option<String> {
    let name = volume.file_name()?.to_str()?;
    let has_stale_path = |text: &str| {
        let below = |folder| text.split(folder).skip(1).filter_map(|rest| rest.split_once('/'));
        let is_other_set = |id: &str| id.parse::<ObjectId>().is_ok_and(|id| Some(&id) != own_set);
        below("/volumes/").any(|(id, rest)| rest.starts_with(name) && is_other_set(id))
            || below("/instances/").any(|(id, _)| id.parse::<InstanceId>().is_ok())
    };
    let file = configuration_files(volume).into_iter().find(|file| {
        let (mut content, opened) =
            (Vec::new(), file.to_str().and_then(|file| open_below(volume, file).ok()));
        opened.is_some_and(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut content).is_ok())
            && has_stale_path(&String::from_utf8_lossy(&content))
    })?;
    Some(format!(
        "`{name}/{:.100}` has a path that changes in a restore or a deploy, so the program may not start, or use replaced \
         data: replace it with the present path in ${}, and restart",
        file.to_string_lossy().escape_debug().to_string(),
        Volume::named(name.parse().ok()?).variable()
    ))
}

/// Relative paths, breadth first.
fn configuration_files(volume: &Path) -> Vec<PathBuf> {
    let (mut folders, mut files, mut room) = (VecDeque::from([PathBuf::new()]), Vec::new(), ENTRIES_MAX);
    while let Some(folder) = folders.pop_front().filter(|_| room > 0) {
        for entry in volume.join(&folder).read_dir().into_iter().flatten().flatten().take(room) {
            let (path, kind) = (folder.join(entry.file_name()), entry.file_type());
            room -= 1;
            if kind.as_ref().is_ok_and(|kind| kind.is_dir()) {
                folders.push_back(path);
            } else if kind.is_ok_and(|kind| kind.is_file())
                && path.extension().is_some_and(|own| EXTENSIONS.iter().any(|known| own == *known))
            {
                files.push(path);
            }
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn only_a_configuration_with_a_path_that_changes_is_named() {
        let [own, other] = [1, 2].map(|number| ObjectId::from_parts(number, number.into()));
        let folder = tempfile::tempdir().unwrap();
        let volume = folder.path().join("data");
        fs::create_dir_all(volume.join("etc")).unwrap();
        let write = |file: &str, set: &ObjectId| {
            fs::write(volume.join(file), format!("dir \"/var/lib/atoll/node/volumes/{set}/data\"\n"))
                .unwrap();
        };
        write("server.log", &other);
        write("etc/redis.conf", &own);
        assert_eq!(warning(&volume, Some(&own)), None);
        assert!(warning(&volume, None).is_some(), "it has a stable path instead");
        write("etc/redis.conf", &other);
        assert!(warning(&volume, Some(&own)).unwrap().starts_with("`data/etc/redis.conf` has a path"));
        let instance = InstanceId::from_parts(1, 1);
        fs::write(volume.join("etc/redis.conf"), format!("dir /a/instances/{instance}/files/data")).unwrap();
        assert!(warning(&volume, Some(&own)).unwrap().contains("$VOLUME_DATA"));
    }
}
