//! Finds the files that a command has begun and not finished: they keep the room that the service needs.

use rustix::fs::OFlags;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Smaller files are left alone.
const BYTES_MIN: u64 = 1 << 20;
/// Programs whose output is only a copy. That of others, such as `tar --remove-files`, may be all that is left.
const DUMP_TOOLS: [&str; 4] = ["pg_dump", "mysqldump", "mariadb-dump", "mongodump"];

/// The files by their inodes, and whether a dump tool has written each. They are held open, since their paths are a tenant's.
#[derive(Debug, Default)]
pub(super) struct PartialDumps(BTreeMap<u64, (File, bool)>);

impl PartialDumps {
    /// Takes the files on the folder's file system that these processes have written from start to end. A database
    /// opens its files for reading too, and a log is appended to. Blocks.
    pub(super) fn of(pids: &BTreeSet<u32>, folder: &Path) -> Self {
        let device = folder.metadata().map(|metadata| metadata.dev()).ok();
        let dump = |pid: u32, entry: fs::DirEntry| {
            let file =
                File::from(rustix::fs::open(entry.path(), OFlags::PATH | OFlags::CLOEXEC, 0.into()).ok()?);
            let metadata = file
                .metadata()
                .ok()
                .filter(|metadata| metadata.is_file() && Some(metadata.dev()) == device)?;
            let info =
                fs::read_to_string(format!("/proc/{pid}/fdinfo/{}", entry.file_name().display())).ok()?;
            let flags = OFlags::from_bits_retain(field(&info, "flags:", 8)?.try_into().ok()?);
            let written = field(&fs::read_to_string(format!("/proc/{pid}/io")).ok()?, "wchar:", 10)?;
            let is_dump = flags & (OFlags::ACCMODE | OFlags::APPEND) == OFlags::WRONLY
                // The descriptor may have been reused meanwhile.
                && field(&info, "ino:", 10)? == metadata.ino()
                && (BYTES_MIN..=written.min(field(&info, "pos:", 10)?)).contains(&metadata.len());
            let program = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
            is_dump.then(|| (metadata.ino(), (file, DUMP_TOOLS.contains(&program.trim_end()))))
        };
        let of_process = |pid: u32| {
            fs::read_dir(format!("/proc/{pid}/fd"))
                .into_iter()
                .flatten()
                .flatten()
                .filter_map(move |entry| dump(pid, entry))
        };
        Self(pids.iter().copied().flat_map(of_process).collect())
    }

    /// Empties the copies that the command has not removed. Returns a sentence about each file that is left. Blocks.
    pub(super) fn clean_up(self) -> Vec<String> {
        let clean_up = |(file, is_copy): (File, bool)| {
            let path = format!("/proc/self/fd/{}", file.as_raw_fd());
            file.metadata().ok().filter(|metadata| metadata.nlink() > 0)?;
            let name = fs::read_link(&path).ok()?.file_name()?.to_string_lossy().escape_debug().to_string();
            Some(match is_copy && File::options().write(true).truncate(true).open(&path).is_ok() {
                true => format!("Its unfinished `{name}` was emptied"),
                false => format!("Its unfinished `{name}` was kept, since it may be the only copy"),
            })
        };
        self.0.into_values().filter_map(clean_up).collect()
    }
}

fn field(text: &str, name: &str, radix: u32) -> Option<u64> {
    u64::from_str_radix(text.lines().find_map(|line| line.strip_prefix(name))?.trim(), radix).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::process::{Command, Stdio};

    #[test]
    fn only_the_output_of_a_dump_tool_is_emptied() {
        for (program, expected) in [("pg_dump", [0, 2, 2]), ("tar", [2, 2, 2])] {
            let folder = tempfile::tempdir().unwrap();
            let script = "exec 3>dump 4>>log 5<>db; for fd in 3 4 5; do head -c 2M /dev/zero >&$fd; done; echo; read line";
            std::os::unix::fs::symlink("/bin/sh", folder.path().join(program)).unwrap();
            let mut command = Command::new(folder.path().join(program));
            command.args(["-c", script]).current_dir(&folder).stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut child = command.spawn().unwrap();
            child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
            let dumps = PartialDumps::of(&[child.id()].into(), folder.path());
            child.wait().unwrap();
            assert!(matches!(dumps.clean_up().as_slice(), [note] if note.contains("`dump`")));
            let mebibytes = |name| folder.path().join(name).metadata().unwrap().len() >> 20;
            assert_eq!(["dump", "log", "db"].map(mebibytes), expected);
        }
    }
}
