//! The file that an upgrade installs, with its checksum verified.

use super::super::shell::sha256_of;
use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_process::text;
use std::io::Read;
use std::path::{Path, PathBuf};

const SUMS_BYTES_MAX: u64 = 1024 * 1024;

#[derive(Debug)]
pub(super) struct Package {
    pub file: PathBuf,
    pub sha256: String,
    /// `deb`, `tarball` or `program`.
    pub kind: &'static str,
    /// `atoll-sidecar` beside a program, if its checksum is listed.
    pub sidecar: Option<(PathBuf, String)>,
}

impl Package {
    pub(super) fn open(file: &Path, given: Option<&str>) -> Outcome<Self> {
        let kind = kind_of(file)?;
        let expected = given.map(str::to_owned).or_else(|| listed_sum(file)).ok_or_else(|| {
            Failure::usage(format!("the checksum of {} is not known", file.display()))
                .fix("give it with --sha256, or put the SHA256SUMS of its build beside it")
        })?;
        let (sha256, beside) = (verified(file, &expected)?, file.with_file_name("atoll-sidecar"));
        let sidecar = match listed_sum(&beside).filter(|_| kind == "program" && beside.exists()) {
            Some(expected) => Some((beside.clone(), verified(&beside, &expected)?)),
            None => None,
        };
        if kind == "program" && sidecar.is_none() {
            out::note(
                "note: there is no atoll-sidecar with a checksum beside it, so sidecars will use more memory",
            );
        }
        Ok(Self { file: file.to_owned(), sha256, kind, sidecar })
    }
}

fn kind_of(file: &Path) -> Outcome<&'static str> {
    let mut head = Vec::new();
    let read = std::fs::File::open(file).and_then(|opened| opened.take(8).read_to_end(&mut head));
    read.map_err(|error| failure::io(format!("cannot read {}", file.display()), &error))?;
    let kinds: [(&[u8], _); 3] = [(b"!<arch>\n", "deb"), (b"\x1f\x8b", "tarball"), (b"\x7fELF", "program")];
    let found = kinds.into_iter().find(|(magic, _)| head.starts_with(magic));
    found
        .map(|(_, kind)| kind)
        .ok_or_else(|| Failure::usage(format!("{} is no .deb, .tar.gz or Linux program", file.display())))
}

fn verified(file: &Path, expected: &str) -> Outcome<String> {
    let found = sha256_of(file)?;
    if found.eq_ignore_ascii_case(expected.trim().trim_start_matches("sha256:")) {
        return Ok(found);
    }
    Err(Failure::failed(format!("{} has another checksum; nothing was changed", file.display()))
        .details([format!("expected {expected}"), format!("found    {found}")])
        .fix("get the file again"))
}

/// Reads it as `sha256sum` writes it, or alone in `FILE.sha256`.
fn listed_sum(file: &Path) -> Option<String> {
    let read = |path: PathBuf| text::read_file(&path, SUMS_BYTES_MAX).ok();
    if let Some(own) = read(file.with_added_extension("sha256")) {
        return own.split_whitespace().next().map(str::to_owned);
    }
    let sums = read(file.with_file_name("SHA256SUMS"))?;
    let mut lines = text::lines(&sums).filter_map(|line| line.split_once(' '));
    let found = lines
        .find(|(_, name)| Path::new(name.trim().trim_start_matches('*')).file_name() == file.file_name());
    found.map(|(sum, _)| sum.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_package_needs_its_checksum() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("atoll.deb");
        std::fs::write(&file, "!<arch>\nrest").unwrap();
        let sum = sha256_of(&file).unwrap();
        assert!(Package::open(&file, None).unwrap_err().what.contains("not known"));
        assert!(Package::open(&file, Some("00")).unwrap_err().what.contains("another checksum"));
        assert_eq!(Package::open(&file, Some(&sum.to_uppercase())).unwrap().kind, "deb");
        std::fs::write(
            folder.path().join("SHA256SUMS"),
            format!("\u{feff}00  other.deb\r\n{sum} *./atoll.deb\r\n"),
        )
        .unwrap();
        assert_eq!(Package::open(&file, None).unwrap().sha256, sum);
        std::fs::write(&file, "<html>").unwrap();
        assert!(Package::open(&file, None).unwrap_err().what.contains("is no .deb"));
    }
}
