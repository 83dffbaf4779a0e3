//! Ranges of a stored body (RFC 9110, section 14).

/// Maximum ranges of a request. With more, the whole body is sent, which costs less than many parts (CVE-2011-3192 and
/// its kin).
pub(crate) const RANGES_MAX: usize = 16;
/// Maximum length of a `Range` that is read, in bytes.
const BYTES_MAX: usize = 1024;

/// What a `Range` selects of a body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selection {
    /// The whole body: there is no range that the cache accepts.
    Whole,
    /// These parts, in the requested order: the first and last byte of each.
    Parts(Vec<(u64, u64)>),
    /// Nothing: all ranges begin after the end (416).
    Unsatisfiable,
}

/// Reads a `Range` for a body of `length` bytes. Selects the whole body if ranges overlap, if there are more than 16,
/// or if the unit is not bytes.
#[must_use]
pub fn select(range: &[u8], length: u64) -> Selection {
    let Some(specs) =
        std::str::from_utf8(range).ok().filter(|text| text.len() <= BYTES_MAX).and_then(specs_of)
    else {
        return Selection::Whole;
    };
    let mut parts: Vec<(u64, u64)> = Vec::new();
    for (n, spec) in specs.split(',').map(str::trim).enumerate() {
        if n >= RANGES_MAX {
            return Selection::Whole;
        }
        match part(spec, length) {
            Some(Some(part)) => parts.push(part),
            Some(None) => {}
            // One invalid range makes the field invalid, as if it were absent.
            None => return Selection::Whole,
        }
    }
    let overlap = |(n, part): (usize, &(u64, u64))| {
        parts[..n].iter().any(|other| part.0 <= other.1 && other.0 <= part.1)
    };
    if parts.is_empty() {
        Selection::Unsatisfiable
    } else if parts.iter().enumerate().any(overlap) {
        Selection::Whole
    } else {
        Selection::Parts(parts)
    }
}

fn specs_of(text: &str) -> Option<&str> {
    let (unit, specs) = text.trim().split_once('=')?;
    unit.eq_ignore_ascii_case("bytes").then_some(specs)
}

/// Parses one range into its first and last byte. Returns `Some(None)` if it begins after the end, and `None` if it is
/// invalid.
fn part(spec: &str, length: u64) -> Option<Option<(u64, u64)>> {
    let (first, last) = spec.split_once('-')?;
    let number = |text: &str| {
        let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        digits.then(|| text.parse::<u64>().unwrap_or(u64::MAX))
    };
    if first.is_empty() {
        let suffix = number(last)?.min(length);
        return Some((suffix > 0).then(|| (length - suffix, length - 1)));
    }
    let first = number(first)?;
    let last = if last.is_empty() { u64::MAX } else { number(last)? };
    if first > last {
        return None;
    }
    Some((first < length).then(|| (first, last.min(length - 1))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn ranges_are_read_or_the_whole_is_sent() {
        let parts = |list: &[(u64, u64)]| Selection::Parts(list.to_vec());
        for (text, expected) in [
            ("bytes=0-0", parts(&[(0, 0)])),
            ("bytes=0-99999999999999999999999", parts(&[(0, 99)])),
            ("Bytes=5-", parts(&[(5, 99)])),
            ("bytes=-5", parts(&[(95, 99)])),
            ("bytes=-500", parts(&[(0, 99)])),
            ("bytes=0-1, 98-", parts(&[(0, 1), (98, 99)])),
            ("bytes=90-200, 300-400", parts(&[(90, 99)])),
            ("bytes=100-", Selection::Unsatisfiable),
            ("bytes=-0", Selection::Unsatisfiable),
            ("bytes=0-5,3-9", Selection::Whole),
            ("bytes=5-2", Selection::Whole),
            ("bytes=a-b", Selection::Whole),
            ("bytes=", Selection::Whole),
            ("bytes 0-1", Selection::Whole),
            ("lines=0-1", Selection::Whole),
            ("bytes=--1", Selection::Whole),
            ("bytes=+1-2", Selection::Whole),
        ] {
            assert_eq!(select(text.as_bytes(), 100), expected, "{text}");
        }
        let many = (0..1000).map(|n| format!("{n}-{n}")).collect::<Vec<_>>().join(",");
        assert_eq!(select(format!("bytes={many}").as_bytes(), 10_000), Selection::Whole);
        assert_eq!(select(b"bytes=0-0", 0), Selection::Unsatisfiable);
    }

    proptest! {
        #[test]
        fn parts_lie_within_the_body_and_apart(text in "bytes=[0-9,\\- ]{0,60}", length in 0u64..2000) {
            if let Selection::Parts(parts) = select(text.as_bytes(), length) {
                let mut taken = vec![false; length as usize];
                for (first, last) in parts {
                    prop_assert!(first <= last && last < length);
                    for byte in first..=last {
                        prop_assert!(!std::mem::replace(&mut taken[byte as usize], true));
                    }
                }
            }
        }
    }
}
