//! Reads zone files, as other providers export them.

use crate::entry::{self, APEX, STRING_BYTES_MAX, TTL, TYPES, host_position, origin};
use crate::words::{Entry, entries, quote, unescape};
use hickory_proto::rr::{Name, RecordType};
use hickory_proto::serialize::txt::parse_ttl;
use std::collections::{BTreeMap, BTreeSet};

/// The lifetime of records that name none, s.
const DEFAULT_TTL: u32 = 300;
/// Types that exports have and hickory does not know. Some are providers' own.
const OTHER_TYPES: [&str; 11] =
    ["AFSDB", "ALIAS", "APEXALIAS", "DNAME", "LOC", "LUA", "RP", "SPF", "URI", "URL", "ZONEMD"];

/// The records of one name and type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileSet {
    /// The name below the domain; `@` for the domain itself.
    pub name: String,
    /// The type.
    pub kind: String,
    /// The lifetime, s.
    pub ttl_s: u32,
    /// The values.
    pub values: Vec<String>,
}

/// What a zone file has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ZoneFile {
    /// The records that can be set.
    pub sets: Vec<FileSet>,
    /// What was left out: the platform makes it by itself, or can't serve it.
    pub skipped: Vec<String>,
    /// Where the records differ from the file, or from what was probably meant.
    pub warnings: Vec<String>,
}

/// Reads the records of a domain from a zone file.
///
/// # Errors
/// The file can't be read, or has a record that can't be set; the text says where.
pub fn read(domain: &str, text: &str) -> Result<ZoneFile, String> {
    let mut reader = Reader {
        zone: origin(domain).map_err(|error| error.to_string())?,
        domain,
        origin: format!("{domain}."),
        ..Reader::default()
    };
    for entry in entries(text).map_err(|(line, why)| format!("line {line}: {why}"))? {
        reader.read(&entry).map_err(|why| format!("line {}: {why}", entry.line))?;
    }
    let Reader { sets, skipped, warnings, .. } = reader;
    if sets.is_empty() && skipped.is_empty() {
        return Err("it has no records".to_owned());
    }
    Ok(ZoneFile {
        sets: sets.into_values().collect(),
        skipped: skipped.into_iter().collect(),
        warnings: warnings.into_iter().collect(),
    })
}

#[derive(Default)]
struct Reader<'d> {
    domain: &'d str,
    zone: Name,
    /// What relative names end with, with the last dot.
    origin: String,
    /// The name of the record before, with the last dot.
    owner: Option<String>,
    /// The lifetime that `$TTL` has set, and the last one that a record has named.
    default_ttl: Option<u32>,
    last_ttl: Option<u32>,
    sets: BTreeMap<(String, RecordType), FileSet>,
    skipped: BTreeSet<String>,
    warnings: BTreeSet<String>,
}

