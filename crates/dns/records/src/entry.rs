//! Reads the records that users write: the values of one name and type, as in a zone file.

use crate::words::{entries, quote, unescape};
use hickory_proto::rr::rdata::{CNAME, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::collections::BTreeSet;

/// The types that users can set.
pub const TYPES: [RecordType; 13] = [
    RecordType::A,
    RecordType::AAAA,
    RecordType::CAA,
    RecordType::CNAME,
    RecordType::HTTPS,
    RecordType::MX,
    RecordType::NAPTR,
    RecordType::PTR,
    RecordType::SRV,
    RecordType::SSHFP,
    RecordType::SVCB,
    RecordType::TLSA,
    RecordType::TXT,
];
/// Maximum records of one name and type. More hardly fit into an answer.
const VALUES_MAX: usize = 100;
/// Maximum length of one string in a TXT record (RFC 1035, section 3.3).
pub(crate) const STRING_BYTES_MAX: usize = 255;
/// The name of a domain itself, as zone files write it.
pub const APEX: &str = "@";
/// Lifetimes, s. Below the first, resolvers ask again for every visitor; above the second, they don't keep it anyway.
pub(crate) const TTL: std::ops::RangeInclusive<u32> = 30..=604_800;

/// What a user wrote is no record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// The domain can't be a zone.
    #[error("`{0}` is no domain")]
    Domain(String),
    /// The name can't be in DNS.
    #[error("`{0}` is no name: write it without the domain, such as `www`, or `@` for the domain itself")]
    Name(String),
    /// The type does not exist, or can't be set.
    #[error("records of the type `{0}` can't be set: {why}", why = why_not(.0))]
    Type(String),
    /// The lifetime is out of range.
    #[error("a TTL is between {min} and {max} seconds, and not {0}", min = TTL.start(), max = TTL.end())]
    Ttl(u32),
    /// There are too many values, or none.
    #[error("a name has 1 to {VALUES_MAX} records of a type, and not {0}")]
    Count(usize),
    /// The value does not fit its type.
    #[error("`{value}` is no value of a record of the type {kind}: {why}")]
    Value {
        /// What was written.
        value: String,
        /// The record's type.
        kind: RecordType,
        /// What is wrong.
        why: String,
    },
}

fn why_not(kind: &str) -> String {
    match kind.to_ascii_uppercase().as_str() {
        "NS" => "a part of a delegated domain can't be delegated further".to_owned(),
        "SOA" | "DNSKEY" | "DS" | "CDS" | "CDNSKEY" | "RRSIG" | "NSEC" => {
            "the platform makes them by itself".to_owned()
        }
        "SPF" => "SPF is a TXT record (RFC 7208)".to_owned(),
        "ALIAS" | "ANAME" => {
            "`atoll domains add` makes the domain lead to an app, with the right addresses".to_owned()
        }
        _ => format!("there are {}", TYPES.map(|kind| kind.to_string()).join(", ")),
    }
}

/// The name of a delegated domain.
///
/// # Errors
/// It is no domain.
pub fn origin(domain: &str) -> Result<Name, EntryError> {
    let wrong = |_| EntryError::Domain(domain.to_owned());
    Name::from_ascii(format!("{}.", domain.trim_end_matches('.'))).map_err(wrong)
}

/// Reads the records of one name and type.
///
/// # Errors
/// What is wrong with them.
pub fn records(
    origin: &Name,
    name: &str,
    kind: &str,
    ttl: u32,
    values: &[String],
) -> Result<Vec<Record>, EntryError> {
    let kind = record_type(kind)?;
    let owner = owner(origin, name)?;
    if !TTL.contains(&ttl) {
        return Err(EntryError::Ttl(ttl));
    }
    if !(1..=VALUES_MAX).contains(&values.len()) {
        return Err(EntryError::Count(values.len()));
    }
    let mut seen = BTreeSet::new();
    let mut records = Vec::with_capacity(values.len());
    for value in values {
        let wrong = |why: String| EntryError::Value { value: value.clone(), kind, why };
        let data = data(kind, value.trim()).map_err(wrong)?;
        // The same record twice would break its signature (RFC 4034, section 6.3).
        if seen.insert(data.clone()) {
            records.push(Record::from_rdata(owner.clone(), ttl, data));
        }
    }
    if kind == RecordType::CNAME && records.len() > 1 {
        return Err(EntryError::Value {
            value: values.join(", "),
            kind,
            why: "a name is an alias of one other name".to_owned(),
        });
    }
    Ok(records)
}

