//! Secrets: values that control keeps sealed, and that services get without their being part of a specification.

use crate::names::SecretName;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use utoipa::ToSchema;

/// Maximum size of a secret's value, in bytes. Linux accepts 128 KiB for one environment variable.
pub const SECRET_BYTES_MAX: usize = 64 * 1024;

/// How a service uses a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SecretUse {
    /// The app's secret of this name, or else its organization's.
    pub secret: SecretName,
    /// Whether the variable holds the path of a file with the value, instead of the value itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub file: bool,
}

/// A secret of the app that control generates, unless the app has it already.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GeneratedSecret {
    /// The number of random letters and digits, from 16 to 256.
    pub length: u32,
}

impl GeneratedSecret {
    /// The valid range of [`Self::length`].
    pub const LENGTH: RangeInclusive<u32> = 16..=256;
    /// The length if the manifest names none: 190 bits.
    pub const LENGTH_DEFAULT: u32 = 32;
}
