//! The line that separates the contents in a batch.

use crate::digest::Digest;
use std::io::{self, BufRead, Read};

const HEAD_BYTES_MAX: u64 = 96;

/// The line before a content.
#[must_use]
pub fn batch_head(digest: &Digest, size: u64) -> String {
    format!("{digest} {size}\n")
}

/// Reads the line before a content; `None` at the end of the batch.
pub fn read_batch_head(stream: &mut impl BufRead) -> io::Result<Option<(Digest, u64)>> {
    let mut line = String::new();
    if stream.take(HEAD_BYTES_MAX).read_line(&mut line)? == 0 {
        return Ok(None);
    }
    let head = line.strip_suffix('\n').and_then(|line| line.split_once(' '));
    let head = head.and_then(|(digest, size)| Some((digest.parse().ok()?, size.parse().ok()?)));
    head.map(Some).ok_or_else(|| io::ErrorKind::InvalidData.into())
}