impl Reader<'_> {
    fn read(&mut self, entry: &Entry) -> Result<(), String> {
        let Some((first, rest)) = entry.words.split_first() else { return Ok(()) };
        match (first.to_ascii_uppercase().as_str(), rest) {
            ("$ORIGIN", [name]) if name == self.domain => self.origin = format!("{name}."),
            ("$ORIGIN", [name]) => self.origin = self.absolute(name)?,
            ("$TTL", [ttl]) => {
                self.default_ttl = Some(parse_ttl(ttl).map_err(|_| format!("`{ttl}` is no TTL"))?)
            }
            (directive, _) if directive.starts_with('$') => {
                return Err(format!(
                    "only `$ORIGIN NAME` and `$TTL TIME` are read: `named-compilezone -o - {} FILE` writes the rest out",
                    self.domain
                ));
            }
            _ if entry.is_indented => self.record(&entry.words)?,
            _ => {
                self.owner = Some(self.absolute(first)?);
                self.record(rest)?;
            }
        }
        Ok(())
    }

    /// Reads what follows a record's name: lifetime and class in any order, the type and the value.
    fn record(&mut self, mut words: &[String]) -> Result<(), String> {
        let owner = self.owner.clone().ok_or("the first record has no name: remove the spaces before it")?;
        let mut own_ttl = None;
        let kind = loop {
            let word;
            (word, words) = words.split_first().ok_or("expected NAME [TTL] [IN] TYPE VALUE")?;
            match parse_ttl(word) {
                Ok(ttl) if own_ttl.is_none() => own_ttl = Some(ttl),
                _ if word.eq_ignore_ascii_case("IN") => {}
                _ => break word.to_ascii_uppercase(),
            }
        };
        self.last_ttl = own_ttl.or(self.last_ttl);
        let known =
            kind.bytes().all(|byte| byte.is_ascii_alphanumeric()).then(|| kind.parse::<RecordType>().ok());
        let known = known.flatten();
        if known.is_none() && !OTHER_TYPES.contains(&kind.as_str()) && !kind.starts_with("TYPE") {
            return Err(format!("`{kind}` is no type of a record: expected NAME [TTL] [IN] TYPE VALUE"));
        }
        let Some((name, kind)) = self.below(&owner).zip(known.filter(|kind| TYPES.contains(kind))) else {
            self.skipped.insert(format!("{owner} {kind}"));
            return Ok(());
        };
        let ttl_s = self.usable(own_ttl.or(self.default_ttl).or(self.last_ttl).unwrap_or(DEFAULT_TTL));
        let value = self.value(kind, words)?;
        let new = || FileSet { name: name.clone(), kind: kind.to_string(), ttl_s, values: Vec::new() };
        let set = self.sets.entry((name.clone(), kind)).or_insert_with(new);
        if set.ttl_s != ttl_s {
            set.ttl_s = set.ttl_s.min(ttl_s);
            self.warnings
                .insert(format!("the records {name} {kind} have different TTLs: all get the lowest"));
        }
        if !set.values.contains(&value) {
            set.values.push(value);
        }
        entry::check(&self.zone, &name, &set.kind, set.ttl_s, &set.values).map_err(|error| error.to_string())
    }

    fn usable(&mut self, ttl_s: u32) -> u32 {
        // Some providers export 1 for "automatic".
        let usable_s = if ttl_s == 1 { DEFAULT_TTL } else { ttl_s.clamp(*TTL.start(), *TTL.end()) };
        if usable_s != ttl_s {
            self.warnings.insert(format!("a TTL of {ttl_s} s becomes {usable_s} s"));
        }
        usable_s
    }

    /// A value, as `atoll dns records set` takes it.
    fn value(&mut self, kind: RecordType, words: &[String]) -> Result<String, String> {
        if words.is_empty() {
            return Err(format!("the {kind} record has no value"));
        }
        if kind == RecordType::TXT {
            return text_value(words);
        }
        let mut words = words.to_vec();
        if let Some(host) = host_position(kind).and_then(|at| words.get_mut(at)) {
            *host = self.absolute(host)?;
        }
        entry::joined(&words)
    }

    /// A whole name: lower case, ASCII, with the last dot.
    fn absolute(&mut self, word: &str) -> Result<String, String> {
        let wrong = || format!("`{word}` is no name");
        // Route 53 exports the star in octal. Read as decimal it would be the digit 4, which nobody escapes.
        let name = unescape(&word.replacen("\\052", "*", 1))?;
        let name = String::from_utf8(name).map_err(|_| wrong())?.to_ascii_lowercase();
        if word.contains("\\.") || name.contains(char::is_whitespace) {
            return Err(wrong());
        }
        let name =
            if name.is_ascii() { name } else { Name::from_utf8(name).map_err(|_| wrong())?.to_ascii() };
        if name == APEX {
            return Ok(self.origin.clone());
        }
        if name.ends_with('.') {
            return Ok(name);
        }
        let whole = format!("{name}.{}", self.origin.trim_start_matches('.'));
        if self.origin != "." && self.below(&format!("{name}.")).is_some() {
            self.warnings.insert(format!("`{name}` has no last dot, so it stands for `{whole}`"));
        }
        Ok(whole)
    }

    /// The name without the domain; `None` outside of it.
    fn below(&self, name: &str) -> Option<String> {
        match name.strip_suffix('.')?.strip_suffix(self.domain)? {
            "" => Some(APEX.to_owned()),
            rest => rest.strip_suffix('.').map(str::to_owned),
        }
    }
}

