//! A tiny root file system from the host's own programs, so that self-tests need no registry.

use std::path::Path;
use std::process::Command;
use std::{fs, io};

const PROGRAMS: [&str; 2] = ["/bin/sh", "/bin/busybox"];

/// Copies those of the programs that exist, with their libraries.
pub(super) fn copy_to(folder: &Path) -> io::Result<()> {
    for program in PROGRAMS.into_iter().filter(|program| Path::new(program).exists()) {
        // For a static program, it fails and lists nothing.
        let libraries = Command::new("ldd").arg(program).output()?.stdout;
        let libraries = String::from_utf8_lossy(&libraries);
        for file in libraries.split_whitespace().filter(|word| word.starts_with('/')).chain([program]) {
            let copy = folder.join(file.trim_start_matches('/'));
            fs::create_dir_all(copy.parent().unwrap_or(folder))?;
            fs::copy(file, copy)?;
        }
    }
    Ok(())
}
