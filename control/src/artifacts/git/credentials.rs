//! The deploy key and the webhook's secret of an app's source. Both are derived from control's key, and never stored.

use crate::state::store::objects::AppSource;
use crate::state::store::seal::Sealer;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use data_encoding::{BASE64, HEXLOWER};

const KEY_TYPE: &[u8] = b"ssh-ed25519";

pub(crate) fn webhook_secret(sealer: &Sealer, source: &AppSource) -> String {
    HEXLOWER.encode(&sealer.derive(&format!("webhook {}/{}", source.org, source.id)))
}

/// An Ed25519 key in OpenSSH's formats (RFC 8709, and `PROTOCOL.key` of OpenSSH).
pub(crate) struct DeployKey {
    seed: [u8; 32],
    public: Vec<u8>,
}

impl DeployKey {
    pub(crate) fn of(sealer: &Sealer, source: &AppSource) -> Self {
        Self::from_seed(sealer.derive(&format!("deploy key {}/{}", source.org, source.id)))
    }

    fn from_seed(seed: [u8; 32]) -> Self {
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed).expect("any 32 bytes are a seed");
        Self { seed, public: pair.public_key().as_ref().to_vec() }
    }

    /// A line of `authorized_keys`, without a comment.
    pub(crate) fn public_text(&self) -> String {
        format!("ssh-ed25519 {}", BASE64.encode(&strings(&[KEY_TYPE, &self.public])))
    }

    pub(super) fn private_text(&self) -> String {
        // Two equal check numbers, the key, and an empty comment.
        let secret = [&self.seed[..], &self.public].concat();
        let mut private = [vec![0; 8], strings(&[KEY_TYPE, &self.public, &secret, b""])].concat();
        private.extend((1..=u8::MAX).take(private.len().next_multiple_of(8) - private.len()));
        let file = [
            b"openssh-key-v1\0".to_vec(),
            strings(&[b"none", b"none", b""]),
            1_u32.to_be_bytes().to_vec(),
            strings(&[&strings(&[KEY_TYPE, &self.public]), &private]),
        ];
        let label = "OPENSSH PRIVATE KEY";
        format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64.encode(&file.concat()))
    }
}

/// Each value after its length (RFC 4251, 5).
fn strings(values: &[&[u8]]) -> Vec<u8> {
    let length = |value: &[u8]| u32::try_from(value.len()).unwrap_or(u32::MAX).to_be_bytes();
    values.iter().flat_map(|value| [&length(value)[..], value].concat()).collect()
}
