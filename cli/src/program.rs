//! Checks on this machine whether the program of a `run` exists and can start.

mod digest;

pub(crate) use digest::program_digest;

use atoll_manifest::variables_of;
use atoll_model::ServiceSpec;
use std::path::Path;

/// Bytes at a file's start that show its type.
const HEAD_BYTES: u64 = 512;

/// Returns what is wrong with a service's program. Returns `None` if the program's name has
/// variables or is in an image, because it can't be known here.
pub(crate) fn program_fault(spec: &ServiceSpec) -> Option<String> {
    let program = spec.run.first().filter(|_| spec.image.is_none())?;
    if !cfg!(target_os = "linux") {
        // The programs of this machine say nothing about those of a host.
        let needs_folder = cfg!(windows) && !matches!(&*spec.working_dir, "" | "/");
        return needs_folder
            .then(|| "hosts don't have this folder; upload it with `files = [\"./\"]`".to_owned());
    }
    if variables_of(program).is_ok_and(|names| !names.is_empty()) {
        return None;
    }
    let program = program.replace("$$", "$");
    // `join` with an absolute path replaces the folder.
    let file = Path::new(&spec.working_dir).join(&program);
    let is_of_hosts = !program.contains('/') || program.starts_with('/') && !file.exists();
    if !is_of_hosts {
        return file_fault(&file, &program);
    }
    // Only the hosts know their programs, and a deploy fails with their message. But a file of this name beside the
    // manifest is most likely what was meant.
    let path = spec.env.get("PATH").cloned().or_else(|| std::env::var("PATH").ok()).unwrap_or_default();
    let is_in_path = std::env::split_paths(&path).any(|folder| is_executable(&folder.join(&program)));
    (file.is_file() && !is_in_path).then(|| {
        format!("program `{program}` not found in PATH; to run the file in the manifest's folder, write `./{program}`")
    })
}

fn file_fault(file: &Path, shown: &str) -> Option<String> {
    if is_executable(file) {
        return std::fs::File::open(file).ok().and_then(|file| start_fault(file, shown));
    }
    Some(match std::fs::metadata(file) {
        Err(error) => format!("the program `{shown}` can't be used ({}): {error}", file.display()),
        Ok(facts) if facts.is_dir() => format!("`{shown}` is a folder, not a program"),
        Ok(_) => format!("`{shown}` is not executable; make it so with `chmod +x`"),
    })
}

/// Returns why the kernel can't start an executable file: a script without a valid `#!` line.
pub(crate) fn start_fault(file: impl std::io::Read, shown: &str) -> Option<String> {
    let mut head = Vec::new();
    // A file that can't be read may still be executable.
    std::io::Read::read_to_end(&mut std::io::Read::take(file, HEAD_BYTES), &mut head).ok()?;
    let first = head.split(|b| *b == b'\n').next().unwrap_or_default();
    if first.starts_with(b"#!") && first.ends_with(b"\r") {
        return Some(format!(
            "`{shown}` has Windows line endings, which break its `#!` line; convert it with `sed -i 's/\\r$//' {shown}`"
        ));
    }
    // A file with zero bytes is a binary, which the machine may be able to run.
    let is_script = !first.starts_with(b"#!") && !head.contains(&0);
    is_script.then(|| {
        format!("`{shown}` has no `#!` line; add one such as `#!/bin/sh`, or write [\"sh\", \"{shown}\"]")
    })
}

fn is_executable(file: &Path) -> bool {
    std::fs::metadata(file).is_ok_and(|facts| facts.is_file() && atoll_os::files::is_executable(file, &facts))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_model::Protocol;
    use std::collections::BTreeMap;

    fn fault(program: &str, folder: &Path) -> Option<String> {
        program_fault(&ServiceSpec {
            run: vec![program.to_owned()],
            working_dir: folder.display().to_string(),
            env: BTreeMap::new(),
            labels: BTreeMap::new(),
            protocol: Protocol::Http,
            public: false,
            drain_ms: 0,
            checks: Vec::new(),
            regions: BTreeMap::new(),
            ..ServiceSpec::default()
        })
    }

    #[test]
    fn a_script_says_what_runs_it() {
        let fault = |head: &[u8]| start_fault(head, "./run").unwrap_or_default();
        assert_eq!(fault(b"#!/bin/sh\necho"), "");
        assert_eq!(fault(b"\x7fELF\x02\x01\x01\0\0"), "");
        assert!(fault(b"echo hello\n").contains("#!/bin/sh") && fault(b"").contains("#!/bin/sh"));
        assert!(fault(b"#!/bin/sh\r\necho\r\n").contains("Windows"));
    }

    #[test]
    fn programs_are_looked_for_as_the_host_does() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("web"), "").unwrap();
        assert_eq!(fault("sh", folder.path()), None);
        assert_eq!(fault("/bin/sh", folder.path()), None);
        assert_eq!(fault("only-on-hosts", folder.path()), None);
        assert_eq!(fault("/opt/only-on-hosts", folder.path()), None);
        assert_eq!(fault("${BIN}/web", folder.path()), None);
        assert!(fault("./web", folder.path()).unwrap().contains("chmod"));
        assert!(fault("web", folder.path()).unwrap().contains("write `./web`"));
        assert!(fault("./none", folder.path()).unwrap().contains("can't be used"));
        assert!(fault("/", folder.path()).unwrap().contains("folder"));
    }
}
