//! Checks the version of the guests' kernel.

use std::fs::File;
use std::io::Read;
use std::path::Path;

/// In Linux 6.1, 9p overwrites a write with an older page that was changed through `mmap`, also after `fsync`.
const VERSION_MIN: (u32, u32) = (6, 12);
/// Offsets in a bzImage, from the x86 boot protocol: the header's magic number, and its pointer to the version.
const MAGIC_AT: usize = 0x202;
const POINTER_AT: usize = 0x20E;
/// The pointer counts from here.
const POINTER_BASE: usize = 0x200;
const HEAD_BYTES: u64 = 0x1_0400;

/// Says why volumes are not safe with the kernel in this file. One of another format has no readable version, and passes.
pub(in crate::sandbox) fn fault(file: &Path) -> Option<String> {
    let mut head = Vec::new();
    File::open(file).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    let (major, minor) = version(&head).filter(|version| *version < VERSION_MIN)?;
    Some(format!(
        "{} is Linux {major}.{minor}, with which volumes can lose writes: install Linux {}.{} or later, and run \
         `vm/build` again",
        file.display(),
        VERSION_MIN.0,
        VERSION_MIN.1
    ))
}

fn version(head: &[u8]) -> Option<(u32, u32)> {
    head.get(MAGIC_AT..)?.strip_prefix(b"HdrS")?;
    let pointer = u16::from_le_bytes(*head.get(POINTER_AT..)?.first_chunk()?);
    let text = head.get(POINTER_BASE + usize::from(pointer)..)?;
    let mut numbers =
        text.split(|byte| !byte.is_ascii_digit()).map(|digits| str::from_utf8(digits).ok()?.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault_of(release: &str) -> Option<String> {
        let mut image = vec![0; 0x300];
        image[MAGIC_AT..][..4].copy_from_slice(b"HdrS");
        image[POINTER_AT..][..2].copy_from_slice(&0x100_u16.to_le_bytes());
        image.extend(release.bytes());
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, image).unwrap();
        fault(file.path())
    }

    #[test]
    fn a_kernel_that_loses_writes_is_named() {
        assert!(fault_of("6.1.0-59-amd64 (debian-kernel)").unwrap().contains("is Linux 6.1, "));
        assert!(fault_of("6.8.0-45-generic").is_some());
        for release in ["6.12.122+deb12-amd64", "7.0.0", ""] {
            assert_eq!(fault_of(release), None, "{release}");
        }
    }
}
