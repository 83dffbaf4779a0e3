//! Knows clients again, so that their requests go where the first one went.
//!
//! A cookie holds a random number: the same number leads to the same part of a split, also when the weights change, and
//! nothing has to be remembered. With `instance = true`, it also names the client's instance. Its signature keeps people
//! from choosing either.

use atoll_model::route::{SameSite, Sticky, StickyBy};
use atoll_proxy::http::headers;
use atoll_routing::condition::{self, RequestAttributes};
use atoll_routing::hashing::{key_of, key_of_client};
use atoll_routing::hosts::Settings;
use atoll_routing::routes::{Route, Seed};
use atoll_routing::spread;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use data_encoding::BASE64URL_NOPAD;
use http::{HeaderMap, HeaderValue};

/// Bytes of the signature. Guessing it takes longer than a cookie lasts.
const SIGNATURE_BYTES: usize = 12;
const SEED_BYTES: usize = 8;
const PIN_BYTES: usize = 20;
/// Most services for which one cookie names an instance. Routes to several may use the same cookie.
const PINS_MAX: usize = 4;

/// What decides where a client's requests go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Session {
    pub(crate) seed: Seed,
    /// Whether the seed is the client's own, and not drawn for this request.
    pub(crate) is_known: bool,
    /// The newest first.
    pins: Vec<Pin>,
}

/// A client's instance of one service. Names are kept as their [`tag`]s.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Pin {
    target: u32,
    pub(super) region: u32,
    pub(super) revision: u32,
    /// What the gateway calls the instance.
    pub(super) instance: u64,
}

/// Stands for a name in a cookie.
pub(super) fn tag(name: &str) -> u32 {
    (spread(key_of(name)) >> 32) as u32
}

impl Session {
    /// The session of a request that a route takes.
    pub(super) fn of(route: &Route, settings: &Settings, facts: &impl RequestAttributes) -> Self {
        let sticky = route.spec.as_ref().and_then(|spec| spec.sticky.as_ref());
        let known = sticky.and_then(|sticky| Self::known(sticky, &settings.cookie_key, facts));
        known.unwrap_or_else(|| Self { seed: Seed(rand::random()), is_known: false, pins: Vec::new() })
    }

    fn known(sticky: &Sticky, key: &[u8], facts: &impl RequestAttributes) -> Option<Self> {
        let seed = match sticky.by {
            StickyBy::Client => Seed(key_of_client(facts.client())),
            StickyBy::Header => {
                let name = sticky.name.as_deref()?.to_ascii_lowercase();
                facts.header(&name).next().filter(|value| !value.is_empty()).map(Seed::of)?
            }
            StickyBy::Cookie => {
                let name = sticky.name.as_deref()?;
                return Self::decode(key, name, &condition::cookie(name, facts)?);
            }
        };
        Some(Self { seed, is_known: true, pins: Vec::new() })
    }

    /// The client's instance of a service.
    pub(super) fn pin(&self, target: u32) -> Option<Pin> {
        self.pins.iter().find(|pin| pin.target == target).copied()
    }

    /// Returns whether that is news.
    fn set_pin(&mut self, pin: Pin) -> bool {
        if self.pins.contains(&pin) {
            return false;
        }
        self.pins.retain(|known| known.target != pin.target);
        self.pins.insert(0, pin);
        self.pins.truncate(PINS_MAX);
        true
    }

    /// A cookie's value: the seed, the pins, and the signature of both.
    fn encode(&self, key: &[u8], name: &str) -> Option<String> {
        let mut bytes = self.seed.0.to_be_bytes().to_vec();
        for pin in &self.pins {
            bytes.extend([pin.target, pin.region, pin.revision].into_iter().flat_map(u32::to_be_bytes));
            bytes.extend((pin.instance ^ mask(key, self.seed, pin.target)?).to_be_bytes());
        }
        bytes.extend(signature(key, name, &bytes)?);
        Some(BASE64URL_NOPAD.encode(&bytes))
    }

