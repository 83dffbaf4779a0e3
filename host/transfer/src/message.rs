//! The format of a pass: a walk through the tree, in which each message is about the folder that was entered last.
//!
//! A message is a byte for its kind, and its fields. Numbers have eight bytes, big-endian, and strings their length first.

use crate::attributes::Attributes;
use crate::error::TransferError;
use std::io::Read;

/// The unit of change. A database that writes a page of 8 KiB has this much sent again.
pub(crate) const BLOCK_BYTES: usize = 32 * 1024;
const NAME_BYTES_MAX: usize = 255;
const STRING_BYTES_MAX: usize = 64 * 1024;
const EXTENDED_MAX: u64 = 256;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Message {
    /// Creates a folder if it is missing.
    Enter {
        name: Vec<u8>,
    },
    Leave {
        attributes: Attributes,
    },
    /// Creates a file if it is missing. Its changed blocks follow.
    Open {
        name: Vec<u8>,
    },
    Block {
        number: u64,
        data: Vec<u8>,
    },
    Close {
        size: u64,
        attributes: Attributes,
    },
    Symlink {
        name: Vec<u8>,
        target: Vec<u8>,
        attributes: Attributes,
    },
    HardLink {
        name: Vec<u8>,
        path: Vec<u8>,
    },
    Fifo {
        name: Vec<u8>,
        attributes: Attributes,
    },
    /// Removes an entry with all below it. It comes first where an entry changes its kind.
    Remove {
        name: Vec<u8>,
    },
    /// Ends the pass, with the digest of the whole tree.
    End {
        digest: Vec<u8>,
    },
}

impl Message {
    pub(crate) fn encode(&self, output: &mut Vec<u8>) {
        let mut fields = FieldWriter(output);
        match self {
            Self::Enter { name } => fields.kind(1).string(name),
            Self::Leave { attributes } => fields.kind(2).attributes(attributes),
            Self::Open { name } => fields.kind(3).string(name),
            Self::Block { number, data } => fields.kind(4).number(*number).string(data),
            Self::Close { size, attributes } => fields.kind(5).number(*size).attributes(attributes),
            Self::Symlink { name, target, attributes } => {
                fields.kind(6).string(name).string(target).attributes(attributes)
            }
            Self::HardLink { name, path } => fields.kind(7).string(name).string(path),
            Self::Fifo { name, attributes } => fields.kind(8).string(name).attributes(attributes),
            Self::Remove { name } => fields.kind(9).string(name),
            Self::End { digest } => fields.kind(10).string(digest),
        };
    }

    pub(crate) fn read(input: &mut dyn Read) -> Result<Self, TransferError> {
        let mut fields = FieldReader(input);
        Ok(match fields.array::<1>()?[0] {
            1 => Self::Enter { name: fields.name()? },
            2 => Self::Leave { attributes: fields.attributes()? },
            3 => Self::Open { name: fields.name()? },
            4 => Self::Block { number: fields.number()?, data: fields.string(BLOCK_BYTES)? },
            5 => Self::Close { size: fields.number()?, attributes: fields.attributes()? },
            6 => Self::Symlink {
                name: fields.name()?,
                target: fields.string(STRING_BYTES_MAX)?,
                attributes: fields.attributes()?,
            },
            7 => Self::HardLink { name: fields.name()?, path: fields.string(STRING_BYTES_MAX)? },
            8 => Self::Fifo { name: fields.name()?, attributes: fields.attributes()? },
            9 => Self::Remove { name: fields.name()? },
            10 => Self::End { digest: fields.string(NAME_BYTES_MAX)? },
            _ => return Err(TransferError::Protocol("a message of an unknown kind")),
        })
    }
}

/// Fails unless it names an entry of the folder itself.
pub(crate) fn check_name(name: &[u8]) -> Result<(), TransferError> {
    match matches!(name, b"" | b"." | b"..") || name.contains(&b'/') || name.contains(&0) {
        true => Err(TransferError::Protocol("a name that no file can have")),
        false => Ok(()),
    }
}

struct FieldWriter<'a>(&'a mut Vec<u8>);

impl FieldWriter<'_> {
    fn kind(&mut self, kind: u8) -> &mut Self {
        self.0.push(kind);
        self
    }

    fn number(&mut self, number: u64) -> &mut Self {
        self.0.extend_from_slice(&number.to_be_bytes());
        self
    }

    fn string(&mut self, bytes: &[u8]) -> &mut Self {
        self.number(bytes.len() as u64).0.extend_from_slice(bytes);
        self
    }

    fn attributes(&mut self, attributes: &Attributes) -> &mut Self {
        let Attributes { mode, owner, modified, extended } = attributes;
        self.number((*mode).into()).number(owner.0.into()).number(owner.1.into());
        self.number(modified.0.cast_unsigned()).number(modified.1.into()).number(extended.len() as u64);
        extended.iter().fold(self, |fields, (name, value)| fields.string(name).string(value))
    }
}

struct FieldReader<'a>(&'a mut dyn Read);

impl FieldReader<'_> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], TransferError> {
        let mut bytes = [0; N];
        self.0.read_exact(&mut bytes).map_err(TransferError::Connection)?;
        Ok(bytes)
    }

    fn number(&mut self) -> Result<u64, TransferError> {
        self.array().map(u64::from_be_bytes)
    }

    fn at_most(&mut self, max: u64) -> Result<u32, TransferError> {
        let number = u32::try_from(self.number()?).ok().filter(|number| u64::from(*number) <= max);
        number.ok_or(TransferError::Protocol("a field that is too large"))
    }

    fn string(&mut self, bytes_max: usize) -> Result<Vec<u8>, TransferError> {
        let mut bytes = vec![0; self.at_most(bytes_max as u64)? as usize];
        self.0.read_exact(&mut bytes).map_err(TransferError::Connection)?;
        Ok(bytes)
    }

    fn name(&mut self) -> Result<Vec<u8>, TransferError> {
        self.string(NAME_BYTES_MAX).and_then(|name| check_name(&name).map(|()| name))
    }

    fn attributes(&mut self) -> Result<Attributes, TransferError> {
        let mode = self.at_most(0o7777)?;
        let owner = (self.at_most(u64::MAX)?, self.at_most(u64::MAX)?);
        let modified = (self.number()?.cast_signed(), self.at_most(999_999_999)?);
        let extended = (0..self.at_most(EXTENDED_MAX)?)
            .map(|_| Ok((self.string(NAME_BYTES_MAX)?, self.string(STRING_BYTES_MAX)?)))
            .collect::<Result<_, TransferError>>()?;
        Ok(Attributes { mode, owner, modified, extended })
    }
}
