//! The seal of a log, and what a record says about it.

use atoll_wire::Message;
use atoll_wire::gossip::RecordSeal;

/// The first half of a SHA-256. A forger needs a second preimage, not just a collision.
pub(crate) type Seal = [u8; 16];

/// What a record says about its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SealField {
    /// Nothing: its owner speaks version 1 of the protocol.
    Unsealed,
    /// The log does not end here: later versions were written with it.
    Continued,
    /// With this record's version, the log has this seal.
    Sealed(Seal),
}

impl SealField {
    /// Reads it from the signed bytes of a record.
    pub(crate) fn read(record: &[u8]) -> Self {
        match RecordSeal::decode(record).ok().and_then(|field| field.seal) {
            None => Self::Unsealed,
            Some(bytes) => Seal::try_from(bytes).map_or(Self::Continued, Self::Sealed),
        }
    }

    /// Appends it to an encoded record.
    pub(crate) fn write(self, record: &mut Vec<u8>) {
        let seal = match self {
            Self::Unsealed => None,
            Self::Continued => Some(Vec::new()),
            Self::Sealed(seal) => Some(seal.to_vec()),
        };
        record.extend(RecordSeal { seal }.encode_to_vec());
    }

    /// Whether a log may end with this record.
    pub(super) fn fits(self, seal: impl FnOnce() -> Seal) -> bool {
        #[cfg(test)]
        if crate::planted::Planted::SealsUnchecked.is_on() {
            return true;
        }
        match self {
            Self::Unsealed => true,
            Self::Continued => false,
            Self::Sealed(signed) => signed == seal(),
        }
    }
}
