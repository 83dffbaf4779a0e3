//! Paths in the binary files of conda packages, such as that of OpenSSL's certificates.
//!
//! A package is built in a folder with a very long path. Its installer replaces that in each C string, and fills the rest
//! with zeros, so there is room for another path.

use memchr::memmem::Finder;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// The length of the path in which conda-forge builds its packages.
const PLACEHOLDER_BYTES: usize = 255;
/// Longer strings stay as they are. Compilers' flags name the path a dozen times.
const STRING_BYTES_MAX: usize = 32 * 1024;

/// The offsets from which a padded string names the root.
pub(super) fn find(bytes: &[u8], root: &Finder<'_>) -> Vec<u64> {
    let prefix_bytes = root.needle().len() + 1 + super::RUNTIME_FOLDER.len();
    let (mut offsets, mut position) = (Vec::new(), 0);
    while let Some(start) = root.find(&bytes[position..]).map(|start| position + start) {
        let Some(length) = memchr::memchr(0, &bytes[start..]) else { break };
        let padding = zeros(&bytes[start + length..]);
        if prefix_bytes + padding > PLACEHOLDER_BYTES && length < STRING_BYTES_MAX {
            offsets.push(start as u64);
        }
        position = start + length;
    }
    offsets
}

/// Replaces the root in the string at `offset`. The file keeps its length.
pub(super) fn rewrite(file: &File, offset: u64, (old, new): (&str, &str)) -> io::Result<()> {
    let available = file.metadata()?.len().saturating_sub(offset);
    let mut before = vec![0; usize::try_from(available).unwrap_or(usize::MAX).min(STRING_BYTES_MAX)];
    file.read_exact_at(&mut before, offset)?;
    let length = memchr::memchr(0, &before).ok_or(io::ErrorKind::InvalidData)?;
    let mut after = super::replace(&before[..length], (old, new), &mut { STRING_BYTES_MAX })?;
    if after.len() >= length + zeros(&before[length..]) {
        return Err(io::Error::other("the path of the host's data folder is too long"));
    }
    after.resize(after.len().max(length), 0);
    file.write_all_at(&after, offset)
}

fn zeros(bytes: &[u8]) -> usize {
    bytes.iter().take(STRING_BYTES_MAX).take_while(|byte| **byte == 0).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};

    #[test]
    fn a_path_changes_only_within_its_padding() {
        let content = |root: &str| format!("/old/a\0next\0-I{:\0<520}end", format!("{root}/a:{root}/b"));
        assert_eq!(find(content("/old").as_bytes(), &Finder::new("/old")), [14]);
        let rewritten = |offset, new: &str| {
            let mut file = tempfile::NamedTempFile::new().unwrap();
            file.write_all(content("/old").as_bytes()).unwrap();
            let mut text = String::new();
            rewrite(file.as_file(), offset, ("/old", new)).ok()?;
            file.reopen().unwrap().read_to_string(&mut text).map(|_| text).ok()
        };
        for new in ["/a", &"/longer".repeat(30)] {
            assert_eq!(rewritten(14, new), Some(content(new)));
        }
        assert_eq!(rewritten(14, &"/longer".repeat(40)), None);
        assert_eq!(rewritten(0, "/longer"), None);
        assert_eq!(rewritten(u64::MAX, "/a"), None);
    }
}
