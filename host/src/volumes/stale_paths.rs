//! Finds configuration files that name the folder of other volumes, as after a restore. Such a program would not start, or
//! would go on with the replaced data.

use atoll_bundle::open_below;
use atoll_model::ObjectId;
use std::collections::VecDeque;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Other files, such as logs and pid files, keep an earlier path without harm.
const EXTENSIONS: [&str; 9] = ["cfg", "cnf", "conf", "ini", "json", "toml", "xml", "yaml", "yml"];
/// The search is bounded, since it delays the program's start.
const ENTRIES_MAX: usize = 500;
const FILE_BYTES_MAX: u64 = 256 << 10;

/// Returns a warning about the first such file near the top of a volume of this set. Blocks.
pub(crate) fn warning(volume: &Path, set: &ObjectId) -> Option<String> {
    let name = volume.file_name()?.to_str()?;
    let names_other_set = |text: &str| {
        let mut paths = text.split("/volumes/").skip(1).filter_map(|rest| rest.split_once('/'));
        paths.any(|(id, rest)| rest.starts_with(name) && id.parse::<ObjectId>().is_ok_and(|id| id != *set))
    };
    let file = configuration_files(volume).into_iter().find(|file| {
        let (mut content, opened) =
            (Vec::new(), file.to_str().and_then(|file| open_below(volume, file).ok()));
        opened.is_some_and(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut content).is_ok())
            && names_other_set(&String::from_utf8_lossy(&content))
    })?;
    Some(format!(
        "`{name}/{:.100}` has the path of other volumes, so the program may use their data: replace it with the present \
         path from the volume's variable, and restart",
        file.to_string_lossy().escape_debug().to_string()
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
    fn only_a_configuration_with_another_set_s_path_is_named() {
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
        assert_eq!(warning(&volume, &own), None);
        write("etc/redis.conf", &other);
        assert!(warning(&volume, &own).unwrap().starts_with("`data/etc/redis.conf` has the path"));
    }
}
