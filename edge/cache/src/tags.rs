//! Tags: words in a response's fields that it can be purged by.

use http::header::{HeaderMap, HeaderName, HeaderValue};

/// Cloudflare's field for tags; also used between edges.
pub(crate) const CACHE_TAG: HeaderName = HeaderName::from_static("cache-tag");
/// Fastly's and Varnish's field for tags.
const SURROGATE_KEY: HeaderName = HeaderName::from_static("surrogate-key");
/// Maximum tags of a response. One with more is not stored, because purges would miss it.
const TAGS_MAX: usize = 1024;
/// Maximum length of a tag, in bytes. A purge can't name a longer one.
const TAG_BYTES_MAX: usize = 256;

/// Removes the tags from a response's fields and returns them. They stand in the field that the app names, or else in
/// the two usual ones; another edge sends them in [`CACHE_TAG`]. Clients see tags only if the app's rule says so.
pub(crate) fn take(headers: &mut HeaderMap, named: Option<&HeaderName>, from_edge: bool) -> Box<[Box<str>]> {
    let tags = words(headers, named, from_edge).take(TAGS_MAX).map(Box::from).collect();
    strip(headers, named);
    tags
}

/// Whether the response has no more than the maximum of tags.
pub(crate) fn are_few(headers: &HeaderMap, named: Option<&HeaderName>, from_edge: bool) -> bool {
    words(headers, named, from_edge).nth(TAGS_MAX).is_none()
}

fn words<'h>(
    headers: &'h HeaderMap,
    named: Option<&'h HeaderName>,
    from_edge: bool,
) -> impl Iterator<Item = &'h str> {
    static USUAL: [HeaderName; 2] = [SURROGATE_KEY, CACHE_TAG];
    let read = named.map_or(&USUAL[..], std::slice::from_ref);
    let from_edge_field = (from_edge && !read.contains(&CACHE_TAG)).then_some(&USUAL[1]);
    let lines = read.iter().chain(from_edge_field).flat_map(|name| headers.get_all(name));
    let words = lines.flat_map(|line| line.as_bytes().split(|byte| b" ,\t".contains(byte)));
    // Skip what is not text: no purge can name it.
    words
        .filter(|word| (1..=TAG_BYTES_MAX).contains(&word.len()))
        .filter_map(|word| str::from_utf8(word).ok())
}

/// Removes the fields that tags stand in.
pub fn strip(headers: &mut HeaderMap, named: Option<&HeaderName>) {
    for name in [&SURROGATE_KEY, &CACHE_TAG].into_iter().chain(named) {
        headers.remove(name);
    }
}

/// Writes tags into a field.
pub(crate) fn write(headers: &mut HeaderMap, name: &HeaderName, tags: &[Box<str>]) {
    if tags.is_empty() {
        return;
    }
    if let Ok(value) = HeaderValue::try_from(tags.join(" ").into_bytes()) {
        headers.insert(name, value);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn headers() -> HeaderMap {
        let lines = [("surrogate-key", "a b"), ("cache-tag", "c,d"), ("x-tags", "e  f"), ("x", "y")];
        lines.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    #[test]
    fn tags_are_taken_out_and_can_be_told_again() {
        let mut all = headers();
        assert_eq!(take(&mut all, None, false).join("|"), "a|b|c|d");
        assert_eq!(all.len(), 2);
        let (mut all, own) = (headers(), HeaderName::from_static("x-tags"));
        let tags = take(&mut all, Some(&own), false);
        assert_eq!((tags.join("|"), all.len()), ("e|f".to_owned(), 1));
        write(&mut all, &own, &tags);
        assert_eq!(all[&own], "e f");
        let mut from_edge = HeaderMap::new();
        write(&mut from_edge, &CACHE_TAG, &tags);
        assert_eq!(take(&mut from_edge, Some(&own), true).join("|"), "e|f", "as another edge tells them");
        write(&mut from_edge, &CACHE_TAG, &["café".into()]);
        assert_eq!(take(&mut from_edge, None, true).join("|"), "café");
        let mut many = HeaderMap::new();
        many.insert(CACHE_TAG, "t ".repeat(TAGS_MAX).parse().unwrap());
        assert!(are_few(&many, None, false));
        many.append(CACHE_TAG, "u".parse().unwrap());
        assert!(!are_few(&many, None, false));
        let mut odd = HeaderMap::new();
        odd.insert(CACHE_TAG, HeaderValue::from_bytes(b"a \xff b").unwrap());
        assert_eq!(
            take(&mut odd, None, false).join("|"),
            "a|b",
            "one that is no text does not hide the others"
        );
    }
}