/// Checks records that are about to be set. [`records`] ignores words after a value, since stored ones may have them.
///
/// # Errors
/// What is wrong with them.
pub fn check(origin: &Name, name: &str, kind: &str, ttl: u32, values: &[String]) -> Result<(), EntryError> {
    records(origin, name, kind, ttl, values)?;
    let kind = record_type(kind)?;
    let count = match kind {
        RecordType::A | RecordType::AAAA => 1,
        RecordType::CAA => 3,
        RecordType::HTTPS | RecordType::SVCB => return Ok(()),
        _ => host_position(kind).map_or(usize::MAX, |at| at + 1),
    };
    let long = values.iter().find(|value| words(value).is_ok_and(|words| words.len() > count));
    let why = "it has too many words: give each record by itself".to_owned();
    long.map_or(Ok(()), |value| Err(EntryError::Value { value: value.clone(), kind, why }))
}

/// The type with this name, if users can set it.
pub(crate) fn record_type(text: &str) -> Result<RecordType, EntryError> {
    let kind = text.to_ascii_uppercase().parse::<RecordType>().ok();
    kind.filter(|kind| TYPES.contains(kind)).ok_or_else(|| EntryError::Type(text.to_owned()))
}

/// The whole name: `name` is below the domain, or `@`.
fn owner(origin: &Name, name: &str) -> Result<Name, EntryError> {
    if name == APEX {
        return Ok(origin.clone());
    }
    let wrong = || EntryError::Name(name.to_owned());
    let is_plain = |label: &str| {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        !label.is_empty() && label.bytes().all(allowed)
    };
    let rest = match name.strip_prefix('*') {
        Some("") => None,
        Some(rest) => Some(rest.strip_prefix('.').ok_or_else(wrong)?),
        None => Some(name),
    };
    if !rest.is_none_or(|rest| rest.split('.').all(is_plain)) {
        return Err(wrong());
    }
    let relative = Name::from_ascii(name.to_ascii_lowercase()).map_err(|_| wrong())?;
    relative.append_domain(origin).map_err(|_| wrong())
}

fn text<'a>(strings: impl Iterator<Item = &'a [u8]>) -> Result<RData, String> {
    TXT::try_new(strings).map(RData::TXT).map_err(|_| "the text is too long for one record".to_owned())
}

fn data(kind: RecordType, value: &str) -> Result<RData, String> {
    if kind == RecordType::TXT && !value.starts_with('"') {
        // Plain text, as people paste it: spaces and semicolons belong to it.
        return text(value.as_bytes().chunks(STRING_BYTES_MAX));
    }
    let mut words = words(value)?;
    if kind == RecordType::TXT {
        let strings = words.iter().map(|word| unescape(word)).collect::<Result<Vec<_>, _>>()?;
        if strings.iter().any(|string| string.len() > STRING_BYTES_MAX) {
            return Err(format!(
                "a string in quotes has at most {STRING_BYTES_MAX} characters: split it into several"
            ));
        }
        return text(strings.iter().map(Vec::as_slice));
    }
    // Zone files would add the domain to a host without the last dot, which is rarely meant.
    if let Some(host) = host_position(kind).and_then(|at| words.get_mut(at))
        && !host.ends_with('.')
    {
        if !host.contains('.') {
            return Err(format!("write the whole name in place of `{host}`, such as `{host}.example.com`"));
        }
        host.push('.');
    }
    // hickory takes `_` only at the start of a label.
    if let (RecordType::CNAME, [host]) = (kind, words.as_slice())
        && let Ok(host) = Name::from_ascii(host.to_ascii_lowercase())
    {
        return Ok(RData::CNAME(CNAME(host)));
    }
    RData::try_from_str(kind, &joined(&words)?).map_err(|error| error.to_string())
}

fn words(value: &str) -> Result<Vec<String>, String> {
    let entries = entries(value).map_err(|(_, why)| why.to_owned())?;
    Ok(entries.into_iter().flat_map(|entry| entry.words).collect())
}

