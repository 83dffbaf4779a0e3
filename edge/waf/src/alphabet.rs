//! Sets of bytes, by which most values are spared most transformations and searches.

use std::ops::BitOr;

/// The bytes that a value has, with one bit for DEL and all beyond ASCII.
#[derive(Clone, Copy, Default)]
pub(crate) struct Alphabet([u64; 2]);

/// A lookup is several times cheaper than a shift of 128 bits.
static SINGLE_BYTES: [Alphabet; 256] = {
    let mut table = [Alphabet([0, 1 << 63]); 256];
    let mut byte = 0;
    while byte < 64 {
        table[byte] = Alphabet([1 << byte, 0]);
        table[byte + 64] = Alphabet([0, 1 << byte]);
        byte += 1;
    }
    table
};

impl Alphabet {
    pub(crate) fn of(text: &[u8]) -> Self {
        text.iter().fold(Self::default(), |all, &byte| all | SINGLE_BYTES[usize::from(byte)])
    }

    /// With each letter in both cases.
    pub(crate) fn ignoring_case(bytes: impl IntoIterator<Item = u8>) -> Self {
        let cases = |byte: u8| Self::of(&[byte.to_ascii_lowercase(), byte.to_ascii_uppercase()]);
        bytes.into_iter().map(cases).fold(Self::default(), BitOr::bitor)
    }

    pub(crate) fn bytes(self) -> impl Iterator<Item = u8> {
        let mut rest = u128::from(self.0[1]) << 64 | u128::from(self.0[0]);
        std::iter::from_fn(move || {
            let byte = rest.trailing_zeros() as u8;
            rest &= rest.checked_sub(1)?;
            Some(byte)
        })
    }

    pub(crate) fn intersects(self, other: Self) -> bool {
        (self.0[0] & other.0[0]) | (self.0[1] & other.0[1]) != 0
    }
}

impl BitOr for Alphabet {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self([self.0[0] | other.0[0], self.0[1] | other.0[1]])
    }
}
