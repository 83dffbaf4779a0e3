//! Single-use codes, and the session keys for which browsers exchange them. Both end with the process.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use data_encoding::HEXLOWER;
use rand::{CryptoRng, RngExt};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

pub(super) const CODE_LIFETIME: Duration = Duration::from_secs(120);
/// One more code ends the oldest, and its session. Only the person at the terminal can ask for codes.
const GRANTS_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Sessions {
    grants: VecDeque<Grant>,
}

struct Grant {
    code: String,
    code_expires: Instant,
    key: String,
    redeemed: bool,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadCode {
    #[error("this link has been used already")]
    Used,
    #[error("this link has expired")]
    Expired,
    #[error("this link is incomplete, or from an earlier run of `atoll dashboard`")]
    Unknown,
}

impl Sessions {
    pub(super) fn issue_code(&mut self, now: Instant, random: &mut impl CryptoRng) -> String {
        if self.grants.len() == GRANTS_MAX {
            self.grants.pop_front();
        }
        let code = HEXLOWER.encode(&random.random::<[u8; 16]>());
        let key = HEXLOWER.encode(&random.random::<[u8; 32]>());
        self.grants.push_back(Grant {
            code: code.clone(),
            code_expires: now + CODE_LIFETIME,
            key,
            redeemed: false,
        });
        code
    }

    /// Returns the key of a new session.
    pub(super) fn redeem(&mut self, code: &[u8], now: Instant) -> Result<String, BadCode> {
        match self.grants.iter_mut().find(|grant| equal(&grant.code, code)) {
            None => Err(BadCode::Unknown),
            Some(grant) if grant.redeemed => Err(BadCode::Used),
            Some(grant) if now >= grant.code_expires => Err(BadCode::Expired),
            Some(grant) => {
                grant.redeemed = true;
                Ok(grant.key.clone())
            }
        }
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.grants.iter().any(|grant| grant.redeemed && equal(&grant.key, key))
    }
}

fn equal(secret: &str, given: &[u8]) -> bool {
    verify_slices_are_equal(secret.as_bytes(), given).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_works_once_and_is_no_key() {
        let (mut sessions, now) = (Sessions::default(), Instant::now());
        let code = sessions.issue_code(now, &mut rand::rng());
        assert_eq!(sessions.redeem(b"", now), Err(BadCode::Unknown));
        let key = sessions.redeem(code.as_bytes(), now).unwrap();
        assert_eq!(sessions.redeem(code.as_bytes(), now), Err(BadCode::Used));
        assert!(sessions.has(key.as_bytes()));
        assert!(!sessions.has(code.as_bytes()) && !sessions.has(b""));
    }

    #[test]
    fn codes_expire_and_are_bounded() {
        let (mut sessions, now) = (Sessions::default(), Instant::now());
        let codes: Vec<_> = (0..=GRANTS_MAX).map(|_| sessions.issue_code(now, &mut rand::rng())).collect();
        assert_eq!(sessions.redeem(codes[0].as_bytes(), now), Err(BadCode::Unknown));
        assert_eq!(sessions.redeem(codes[1].as_bytes(), now + CODE_LIFETIME), Err(BadCode::Expired));
    }
}
