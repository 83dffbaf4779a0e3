//! Tells by its letters what a segment of a path probably is.

/// Longer segments are taken for ids.
const BYTES_MAX: usize = 128;

/// The kinds of segments. Each has a parameter that stands for it in templates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A number, UUID, hash, token, date or mail address. It never appears in a template.
    Id,
    /// A name with an extension.
    File,
    /// Text with digits, escapes or many hyphens, as titles give.
    Slug,
    /// What a programmer would call a resource; also many names of users.
    Word,
}

impl Kind {
    pub(super) const ALL: [Self; 4] = [Self::Id, Self::File, Self::Slug, Self::Word];

    pub(super) fn of(segment: &str) -> Self {
        let (mut digits, mut letters, mut hex, mut capitals, mut hyphens, mut odd) = (0, 0, 0, 0, 0, 0);
        for byte in segment.bytes() {
            match byte {
                b'0'..=b'9' => digits += 1,
                b'a'..=b'z' | b'A'..=b'Z' => {
                    letters += 1;
                    hex += usize::from(byte.is_ascii_hexdigit());
                    capitals += usize::from(byte.is_ascii_uppercase());
                }
                b'-' | b'_' => hyphens += 1,
                b'.' | b':' => {}
                // With braces, a client could pass its own text off as a parameter.
                b'@' | b'{' | b'}' | b';' | b'=' => return Self::Id,
                _ => odd += 1,
            }
        }
        let length = segment.len();
        if length > BYTES_MAX || (digits > 0 && letters == 0) || (odd > 0 && segment.contains("%40")) {
            return Self::Id;
        }
        if has_extension(segment) {
            return Self::File;
        }
        let is_hash = length >= 7 && digits > 0 && hex == letters;
        let is_token = length >= 10
            && ((digits >= 3 && hyphens <= 1)
                || (capitals * 3 >= length && (digits > 0 || capitals < letters)));
        match () {
            () if odd > 0 => Self::Slug,
            () if is_hash || is_token => Self::Id,
            // One digit is a version, as in `v2` or `oauth2`.
            () if digits > 1 || hyphens > 2 => Self::Slug,
            () => Self::Word,
        }
    }

    pub(super) const fn parameter(self) -> &'static str {
        match self {
            Self::Id => "{id}",
            Self::File => "{file}",
            Self::Slug => "{slug}",
            Self::Word => "{name}",
        }
    }

    pub(super) fn of_parameter(segment: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.parameter() == segment)
    }

    /// How many different segments of this kind one place can have before it is taken for a parameter.
    pub(super) const fn literals_max(self) -> usize {
        match self {
            Self::Id => 0,
            Self::File | Self::Slug => 16,
            Self::Word => 64,
        }
    }
}

/// The names of gRPC services have dots too, but their last part has a capital and small letters.
fn has_extension(segment: &str) -> bool {
    let Some((stem, extension)) = segment.rsplit_once('.') else { return false };
    let has = |test: fn(&u8) -> bool| extension.as_bytes().iter().any(test);
    !stem.is_empty() && extension.len() <= 5 && has(u8::is_ascii_lowercase) != has(u8::is_ascii_uppercase)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_are_told_apart() {
        let ids = "7 2026-01-31 550e8400-e29b-41d4-a716-446655440000 7e089ae 01ARZ3NDEKTSV4RRFFQ69G5FAV cus_NffrFeUfNV2HiB \
                   dQw4w9WgXcQ ann@example.com ann%40example.com {name} cart;jsessionid=a";
        for (kind, segments) in [
            (Kind::Id, ids),
            (Kind::File, "robots.txt app.3f9a1c22.js IMG_0042.JPG a.woff2"),
            (Kind::Slug, "how-to-bake-bread sts-71 caf%C3%A9 top-10-of-2026"),
            (
                Kind::Word,
                "users v1 oauth2 feed decade .well-known order-items shop.v1.Cart GetUserProfile items:batchGet",
            ),
        ] {
            for segment in segments.split(' ') {
                assert_eq!(Kind::of(segment), kind, "{segment}");
            }
        }
    }
}
