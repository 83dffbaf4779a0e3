//! The static table (RFC 7541, appendix A).

/// Names and values. The first entry has the index 1.
pub(super) const STATIC_TABLE: [(&str, &str); 61] = [
    (":authority", ""),
    (":method", "GET"),
    (":method", "POST"),
    (":path", "/"),
    (":path", "/index.html"),
    (":scheme", "http"),
    (":scheme", "https"),
    (":status", "200"),
    (":status", "204"),
    (":status", "206"),
    (":status", "304"),
    (":status", "400"),
    (":status", "404"),
    (":status", "500"),
    ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"),
    ("accept-language", ""),
    ("accept-ranges", ""),
    ("accept", ""),
    ("access-control-allow-origin", ""),
    ("age", ""),
    ("allow", ""),
    ("authorization", ""),
    ("cache-control", ""),
    ("content-disposition", ""),
    ("content-encoding", ""),
    ("content-language", ""),
    ("content-length", ""),
    ("content-location", ""),
    ("content-range", ""),
    ("content-type", ""),
    ("cookie", ""),
    ("date", ""),
    ("etag", ""),
    ("expect", ""),
    ("expires", ""),
    ("from", ""),
    ("host", ""),
    ("if-match", ""),
    ("if-modified-since", ""),
    ("if-none-match", ""),
    ("if-range", ""),
    ("if-unmodified-since", ""),
    ("last-modified", ""),
    ("link", ""),
    ("location", ""),
    ("max-forwards", ""),
    ("proxy-authenticate", ""),
    ("proxy-authorization", ""),
    ("range", ""),
    ("referer", ""),
    ("refresh", ""),
    ("retry-after", ""),
    ("server", ""),
    ("set-cookie", ""),
    ("strict-transport-security", ""),
    ("transfer-encoding", ""),
    ("user-agent", ""),
    ("vary", ""),
    ("via", ""),
    ("www-authenticate", ""),
];

/// Returns the index of a name that responses have; 0 if it has none.
#[inline]
pub(super) fn index_of(name: &[u8]) -> u8 {
    match name {
        b"accept-ranges" => 18,
        b"access-control-allow-origin" => 20,
        b"age" => AGE,
        b"allow" => 22,
        b"authorization" => AUTHORIZATION,
        b"cache-control" => 24,
        b"content-disposition" => 25,
        b"content-encoding" => 26,
        b"content-language" => 27,
        b"content-length" => CONTENT_LENGTH,
        b"content-location" => 29,
        b"content-range" => CONTENT_RANGE,
        b"content-type" => 31,
        b"date" => DATE,
        b"etag" => ETAG,
        b"expires" => 36,
        b"last-modified" => 44,
        b"link" => 45,
        b"location" => LOCATION,
        b"proxy-authenticate" => 48,
        b"refresh" => 52,
        b"retry-after" => 53,
        b"server" => 54,
        b"set-cookie" => SET_COOKIE,
        b"strict-transport-security" => 56,
        b"vary" => 59,
        b"via" => 60,
        b"www-authenticate" => 61,
        _ => 0,
    }
}

pub(super) const STATUS: u8 = 8;
pub(super) const AGE: u8 = 21;
pub(super) const AUTHORIZATION: u8 = 23;
pub(super) const CONTENT_LENGTH: u8 = 28;
pub(super) const CONTENT_RANGE: u8 = 30;
pub(super) const DATE: u8 = 33;
pub(super) const ETAG: u8 = 34;
pub(super) const LOCATION: u8 = 46;
pub(super) const SET_COOKIE: u8 = 55;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_their_indexes() {
        for (index, (name, _)) in (1..).zip(STATIC_TABLE) {
            assert!([0, index].contains(&index_of(name.as_bytes())), "{name}");
        }
    }
}
