//! Reads the certificates and keys that users bring, as PEM (RFC 7468).
//!
//! Such files are joined, indented and pasted. White space and line ends don't matter here, and a damaged section is an
//! error: leaving it out would serve half a chain.

use atoll_os::text::{self, NotText};
use data_encoding::BASE64;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

/// Why a file can't be read. The message never repeats its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// The file's encoding is not known.
    #[error(transparent)]
    Text(#[from] NotText),
    /// The file is an archive with certificates and a key.
    #[error(
        "it is PKCS#12 (.pfx, .p12), and PEM is needed: `openssl pkcs12 -in FILE -nodes -out all.pem` makes one file \
         with certificates and key"
    )]
    Pkcs12,
    /// The file is a certificate or a key in binary form.
    #[error(
        "it is binary (DER), and PEM is needed: `openssl x509 -inform der -in FILE` converts a certificate, and \
         `openssl pkey -inform der -in FILE` a key"
    )]
    Der,
    /// The certificates are within another structure.
    #[error("it is PKCS#7 (.p7b): `openssl pkcs7 -print_certs -in FILE` takes the certificates out")]
    Pkcs7,
    /// The key has a passphrase.
    #[error("the private key is encrypted: `openssl pkey -in FILE -out KEY` takes the passphrase off")]
    Encrypted,
    /// A section that begins in this line has no end.
    #[error(
        "what begins in line {0} has no line `-----END …-----`: copy it again, with five hyphens on each side"
    )]
    NoEnd(usize),
    /// A section that ends in this line has no beginning.
    #[error(
        "what ends in line {0} has no line `-----BEGIN …-----`: copy it again, with five hyphens on each side"
    )]
    NoBegin(usize),
    /// A section that begins in this line is not base64.
    #[error("what begins in line {0} is not valid base64: a part is missing, or other text got into it")]
    Damaged(usize),
}

/// Decodes the content of a PEM file.
///
/// # Errors
/// It is no text.
pub fn text(bytes: &[u8]) -> Result<String, PemError> {
    match bytes {
        // A DER sequence with a long length, which no text begins with; in PKCS#12, the version 3 follows.
        [0x30, 0x82, _, _, 2, 1, 3, ..] | [0x30, 0x80, 2, 1, 3, ..] => Err(PemError::Pkcs12),
        [0x30, 0x80..=0x84, ..] | [0x30, _, 2, 1, ..] => Err(PemError::Der),
        _ => Ok(text::decode_lossy(bytes.to_vec())?),
    }
}

/// Reads all certificates, in their order.
///
/// # Errors
/// The file is no PEM, or a part of it is damaged.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let sections = sections(&text(pem)?)?;
    let certificates = sections.iter().filter(|section| section.label == "CERTIFICATE");
    let certificates: Vec<_> =
        certificates.map(|section| section.der().map(Into::into)).collect::<Result<_, _>>()?;
    if certificates.is_empty() && sections.iter().any(|section| section.label == "PKCS7") {
        return Err(PemError::Pkcs7);
    }
    Ok(certificates)
}

/// Reads the first private key.
///
/// # Errors
/// The file is no PEM, a part of it is damaged, or the key is encrypted.
pub fn private_key(pem: &[u8]) -> Result<Option<PrivateKeyDer<'static>>, PemError> {
    for section in sections(&text(pem)?)? {
        return Ok(Some(match section.label.as_str() {
            "ENCRYPTED PRIVATE KEY" => return Err(PemError::Encrypted),
            // OpenSSL's older form of encryption (RFC 1421).
            _ if section.body.contains("Proc-Type:") => return Err(PemError::Encrypted),
            "PRIVATE KEY" => PrivateKeyDer::Pkcs8(section.der()?.into()),
            "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(section.der()?.into()),
            "EC PRIVATE KEY" => PrivateKeyDer::Sec1(section.der()?.into()),
            _ => continue,
        }));
    }
    Ok(None)
}

struct Section {
    label: String,
    /// Where it begins, from 1.
    line: usize,
    body: String,
}

impl Section {
    fn der(&self) -> Result<Vec<u8>, PemError> {
        // A file that was copied out of JSON has its line ends as escapes.
        let body = self.body.replace("\\r", "").replace("\\n", "");
        let base64: String = body.split_whitespace().collect();
        BASE64.decode(base64.as_bytes()).map_err(|_| PemError::Damaged(self.line))
    }
}

