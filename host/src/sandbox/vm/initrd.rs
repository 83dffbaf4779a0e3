//! Adds this version's first process to the operator's initrd, so that an upgrade needs no new one.

use std::io;
use std::path::Path;

const INIT: &str = include_str!("../../../../infra/vm/init");

/// The kernel unpacks concatenated archives in their order.
pub(super) fn write(original: &Path, copy: &Path) -> io::Result<()> {
    let mut archive = std::fs::read(original)?;
    append(&mut archive, "init", 0o100_755, INIT);
    append(&mut archive, "TRAILER!!!", 0, "");
    std::fs::write(copy, archive)
}

/// Appends an entry in cpio's `newc` format.
fn append(archive: &mut Vec<u8>, name: &str, mode: usize, content: &str) {
    let fields = [0, mode, 0, 0, 1, 0, content.len(), 0, 0, 0, 0, name.len() + 1, 0];
    let header = format!("070701{}{name}\0", fields.map(|field| format!("{field:08X}")).concat());
    for part in [&header, content] {
        archive.resize(archive.len().next_multiple_of(4), 0);
        archive.extend(part.bytes());
    }
}