/// Joins the words of a value, with its escapes in the form that hickory reads correctly.
pub(crate) fn joined(words: &[String]) -> Result<String, String> {
    let rewritten = |word: &String| match word.starts_with('"') {
        true => String::from_utf8(unescape(word)?)
            .ok()
            .filter(|text| !text.contains(char::is_control))
            .map(|text| quote(text.as_bytes()))
            .ok_or_else(|| "only TXT records can have bytes that are no text".to_owned()),
        false => Ok(word.clone()),
    };
    Ok(words.iter().map(rewritten).collect::<Result<Vec<_>, String>>()?.join(" "))
}

/// Which word of a value is a host.
pub(crate) const fn host_position(kind: RecordType) -> Option<usize> {
    match kind {
        RecordType::CNAME | RecordType::PTR => Some(0),
        RecordType::MX | RecordType::HTTPS | RecordType::SVCB => Some(1),
        RecordType::SRV => Some(3),
        RecordType::NAPTR => Some(5),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str, kind: &str, values: &[&str]) -> Result<Vec<String>, String> {
        let values: Vec<String> = values.iter().map(ToString::to_string).collect();
        let found = records(&origin("example.com").unwrap(), name, kind, 300, &values);
        let text = |record: &Record| format!("{} {}", record.name, record.data);
        found.map(|records| records.iter().map(text).collect()).map_err(|error| error.to_string())
    }

    #[test]
    fn records_are_read_as_people_write_them() {
        for (name, kind, value, expected) in [
            ("www", "a", "192.0.2.1", "www.example.com. 192.0.2.1"),
            ("@", "MX", "10 mail.example.net", "example.com. 10 mail.example.net."),
            ("@", "TXT", "v=spf1 include:example.net -all", "example.com. v=spf1 include:example.net -all"),
            ("_dmarc", "TXT", "v=DMARC1; p=none", "_dmarc.example.com. v=DMARC1; p=none"),
            ("x", "TXT", "\"one\" \"two\"", "x.example.com. onetwo"),
            ("x", "TXT", r#""a\059 caf\195\169""#, "x.example.com. a; café"),
            ("k", "CNAME", "k2_key.example.net", "k.example.com. k2_key.example.net."),
            ("*", "CNAME", "Other.example.net.", "*.example.com. other.example.net."),
            ("*.a", "AAAA", "2001:db8::1", "*.a.example.com. 2001:db8::1"),
            (
                "_sip._tcp",
                "SRV",
                "0 5 5060 sip.example.net",
                "_sip._tcp.example.com. 0 5 5060 sip.example.net.",
            ),
            ("@", "CAA", "0 issue letsencrypt.org", "example.com. 0 issue \"letsencrypt.org\""),
            ("svc", "HTTPS", "1 . alpn=h2", "svc.example.com. 1 . alpn=h2,"),
        ] {
            assert_eq!(
                read(name, kind, &[value]).map(|all| all.join("")),
                Ok(expected.to_owned()),
                "{value}"
            );
        }
        let long = "x".repeat(600);
        let records = records(&origin("example.com").unwrap(), "k", "TXT", 300, &[long]).unwrap();
        let RData::TXT(text) = &records[0].data else { panic!("{records:?}") };
        assert_eq!(text.txt_data.iter().map(|part| part.len()).collect::<Vec<_>>(), [255, 255, 90]);
        assert_eq!(read("a", "A", &["192.0.2.1", "192.0.2.1"]).unwrap().len(), 1, "the same one twice");
    }

    #[test]
    fn what_is_no_record_is_explained() {
        for (name, kind, value, why) in [
            ("www", "A", "192.0.2", "is no value of a record of the type A"),
            ("@", "MX", "mail.example.net", "type MX"),
            ("@", "MX", "10 mail", "`mail.example.com`"),
            ("a..b", "A", "192.0.2.1", "is no name"),
            ("a b", "A", "192.0.2.1", "is no name"),
            ("a*", "A", "192.0.2.1", "is no name"),
            ("www", "NS", "a.example.", "can't be delegated further"),
            ("@", "ALIAS", "a.example.", "atoll domains add"),
            ("@", "SPF", "v=spf1", "TXT record"),
            ("@", "FOO", "x", "there are A, AAAA"),
        ] {
            let error = read(name, kind, &[value]).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
        assert!(read("www", "A", &[]).unwrap_err().contains("not 0"));
        assert!(read("www", "CNAME", &["a.example", "b.example"]).unwrap_err().contains("one other name"));
        let wrong = records(&origin("example.com").unwrap(), "a", "A", 5, &["192.0.2.1".to_owned()]);
        assert_eq!(wrong, Err(EntryError::Ttl(5)));
    }
}