fn sections(text: &str) -> Result<Vec<Section>, PemError> {
    let (mut all, mut open, mut is_commented_out) = (Vec::new(), None::<Section>, false);
    for (mut rest, line) in text::lines(text).zip(1..) {
        if open.is_none() && rest.trim_start().starts_with('#') {
            is_commented_out = (is_commented_out || rest.contains(BEGIN)) && !rest.contains(END);
            continue;
        }
        while let Some(Marker { before, is_begin, label, after }) = Marker::first(rest) {
            match (open.take(), is_begin) {
                (None, true) => open = Some(Section { label: label.to_owned(), line, body: String::new() }),
                (None, false) if is_commented_out => {}
                (None, false) => return Err(PemError::NoBegin(line)),
                (Some(section), false) if section.label == label => {
                    all.push(Section { body: section.body + before, ..section });
                }
                (Some(section), _) => return Err(PemError::NoEnd(section.line)),
            }
            (rest, is_commented_out) = (after, false);
        }
        open.iter_mut().for_each(|section| section.body.push_str(rest));
    }
    open.map_or(Ok(all), |section| Err(PemError::NoEnd(section.line)))
}

/// The beginning or the end of a section, anywhere in a line.
struct Marker<'l> {
    before: &'l str,
    is_begin: bool,
    label: &'l str,
    after: &'l str,
}

impl<'l> Marker<'l> {
    fn first(line: &'l str) -> Option<Self> {
        let find = |start: &str| {
            let (before, rest) = line.split_once(start)?;
            let (label, after) = rest.split_once(DASHES)?;
            Some(Self { before, is_begin: start == BEGIN, label, after })
        };
        [BEGIN, END].into_iter().filter_map(find).min_by_key(|marker| marker.before.len())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    const FIRST: &str = "-----BEGIN CERTIFICATE-----\nZmly\nc3Q=\n-----END CERTIFICATE-----\n";
    const SECOND: &str = "-----BEGIN CERTIFICATE-----\nc2Vj\nb25k\n-----END CERTIFICATE-----\n";

    fn read(pem: impl AsRef<[u8]>) -> Result<Vec<String>, PemError> {
        let text = |der: &CertificateDer<'_>| String::from_utf8(der.to_vec()).unwrap();
        Ok(certificates(pem.as_ref())?.iter().map(text).collect())
    }

    #[test]
    fn a_chain_is_the_same_however_it_was_saved_or_pasted() {
        let both = format!("{FIRST}{SECOND}");
        let utf16 = format!("\u{feff}{both}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let latin = [b"subject=M\xfcller\n", both.as_bytes()].concat();
        let joined = [format!("{}{SECOND}", FIRST.trim_end()), format!("\u{feff}{FIRST}\u{feff}{SECOND}")];
        let ends =
            ["\r\n", "\r", " ", "\n    ", " \n\u{a0}", "\\n", "\n\n"].map(|end| both.replace('\n', end));
        for pem in joined.into_iter().chain(ends).map(String::into_bytes).chain([utf16, latin]) {
            assert_eq!(read(&pem).unwrap(), ["first", "second"], "{}", pem.escape_ascii());
        }
    }

    #[test]
    fn a_certificate_that_is_commented_out_is_not_read() {
        for first in [format!("#{FIRST}"), format!("# {}\n", FIRST.replace('\n', "\n# "))] {
            assert_eq!(read(format!("{first}{SECOND}")).unwrap(), ["second"]);
        }
    }

    #[test]
    fn what_cannot_be_read_is_refused_with_its_cause() {
        let after_first = |second: String| read(format!("{FIRST}{second}")).unwrap_err();
        assert_eq!(after_first(SECOND.replacen("-----", "—", 1)), PemError::NoBegin(8));
        assert_eq!(after_first(SECOND.replace("-----END", "----END")), PemError::NoEnd(5));
        assert_eq!(after_first(SECOND.replace("b25k", "b2…")), PemError::Damaged(5));
        assert_eq!(read(FIRST.replace("CERTIFICATE", "PKCS7")), Err(PemError::Pkcs7));
        assert_eq!(read(b"\x30\x82\x0a\x01\x02\x01\x03\x30"), Err(PemError::Pkcs12));
        assert_eq!(read(b"\x30\x82\x03\x01\x30\x82"), Err(PemError::Der));
        let key = |label, body| {
            private_key(
                format!("{FIRST}{}", SECOND.replace("CERTIFICATE", label).replace("c2Vj", body)).as_bytes(),
            )
        };
        assert_eq!(key("ENCRYPTED PRIVATE KEY", ""), Err(PemError::Encrypted));
        assert_eq!(key("RSA PRIVATE KEY", "Proc-Type: 4,ENCRYPTED"), Err(PemError::Encrypted));
        assert_eq!(key("EC PRIVATE KEY", "").unwrap().unwrap().secret_der(), b"ond");
        assert_eq!(key("PUBLIC KEY", ""), Ok(None));
    }
}