    fn decode(key: &[u8], name: &str, value: &[u8]) -> Option<Self> {
        let bytes = BASE64URL_NOPAD.decode(value).ok()?;
        let (content, signed) = bytes.split_last_chunk::<SIGNATURE_BYTES>()?;
        verify_slices_are_equal(&signature(key, name, content)?, signed).ok()?;
        let (seed, pins) = content.split_first_chunk::<SEED_BYTES>()?;
        let seed = Seed(u64::from_be_bytes(*seed));
        let pin = |bytes: &[u8; PIN_BYTES]| {
            let tag = |at: usize| Some(u32::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
            let instance = u64::from_be_bytes(*bytes.last_chunk()?) ^ mask(key, seed, tag(0)?)?;
            Some(Pin { target: tag(0)?, region: tag(4)?, revision: tag(8)?, instance })
        };
        let pins = pins.as_chunks::<PIN_BYTES>().0.iter().filter_map(pin).collect();
        Some(Self { seed, is_known: true, pins })
    }
}

/// Hides an instance's number, which is the hash of an address if the service is external.
fn mask(key: &[u8], Seed(seed): Seed, target: u32) -> Option<u64> {
    // No cookie has an empty name.
    let mask = signature(key, "", &[&seed.to_be_bytes()[..], &target.to_be_bytes()].concat())?;
    Some(u64::from_be_bytes(*mask.first_chunk()?))
}

/// Sets a client's cookie once it is known which instance has answered.
#[derive(Debug)]
pub(super) struct StickyCookie {
    pub(super) sticky: Sticky,
    pub(super) key: Vec<u8>,
    pub(super) session: Session,
    /// The service that gets the request.
    pub(super) target: u32,
    pub(super) is_secure: bool,
}

impl StickyCookie {
    /// The value of `Set-Cookie`; `None` if the client's cookie still holds. `answered` are the internal fields of the
    /// response.
    pub(super) fn value(&self, answered: &HeaderMap) -> Option<HeaderValue> {
        let text = |name| answered.get(name).and_then(|value| value.to_str().ok());
        let mut session = self.session.clone();
        let has_moved = text(headers::PIN).and_then(|pin| pin.parse().ok()).is_some_and(|instance| {
            let [region, revision] =
                [headers::REGION, headers::REVISION].map(|name| tag(text(name).unwrap_or("")));
            session.set_pin(Pin { target: self.target, region, revision, instance })
        });
        if session.is_known && !has_moved {
            return None;
        }
        let name = self.sticky.name.as_deref()?;
        let value = session.encode(&self.key, name)?;
        let same_site = match self.sticky.same_site {
            SameSite::Strict => "Strict",
            // Browsers refuse `None` without `Secure`.
            SameSite::None if self.is_secure => "None",
            SameSite::Lax | SameSite::None => "Lax",
        };
        let lasts = self.sticky.ttl_s.map(|seconds| format!("; Max-Age={seconds}")).unwrap_or_default();
        let secure = if self.is_secure { "; Secure" } else { "" };
        HeaderValue::try_from(format!(
            "{name}={value}; Path=/; HttpOnly; SameSite={same_site}{secure}{lasts}"
        ))
        .ok()
    }
}

/// A text that holds a number, and is good for this name alone.
pub(super) fn signed(key: &[u8], name: &str, seed: Seed) -> Option<String> {
    Session { seed, is_known: true, pins: Vec::new() }.encode(key, name)
}

fn signature(key: &[u8], name: &str, content: &[u8]) -> Option<Vec<u8>> {
    if key.is_empty() {
        return None;
    }
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    let tag = hmac::sign(&key, &[name.as_bytes(), b"=", content].concat());
    tag.as_ref().get(..SIGNATURE_BYTES).map(<[u8]>::to_vec)
}

/// Reads what [`signed`] has made.
pub(super) fn verified(key: &[u8], name: &str, value: &[u8]) -> Option<Seed> {
    Session::decode(key, name, value).map(|session| session.seed)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    /// The seed 7 for the key `key` and the name `__v`, as browsers have it from versions without pins.
    const WITHOUT_PINS: &str = "AAAAAAAAAAcOUSZ33UrzJB73qi0";

    fn cookie(session: Session, target: u32) -> StickyCookie {
        let sticky =
            serde_json::from_str(r#"{"by":"cookie","name":"__v","ttl_s":60,"instance":true}"#).unwrap();
        StickyCookie { sticky, key: b"key".to_vec(), session, target, is_secure: true }
    }

    /// The session after a response of `instance`; `None` if no cookie is set.
    fn after(session: &Session, target: u32, instance: u64) -> Option<Session> {
        let answered = [(headers::PIN, instance.into()), (headers::REGION, HeaderValue::from_static("fra"))];
        let set = cookie(session.clone(), target).value(&answered.into_iter().collect())?;
        let value = set.to_str().unwrap().strip_prefix("__v=").unwrap().split(';').next().unwrap();
        Some(Session::decode(b"key", "__v", value.as_bytes()).unwrap())
    }

    #[test]
    fn a_cookie_is_good_for_its_name_and_key() {
        let mut new = cookie(Session { seed: Seed(7), is_known: false, pins: Vec::new() }, 1);
        let set = |cookie: &StickyCookie| {
            cookie.value(&HeaderMap::new()).map(|set| set.to_str().unwrap().to_owned())
        };
        let expected = format!("__v={WITHOUT_PINS}; Path=/; HttpOnly; SameSite=Lax; Secure; Max-Age=60");
        assert_eq!(set(&new), Some(expected));
        assert_eq!(verified(b"key", "__v", WITHOUT_PINS.as_bytes()), Some(Seed(7)));
        for (key, name, value) in [
            (&b"other"[..], "__v", WITHOUT_PINS),
            (b"key", "__w", WITHOUT_PINS),
            (b"", "__v", WITHOUT_PINS),
            (b"key", "__v", "AAAA"),
        ] {
            assert_eq!(verified(key, name, value.as_bytes()), None);
        }
        new.sticky.same_site = SameSite::None;
        assert!(set(&new).unwrap().contains("SameSite=None; Secure"));
        new.is_secure = false;
        assert!(set(&new).unwrap().contains("SameSite=Lax; Max-Age"));
        new.key.clear();
        assert_eq!(set(&new), None);
    }

    #[test]
    fn a_cookie_is_set_again_only_when_its_client_has_moved() {
        let old = Session::decode(b"key", "__v", WITHOUT_PINS.as_bytes()).unwrap();
        let pinned = after(&old, 1, 100).unwrap();
        let pin = pinned.pin(1).unwrap();
        assert_eq!((pinned.seed, pin.instance, pin.region), (Seed(7), 100, tag("fra")));
        assert_eq!(after(&pinned, 1, 100), None);
        let both = after(&after(&pinned, 2, 200).unwrap(), 1, 101).unwrap();
        assert_eq!([1, 2].map(|target| both.pin(target).unwrap().instance), [101, 200]);
        let many = (3..20).fold(both, |session, target| after(&session, target, 1).unwrap());
        assert_eq!(many.pins.len(), PINS_MAX);
    }
}
