//! Refresh tokens, and their rotation. A token is its session's name and a number, authenticated with a key of the
//! control nodes. The store therefore holds no secret, and still every token that a session ever had is recognized.

use crate::state::store::objects::{RefreshRotation, SessionKey};
use atoll_model::OrgName;
use aws_lc_rs::hmac;
use data_encoding::HEXLOWER;

const PREFIX: &str = "atollrefresh";
/// For this long, a repetition gets the same token again: both requests may still be under way.
const REPEAT_MS: u64 = 30_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RefreshToken {
    pub org: OrgName,
    pub key: SessionKey,
    pub number: u64,
}

impl RefreshToken {
    pub(super) fn tail(&self) -> String {
        self.key.tail(&self.org)
    }

    pub(super) fn write(&self, key: &hmac::Key) -> String {
        let signed = format!("{PREFIX}.{}.{}.{}.{}", self.org, self.key.member, self.key.id, self.number);
        format!("{signed}.{}", HEXLOWER.encode(hmac::sign(key, signed.as_bytes()).as_ref()))
    }

    /// `None` unless a control node of this platform has written it.
    pub(super) fn read(text: &str, key: &hmac::Key) -> Option<Self> {
        let (signed, tag) = text.rsplit_once('.')?;
        hmac::verify(key, signed.as_bytes(), &HEXLOWER.decode(tag.as_bytes()).ok()?).ok()?;
        let [PREFIX, org, member, id, number] = signed.split('.').collect::<Vec<_>>()[..] else {
            return None;
        };
        let key = SessionKey { member: member.to_owned(), id: id.parse().ok()? };
        Some(Self { org: org.parse().ok()?, key, number: number.parse().ok()? })
    }
}

/// The state after token `presented` was exchanged; `None` if two parties have the session.
///
/// A client that did not get its answer presents the same token again, however late. The token that it has missed is
/// void from then on. If somebody does present that one, it was not missed: it went to the holder of a copy.
pub(super) fn rotate(state: RefreshRotation, presented: u64, now_ms: u64) -> Option<RefreshRotation> {
    let is_repetition = state.previous == Some(presented);
    if is_repetition && now_ms.abs_diff(state.rotated_ms) < REPEAT_MS {
        return Some(state);
    }
    let next = RefreshRotation { current: state.current + 1, previous: Some(presented), rotated_ms: now_ms };
    (is_repetition || presented == state.current).then_some(next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_model::ObjectId;

    const FIRST: RefreshRotation = RefreshRotation { current: 0, previous: None, rotated_ms: 0 };

    #[test]
    fn only_an_unchanged_token_of_this_platform_is_read() {
        let [own, other] = [1, 2].map(|byte| hmac::Key::new(hmac::HMAC_SHA256, &[byte; 32]));
        let key = SessionKey { member: "ab".to_owned(), id: ObjectId::from_parts(1, 2) };
        let token = RefreshToken { org: "acme".parse().unwrap(), key, number: 7 };
        let text = token.write(&own);
        assert_eq!(RefreshToken::read(&text, &own), Some(token));
        assert_eq!(RefreshToken::read(&text, &other), None);
        assert_eq!(RefreshToken::read(&text.replace(".7.", ".8."), &own), None);
    }

    #[test]
    fn requests_at_the_same_time_get_the_same_token() {
        let first = rotate(FIRST, 0, 1_000).unwrap();
        assert_eq!(rotate(first, 0, 2_000), Some(first));
    }

    proptest::proptest! {
        #[test]
        fn lost_answers_never_end_a_session(steps: Vec<(bool, u16)>) {
            let (mut state, mut held, mut now_ms) = (FIRST, 0, 0);
            for (is_lost, pause_ms) in steps {
                now_ms += u64::from(pause_ms);
                state = rotate(state, held, now_ms).expect("the holder is not refused");
                held = if is_lost { held } else { state.current };
            }
        }

        #[test]
        fn a_copy_is_noticed_once_both_holders_have_refreshed_twice(turns: Vec<bool>) {
            let (mut state, mut held, mut now_ms) = (Some(FIRST), [0, 0], 0);
            for turn in turns.into_iter().chain([true, false, true, false]).map(usize::from) {
                now_ms += REPEAT_MS;
                state = state.and_then(|state| rotate(state, held[turn], now_ms));
                held[turn] = state.map_or(0, |state| state.current);
            }
            assert_eq!(state, None);
        }
    }
}
