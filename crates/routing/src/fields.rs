//! How instances read the names of header fields. All names are in lower case.

/// Fields by which some programs let a request name another method than its own.
const METHOD_OVERRIDES: [&str; 3] = ["x-http-method-override", "x-http-method", "x-method-override"];

/// Whether an instance may take one field for the other: programs that get fields as environment variables can't tell
/// `_` from `-`.
#[must_use]
pub fn are_alike(one: &str, other: &str) -> bool {
    let plain = |byte: u8| if byte == b'_' { b'-' } else { byte };
    one.len() == other.len() && one.bytes().map(plain).eq(other.bytes().map(plain))
}

/// Whether the field may override the method: a GET that has it may change the resource.
#[must_use]
pub fn may_override_method(name: &str) -> bool {
    METHOD_OVERRIDES.iter().any(|known| are_alike(known, name))
}
