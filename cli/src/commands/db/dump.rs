//! Recognizes a dump by its first bytes.

mod sql;

use crate::args::Database;
use flate2::read::MultiGzDecoder;
use sql::Dialect;
use std::io::{self, BufReader, Cursor, Read, Write};

const HEAD_BYTES: u64 = 512;
/// How much of an archive is searched for the settings of its database, which are among its first entries.
const CONTENTS_BYTES: u64 = 256 << 10;
/// The first bytes of files that are no dump as they are, each with the advice.
const REFUSED: &[(&[u8], &str)] = &[
    (
        b"\xff\xfe",
        "it is UTF-16, as PowerShell's `>` writes it, which damages dumps: let the dump program write the file",
    ),
    (b"\xfe\xff", "it is UTF-16: convert it to UTF-8"),
    (b"PK\x03\x04", "it is a zip file: unpack it"),
    (b"\x28\xb5\x2f\xfd", "it is compressed with zstd: unpack it"),
    (b"\xfd7zXZ", "it is compressed with xz: unpack it"),
    (b"BZh", "it is compressed with bzip2: unpack it"),
    (b"SQLite format 3", "it is an SQLite database: convert it, for example with pgloader"),
];

#[derive(Debug, thiserror::Error)]
pub(super) enum DumpError {
    #[error("{0}")]
    Read(#[from] io::Error),
    #[error("the database's client has ended")]
    Send(io::Error),
    #[error("{0}")]
    Refused(String),
}

/// A dump whose format fits the database.
pub(super) struct Dump {
    reader: Box<dyn Read + Send>,
    database: Database,
    /// Set for plain text.
    dialect: Option<Dialect>,
}

impl Dump {
    pub(super) fn open(reader: Box<dyn Read + Send>, database: Database) -> Result<Self, DumpError> {
        let (mut head, mut rest) = split(reader)?;
        if head.starts_with(b"\x1f\x8b") {
            (head, rest) = split(Box::new(MultiGzDecoder::new(Cursor::new(head).chain(rest))))?;
        }
        if head.starts_with(b"\xef\xbb\xbf") {
            head.drain(..3);
        }
        let dialect = recognize(&head, database).map_err(DumpError::Refused)?;
        Ok(Self { reader: Box::new(Cursor::new(head).chain(rest)), database, dialect })
    }

    pub(super) const fn is_text(&self) -> bool {
        self.dialect.is_some()
    }

    /// Writes what the database is to load. Returns the number of statements that are left out.
    pub(super) fn copy(mut self, output: &mut dyn Write) -> Result<u64, DumpError> {
        if let Some(dialect) = self.dialect {
            return sql::copy(dialect, &mut BufReader::new(self.reader), output);
        }
        if self.database == Database::Postgres {
            let mut head = Vec::new();
            self.reader.by_ref().take(CONTENTS_BYTES).read_to_end(&mut head)?;
            output
                .write_all(&[sql::settings_of_archive(&head), vec![b'\n'], head].concat())
                .map_err(DumpError::Send)?;
        }
        let mut buffer = vec![0; 64 << 10];
        loop {
            match self.reader.read(&mut buffer)? {
                0 => return Ok(0),
                length => output.write_all(&buffer[..length]).map_err(DumpError::Send)?,
            }
        }
    }
}

fn split(mut reader: Box<dyn Read + Send>) -> io::Result<(Vec<u8>, Box<dyn Read + Send>)> {
    let mut head = Vec::new();
    reader.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok((head, reader))
}

/// Returns the dialect of a dump in plain text.
fn recognize(head: &[u8], database: Database) -> Result<Option<Dialect>, String> {
    if let Some((_, advice)) = REFUSED.iter().find(|(start, _)| head.starts_with(start)) {
        return Err((*advice).to_owned());
    }
    let text = String::from_utf8_lossy(head);
    let is_archive = head.starts_with(b"PGDMP") || head.starts_with(b"toc.dat\0");
    let maker = match () {
        () if text.trim().is_empty() => return Err("it is empty".to_owned()),
        () if head.starts_with(b"REDIS0") => Some(Database::Redis),
        () if is_archive || text.contains("-- PostgreSQL database") => Some(Database::Postgres),
        () if text.contains("-- MySQL dump") || text.contains("-- MariaDB dump") => Some(Database::Mysql),
        () if head.contains(&0) => return Err("it is neither SQL nor a dump in a known format".to_owned()),
        () => None,
    };
    match (maker, database) {
        (Some(maker), _) if maker != database => {
            Err(format!("it is a dump of {}, and the service is {}", maker.title(), database.title()))
        }
        (None, Database::Redis) => Err("it is no RDB snapshot; `redis-cli --rdb FILE` makes one".to_owned()),
        (_, Database::Redis) => Ok(None),
        (_, Database::Postgres) => Ok((!is_archive).then_some(Dialect::Postgres)),
        (_, Database::Mysql) => Ok(Some(Dialect::Mysql)),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn load(bytes: &[u8], database: Database) -> Result<Vec<u8>, String> {
        let mut output = Vec::new();
        let dump = Dump::open(Box::new(Cursor::new(bytes.to_vec())), database);
        dump.and_then(|dump| dump.copy(&mut output)).map(|_| output).map_err(|error| error.to_string())
    }

    #[test]
    fn a_dump_may_be_compressed_or_have_a_byte_order_mark() {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        encoder.write_all(b"\xef\xbb\xbfSELECT 1;\r\n").unwrap();
        let packed = encoder.finish().unwrap();
        assert_eq!(load(&packed, Database::Mysql).unwrap(), b"SELECT 1;\r\n");
        assert!(load(&packed[..packed.len() - 4], Database::Mysql).is_err());
        assert_eq!(load(b"PGDMP\0\\x", Database::Postgres).unwrap(), b"\nPGDMP\0\\x");
    }

    #[test]
    fn another_kind_of_file_is_refused_with_the_cause() {
        for (bytes, database, cause) in [
            (&b" \n"[..], Database::Postgres, "empty"),
            (b"\xff\xfe-\0-\0", Database::Postgres, "UTF-16"),
            (b"-- MySQL dump 10.13", Database::Postgres, "of MySQL, and the service is PostgreSQL"),
            (b"PGDMP\0", Database::Redis, "of PostgreSQL"),
            (b"SET a 1", Database::Redis, "no RDB"),
            (b"\x7fELF\0", Database::Mysql, "neither"),
        ] {
            let error = load(bytes, database).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