/// The strings of a TXT record: a single one as plain text, if that means the same.
fn text_value(words: &[String]) -> Result<String, String> {
    let strings = words.iter().map(|word| unescape(word)).collect::<Result<Vec<_>, _>>()?;
    if let [only] = strings.as_slice()
        && let Ok(text) = str::from_utf8(only)
        && !text.is_empty()
        && text.trim() == text
        && !text.starts_with('"')
        && !text.contains(char::is_control)
    {
        return Ok(text.to_owned());
    }
    // Some providers export strings that are longer than DNS allows.
    let parts = |string: &Vec<u8>| match string.is_empty() {
        true => vec![quote(b"")],
        false => string.chunks(STRING_BYTES_MAX).map(quote).collect(),
    };
    Ok(strings.iter().flat_map(parts).collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::records;

    const EXPORT: &str = "\u{feff}$ORIGIN example.com.\r\n$TTL 3600\r\n\
        @ IN SOA ns1.old.example. admin.example.com. ( 1 7200\r\n 3600 1209600 3600 )\r\n\
        @ IN NS ns1.old.example.\r\n\
        @ 1 IN MX 10 mail ; the office\r\n\
        www\tIN\tCNAME\texample.com.\r\n\
        _dmarc IN TXT \"v=DMARC1; p=none\"\r\n\
        k1._domainkey IN TXT ( \"v=DKIM1; k=rsa; \" \"p=MIGf\" )\r\n\
        svc IN HTTPS 1 . alpn=h3,h2 port=8443\r\n\
        *.dev 60 IN A 192.0.2.7\r\n";

    #[test]
    fn an_export_of_another_provider_is_taken_over() {
        let file = read("example.com", EXPORT).unwrap();
        assert_eq!(file.skipped, ["example.com. NS", "example.com. SOA"]);
        assert_eq!(file.warnings, ["a TTL of 1 s becomes 300 s"]);
        let zone = origin("example.com").unwrap();
        let mut all = Vec::new();
        for set in &file.sets {
            for record in records(&zone, &set.name, &set.kind, set.ttl_s, &set.values).unwrap() {
                all.push(format!("{} {} {} {}", record.name, record.ttl, record.record_type(), record.data));
            }
        }
        all.sort();
        assert_eq!(
            all,
            [
                "*.dev.example.com. 60 A 192.0.2.7",
                "_dmarc.example.com. 3600 TXT v=DMARC1; p=none",
                "example.com. 300 MX 10 mail.example.com.",
                "k1._domainkey.example.com. 3600 TXT v=DKIM1; k=rsa; p=MIGf",
                "svc.example.com. 3600 HTTPS 1 . alpn=h3,h2, port=8443",
                "www.example.com. 3600 CNAME example.com.",
            ]
        );
    }

    #[test]
    fn the_forms_of_rfc_1035_and_of_providers_are_read() {
        const SOA: &str = "@ 600 IN SOA ns.example.net. admin.example.net. 1 2 3 4 5\n";
        for (text, expected) in [
            ("$TTL 1h\nwww IN 1d A 192.0.2.1", "www 86400 A 192.0.2.1"),
            ("$ttl 1h\nwww A 192.0.2.1\n\ta 192.0.2.2", "www 3600 A 192.0.2.1, 192.0.2.2"),
            (r#"_dmarc TXT "v=DMARC1\059 p=none\; x""#, "_dmarc 300 TXT v=DMARC1; p=none; x"),
            (r#"note TXT "caf\195\169""#, "note 300 TXT café"),
            (r#"x TXT "a=1" b\;2 "" "\"\255""#, r#"x 300 TXT "a=1" "b;2" "" "\"\255""#),
            (r#"@ CAA 0 issue "ca.example\059 a=b""#, r#"@ 300 CAA 0 issue "ca.example; a=b""#),
            ("k2_key CNAME k2_key.example.net.", "k2_key 300 CNAME k2_key.example.net."),
            (r"\052.example.com. 60 IN CNAME @", "* 60 CNAME example.com."),
            ("$ORIGIN .\nexample.com MX 10 mail.example.net", "@ 300 MX 10 mail.example.net."),
            ("$ORIGIN dev\nbücher MX 0 .", "xn--bcher-kva.dev 300 MX 0 ."),
            (&format!("{SOA}www A 192.0.2.1\n{SOA}"), "www 600 A 192.0.2.1"),
            ("@ SPF \"v=spf1 -all\"\n@ ALIAS a.example.\nwww\u{a0}A\u{a0}192.0.2.1", "www 300 A 192.0.2.1"),
        ] {
            let file = read("example.com", text).unwrap();
            let shown =
                |set: &FileSet| format!("{} {} {} {}", set.name, set.ttl_s, set.kind, set.values.join(", "));
            assert_eq!(file.sets.iter().map(shown).collect::<Vec<_>>(), [expected], "{text}");
            assert_eq!(file.warnings, [""; 0], "{text}");
        }
        let doubled = read("example.com", "www.example.com A 192.0.2.1").unwrap();
        assert!(doubled.warnings[0].ends_with("`www.example.com.example.com.`"));
    }

    #[test]
    fn a_fault_has_its_line() {
        for (record, why) in [
            ("x A 192.0.2.1 192.0.2.2", "too many words"),
            ("x TXT \"open", "not closed"),
            ("x TXT ( a", "not closed"),
            ("x TXT “a b”", "typographic"),
            ("x TXT \"\\256\"", "three decimal digits"),
            ("x AA 192.0.2.1", "no type"),
            ("$INCLUDE other.zone", "named-compilezone"),
        ] {
            let error = read("example.com", &format!("@ TXT ( a\r\n b )\r\n{record}\r\n")).unwrap_err();
            assert!(error.starts_with("line 3: ") && error.contains(why), "{error}");
        }
        let broken = "$TTL 60\nwww A 192.0.2.1\nmail A 192.0.2\nx A 192.0.2.3\n";
        let why = read("example.com", broken).unwrap_err();
        assert!(why.starts_with("line 3: "), "{why}");
        assert_eq!(read("example.com", "; a failed export\n").unwrap_err(), "it has no records");
        let old_mac = read("example.com", "$TTL 60\rwww A 192.0.2.1\r").unwrap();
        assert_eq!(old_mac.sets[0].values, ["192.0.2.1"]);
    }
}
