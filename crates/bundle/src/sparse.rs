//! Writes files without filling their holes.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

const BLOCK_BYTES: usize = 4_096;

/// Writes the blocks of `data` that are not all zeros. The range must be a hole, and the caller sets the file's length.
pub fn write_sparse_at(file: &File, data: &[u8], position: u64) -> io::Result<()> {
    let write = |start: usize, end: usize| file.write_all_at(&data[start..end], position + start as u64);
    let first_bytes = usize::try_from(position.wrapping_neg() % BLOCK_BYTES as u64).unwrap_or(0);
    let (first, rest) = data.split_at(first_bytes.min(data.len()));
    let (mut start, mut offset) = (0, 0);
    for block in [first].into_iter().chain(rest.chunks(BLOCK_BYTES)) {
        if *block == [0; BLOCK_BYTES][..block.len()] {
            write(start, offset)?;
            start = offset + block.len();
        }
        offset += block.len();
    }
    write(start, offset)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn holes_stay_wherever_the_pieces_begin() {
        let data = Vec::from_iter((0..1 << 20).map(|index| u8::from(index % 65_536 == 5_000)));
        for piece_bytes in [1_000, 4_096, 70_001] {
            let (file, mut copy) = (tempfile::tempfile().unwrap(), vec![2; data.len()]);
            file.set_len(1 << 20).unwrap();
            for (index, piece) in data.chunks(piece_bytes).enumerate() {
                write_sparse_at(&file, piece, (index * piece_bytes) as u64).unwrap();
            }
            file.read_exact_at(&mut copy, 0).unwrap();
            assert!(copy == data && file.metadata().unwrap().blocks() * 512 < 100_000, "{piece_bytes}");
        }
    }
}
