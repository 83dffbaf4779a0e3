//! Finds the messages of PostgreSQL's protocol in a stream, and skips all but their beginnings.

use crate::database::command::StopCause;

/// Enough for a statement's name and a leading comment.
const PREFIX_BYTES_MAX: usize = 512;
const HEADER_BYTES: usize = 5;

/// The framing of one direction.
#[derive(Debug, Default)]
pub(super) struct Framer {
    /// The header and prefix of a message that has arrived in part.
    partial: Vec<u8>,
    /// What is left of a message whose prefix was passed on.
    skipped: usize,
}

impl Framer {
    /// Passes on the type and the first bytes of each message.
    pub(super) fn scan(
        &mut self,
        mut data: &[u8],
        mut on_message: impl FnMut(u8, &[u8]) -> Result<(), StopCause>,
    ) -> Result<(), StopCause> {
        loop {
            let skipped = self.skipped.min(data.len());
            (data, self.skipped) = (&data[skipped..], self.skipped - skipped);
            if data.is_empty() {
                return Ok(());
            }
            let known = self.partial.len();
            if known > 0 {
                self.partial.extend_from_slice(&data[..data.len().min(HEADER_BYTES + PREFIX_BYTES_MAX)]);
            }
            let bytes = if known > 0 { &self.partial } else { data };
            let length = length_of(bytes)?;
            let prefix = length.and_then(|length| bytes[HEADER_BYTES..].get(..length.min(PREFIX_BYTES_MAX)));
            let Some((length, prefix)) = length.zip(prefix) else {
                if known == 0 {
                    self.partial.extend_from_slice(data);
                }
                return Ok(());
            };
            on_message(bytes[0], prefix)?;
            self.skipped = HEADER_BYTES + length - known;
            self.partial.clear();
        }
    }

    /// Whether no message has arrived in part.
    pub(super) fn is_at_boundary(&self) -> bool {
        self.partial.is_empty() && self.skipped == 0
    }

    /// Skips bytes that belong to no such message.
    pub(super) const fn skip(&mut self, bytes: usize) {
        self.skipped = bytes;
    }
}

/// The length of a message after its header; `None` if that is incomplete.
fn length_of(bytes: &[u8]) -> Result<Option<usize>, StopCause> {
    let Some(&[kind, a, b, c, d]) = bytes.first_chunk() else { return Ok(None) };
    match i32::from_be_bytes([a, b, c, d]) {
        length @ 4.. if kind.is_ascii_alphanumeric() => Ok(Some(length as usize - 4)),
        _ => Err(StopCause::Malformed),
    }
}
