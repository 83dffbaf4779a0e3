//! The texts of bearer tokens. The store keeps only their SHA-256.

use super::store::seal::random;
use atoll_model::OrgName;
use data_encoding::{BASE32_NOPAD, HEXLOWER};
use std::io;

const SECRET_BYTES: usize = 32;

/// SHA-256 in hex.
pub(crate) fn hash(bytes: &[u8]) -> String {
    HEXLOWER.encode(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, bytes).as_ref())
}

/// A text that nobody can guess, of letters and digits.
pub(crate) fn new_secret() -> io::Result<String> {
    let mut bytes = [0; SECRET_BYTES];
    random(&mut bytes)?;
    Ok(BASE32_NOPAD.encode(&bytes).to_lowercase())
}

/// Creates a token's text. It contains the organization, under which the store looks up the hash.
pub(crate) fn new_token(org: &OrgName) -> io::Result<String> {
    Ok(format!("atoll_{org}_{}", new_secret()?))
}
