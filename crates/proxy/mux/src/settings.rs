//! What each end tells the other first.

use bytes::{BufMut as _, BytesMut};

/// Limits of one end, which its peer keeps to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// Most streams at a time.
    pub streams_max: u16,
    /// Most content of one message that waits to be read.
    pub stream_window: u32,
    /// Longest head of a message, encoded.
    pub head_bytes_max: u32,
}

const STREAMS_MAX: u16 = 1;
const STREAM_WINDOW: u16 = 2;
const HEAD_BYTES_MAX: u16 = 3;
/// Bytes of one setting: its number and its value.
const ENTRY: usize = 6;

impl Default for Settings {
    /// What holds for a peer that does not say otherwise.
    fn default() -> Self {
        Self { streams_max: 100, stream_window: 64 * 1024, head_bytes_max: 64 * 1024 }
    }
}

impl Settings {
    pub(crate) fn write(self) -> BytesMut {
        let mut payload = BytesMut::with_capacity(3 * ENTRY);
        for (number, value) in [
            (STREAMS_MAX, u32::from(self.streams_max)),
            (STREAM_WINDOW, self.stream_window),
            (HEAD_BYTES_MAX, self.head_bytes_max),
        ] {
            payload.put_u16(number);
            payload.put_u32(value);
        }
        payload
    }

    /// Ignores what it does not know: a later version may say more.
    pub(crate) fn read(payload: &[u8]) -> Self {
        let mut settings = Self::default();
        for entry in payload.as_chunks::<ENTRY>().0 {
            let value = u32::from_be_bytes([entry[2], entry[3], entry[4], entry[5]]);
            match u16::from_be_bytes([entry[0], entry[1]]) {
                STREAMS_MAX => settings.streams_max = u16::try_from(value).unwrap_or(u16::MAX),
                STREAM_WINDOW => settings.stream_window = value,
                HEAD_BYTES_MAX => settings.head_bytes_max = value,
                _ => {}
            }
        }
        settings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_read_and_later_ones_ignored() {
        let settings = Settings { streams_max: 7, stream_window: 1 << 20, head_bytes_max: 9 };
        let mut payload = settings.write();
        payload.extend_from_slice(&[9, 9, 1, 2, 3, 4, 5]);
        assert_eq!(Settings::read(&payload), settings);
        assert_eq!(Settings::read(&[]), Settings::default());
    }
}
