//! Byte strings that are cheap to make and to clone.

use std::ops::Deref;
use std::rc::Rc;

const INLINE_BYTES_MAX: usize = 30;

/// Most names and values are short, and need no allocation.
#[derive(Clone)]
pub(crate) enum Text {
    Inline(u8, [u8; INLINE_BYTES_MAX]),
    Shared(Rc<[u8]>),
}

impl Text {
    #[inline]
    pub(crate) fn new(bytes: &[u8]) -> Self {
        if bytes.len() > INLINE_BYTES_MAX {
            return Self::Shared(bytes.into());
        }
        let mut inline = [0; INLINE_BYTES_MAX];
        inline[..bytes.len()].copy_from_slice(bytes);
        Self::Inline(bytes.len() as u8, inline)
    }

    pub(crate) fn decimal(number: i64) -> Self {
        match number {
            0..=9 => Self::new(&[b'0' + number as u8]),
            _ => Self::new(number.to_string().as_bytes()),
        }
    }
}

impl Deref for Text {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Inline(length, bytes) => &bytes[..usize::from(*length)],
            Self::Shared(bytes) => bytes,
        }
    }
}
