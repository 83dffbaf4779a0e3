//! Validated names: a value of these types has been checked.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// Maximum length of a name, in bytes. A service and an app whose names together exceed a DNS label are rejected
/// separately: see [`LABEL_BYTES_MAX`](crate::manifest::LABEL_BYTES_MAX).
pub const NAME_BYTES_MAX: usize = 40;

/// Why a text is not a name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The text is empty.
    #[error("a name can't be empty")]
    Empty,
    /// The text is longer than [`NAME_BYTES_MAX`].
    #[error("`{0}` is longer than {NAME_BYTES_MAX} characters")]
    TooLong(String),
    /// A character outside `a-z 0-9 -`, a dash at an end, or a first character that is no letter.
    #[error("`{0}` must start with a letter and hold only a-z, 0-9 and single dashes between them")]
    Shape(String),
    /// A text that is no name for a secret.
    #[error(
        "a secret's name has 1 to {SECRET_NAME_BYTES_MAX} of the characters A-Z a-z 0-9 _ - . and starts with none of - ."
    )]
    Secret,
}

/// Maximum length of a secret's name, in bytes.
const SECRET_NAME_BYTES_MAX: usize = 64;

/// Secrets are often named like the variables that hold them, so they may have capitals and underscores.
fn check_secret(text: &str) -> Result<(), NameError> {
    let known = |b: u8| b.is_ascii_alphanumeric() || b"_-.".contains(&b);
    let is_name = (1..=SECRET_NAME_BYTES_MAX).contains(&text.len())
        && text.bytes().all(known)
        && !text.starts_with(['-', '.']);
    is_name.then_some(()).ok_or(NameError::Secret)
}

fn check(text: &str) -> Result<(), NameError> {
    if text.is_empty() {
        return Err(NameError::Empty);
    }
    if text.len() > NAME_BYTES_MAX {
        return Err(NameError::TooLong(text.chars().take(NAME_BYTES_MAX).collect()));
    }
    let ok_chars = text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    let starts = text.bytes().next().is_some_and(|b| b.is_ascii_lowercase());
    if !ok_chars || !starts || text.ends_with('-') || text.contains("--") {
        return Err(NameError::Shape(text.escape_debug().to_string()));
    }
    Ok(())
}

macro_rules! name {
    ($(#[$doc:meta])* $type:ident) => {
        name!($(#[$doc])* $type, check);
    };
    ($(#[$doc:meta])* $type:ident, $check:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $type(
            // Shared, because each request takes those of its cluster, region and gateway along.
            Arc<str>,
        );

        string_schema!($type);

        impl $type {
            /// Validates `text` as a name.
            pub fn new(text: impl AsRef<str>) -> Result<Self, NameError> {
                $check(text.as_ref())?;
                Ok(Self(text.as_ref().into()))
            }

            /// The name as text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl std::str::FromStr for $type {
            type Err = NameError;
            fn from_str(text: &str) -> Result<Self, NameError> {
                Self::new(text)
            }
        }

        impl TryFrom<String> for $type {
            type Error = NameError;
            fn try_from(text: String) -> Result<Self, NameError> {
                Self::new(text)
            }
        }

        impl From<$type> for String {
            fn from(name: $type) -> Self {
                name.0.as_ref().to_owned()
            }
        }

        impl std::borrow::Borrow<str> for $type {
            fn borrow(&self) -> &str {
                &self.0
            }
        }
    };
}

name!(
    /// An organization; `default` is the first.
    OrgName
);
name!(
    /// An app; unique on a platform.
    AppName
);
name!(
    /// A service of an app.
    ServiceName
);
name!(
    /// A region, such as `fra`.
    RegionName
);
name!(
    /// A site, such as `fra1`.
    SiteName
);
name!(
    /// A node, such as `fra1-edge`; unique in the trust domain.
    NodeName
);
name!(
    /// A volume of a service, such as `data`.
    VolumeName
);
name!(
    /// A named port of a service, such as `ssh`.
    PortName
);
name!(
    /// A list of addresses, such as `office`.
    ListName
);
name!(
    /// A secret of an organization or an app, such as `DB_URL`.
    SecretName,
    check_secret
);

impl OrgName {
    /// The organization `default`, which always exists.
    #[must_use]
    pub fn default_org() -> Self {
        Self("default".into())
    }
}

/// Whether the kernel takes the text as a hostname, and a resolver can look it up.
#[must_use]
pub fn is_hostname(text: &str) -> bool {
    let is_label = |label: &str| {
        label.starts_with(|first: char| first.is_ascii_alphanumeric())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    text.len() <= 63 && text.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn good_names_are_taken() {
        for text in ["a", "shop", "fra1", "fra1-edge", "a-b-c9"] {
            assert!(AppName::new(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn bad_names_are_refused() {
        for text in ["", "A", "1a", "-a", "a-", "a--b", "a_b", "a.b", "ä", "a\u{0}", &"a".repeat(41)] {
            assert!(AppName::new(text).is_err(), "{text}");
        }
    }

    #[test]
    fn secrets_may_be_named_like_variables() {
        for text in ["DB_URL", "shop-db-url", "_x", "tls.key", "4"] {
            assert!(SecretName::new(text).is_ok(), "{text}");
        }
        for text in ["", "a b", "a/b", "-a", "..", "ä", "a\n", &"a".repeat(65)] {
            assert!(SecretName::new(text).is_err(), "{text}");
        }
    }
}
