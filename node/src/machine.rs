//! Measures the machine and this process, for `atoll doctor` and alerts.

use atoll_wire::node::{Machine, Resource};
use rustix::io::Errno;
use std::io::Write;
use std::path::Path;
use std::{fs, io};

/// Blocks for as long as the folder's disk does.
pub fn measure(folder: &Path) -> Machine {
    let disk = rustix::fs::statvfs(folder).ok();
    let used_of = |limit: u64, free: u64| Resource { used: limit.saturating_sub(free), limit };
    let write_error = try_writing(folder).err().filter(|error| !is_out_of_files(error));
    Machine {
        folder: folder.display().to_string(),
        write_error: write_error.map(|error| error.to_string()).unwrap_or_default(),
        disk_bytes: disk.as_ref().map(|disk| {
            used_of(disk.f_blocks.saturating_mul(disk.f_frsize), disk.f_bavail.saturating_mul(disk.f_frsize))
        }),
        inodes: disk.map(|disk| used_of(disk.f_files, disk.f_favail)),
        open_files: open_files(),
        memory_bytes: atoll_process::memory::read()
            .map(|memory| Resource { used: memory.used, limit: memory.limit }),
        ..Machine::default()
    }
}

/// Finds what free space does not show: quotas, permissions, and a filesystem that has become read-only.
fn try_writing(folder: &Path) -> io::Result<()> {
    let probe = folder.join(format!(".atoll-probe-{:08x}", rand::random::<u32>()));
    let mut file = fs::File::create_new(&probe)?;
    fs::remove_file(probe)?;
    file.write_all(&[0; 4096])
}

fn open_files() -> Option<Resource> {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current?;
    match fs::read_dir("/proc/self/fd") {
        Ok(files) => Some(Resource { used: files.count() as u64, limit }),
        Err(error) => is_out_of_files(&error).then_some(Resource { used: limit, limit }),
    }
}

fn is_out_of_files(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::MFILE)
}
