//! Fields that tell the instance about the client.

use super::{REQUEST_ID, ShortValue, TRACEPARENT, begins, strip_if};
use crate::http::headers::trace_context::hex;
use crate::http::trace::TraceContext;
use http::Version;
use http::header::{HeaderMap, HeaderName, HeaderValue, VIA};
use std::cell::RefCell;
use std::net::IpAddr;

const CDN_LOOP: HeaderName = HeaderName::from_static("cdn-loop");
const FORWARDED: HeaderName = HeaderName::from_static("forwarded");
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
const CDN_ID: &str = "atoll";
const REQUEST_ID_BYTES_MAX: usize = 128;
const TRACESTATE_BYTES_MAX: usize = 512;

/// Most times that a request may pass through this platform.
pub const LOOPS_MAX: usize = 8;

/// The request has passed this platform [`LOOPS_MAX`] times.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the request has passed this platform {LOOPS_MAX} times")]
pub struct LoopDetected;

/// What the edge knows of the client.
#[derive(Debug, Clone, Copy)]
pub struct ClientFacts<'a> {
    /// Address of the client.
    pub ip: IpAddr,
    /// `http` or `https`.
    pub scheme: &'static str,
    /// Authority that the client has requested.
    pub authority: &'a str,
}

/// Prefixes of fields in which proxies describe the client, and which programs trust.
const CLIENT_FIELDS: [&str; 10] = [
    "x-forwarded",
    "forwarded",
    "x-real-ip",
    "x-client-ip",
    "x-cluster-client-ip",
    "true-client-ip",
    "cf-connecting-ip",
    "fastly-client-ip",
    "client-cert",
    "fly-replay",
];

/// Fields that make some programs serve another host or path than the request's. The response would then be cached
/// under the wrong key (cache poisoning).
const OVERRIDES: [&str; 5] =
    ["x-host", "x-http-host-override", "x-original-host", "x-original-url", "x-rewrite-url"];

/// Removes what the client claims about itself (`X-Forwarded-*`, `Forwarded`, `X-Real-Ip` and the like) and about the
/// true target of its request.
pub fn strip_forwarded(headers: &mut HeaderMap) {
    strip_if(headers, is_forwarded);
}

#[inline]
pub(super) fn is_forwarded(name: &str) -> bool {
    OVERRIDES.contains(&name) || CLIENT_FIELDS.iter().any(|prefix| begins(name, prefix))
}

/// Describes the client in `X-Forwarded-For`, `-Proto`, `-Host` and `Forwarded` (RFC 7239). Returns its address.
pub fn set_forwarded(headers: &mut HeaderMap, client: ClientFacts<'_>) -> Option<HeaderValue> {
    thread_local! {
        /// A browser sends many requests at once, and they share these values.
        static LAST: RefCell<Option<ForwardedValues>> = const { RefCell::new(None) };
    }
    LAST.with_borrow_mut(|last| {
        last.take_if(|last| {
            last.ip != client.ip || last.proto != client.scheme || last.host != client.authority
        });
        if last.is_none() {
            *last = describe(client);
        }
        let ForwardedValues { address, proto, host, forwarded, .. } = last.as_ref()?;
        headers.insert(FORWARDED_FOR, address.clone());
        headers.insert(FORWARDED_PROTO, proto.clone());
        headers.insert(FORWARDED_HOST, host.clone());
        headers.insert(FORWARDED, forwarded.clone());
        Some(address.clone())
    })
}

/// The values that describe a client.
struct ForwardedValues {
    ip: IpAddr,
    address: HeaderValue,
    proto: HeaderValue,
    host: HeaderValue,
    forwarded: HeaderValue,
}

/// Returns `None` only for an authority that was not checked.
fn describe(ClientFacts { ip, scheme, authority }: ClientFacts<'_>) -> Option<ForwardedValues> {
    let mut address = ShortValue::default();
    let (open, close) = match ip {
        IpAddr::V4(ip) => {
            let [a, b, c, d] = ip.octets();
            address.number(a).text(".").number(b).text(".").number(c).text(".").number(d);
            ("for=", ";proto=")
        }
        IpAddr::V6(ip) => {
            address.text(&ip.to_string());
            ("for=\"[", "]\";proto=")
        }
    };
    // A checked authority contains neither quote nor backslash.
    let [open, close, proto, host] = [open, close, scheme, authority].map(str::as_bytes);
    let forwarded = [open, address.as_bytes(), close, proto, b";host=\"", host, b"\""].concat();
    Some(ForwardedValues {
        ip,
        address: address.finish(),
        proto: HeaderValue::from_static(scheme),
        host: HeaderValue::from_str(authority).ok()?,
        forwarded: HeaderValue::try_from(forwarded).ok()?,
    })
}

/// Keeps the client's request id if it is valid; otherwise, sets one made of `random`. Returns the id.
pub fn keep_request_id(headers: &mut HeaderMap, random: u128) -> HeaderValue {
    let mut given = headers.get_all(&REQUEST_ID).iter();
    if let (Some(id), None) = (given.next(), given.next())
        && is_request_id(id.as_bytes())
    {
        return id.clone();
    }
    let mut digits = [0; 32];
    hex(&random.to_be_bytes(), &mut digits);
    let id = HeaderValue::from_bytes(&digits).expect("hexadecimal digits are a valid value");
    headers.insert(REQUEST_ID, id.clone());
    id
}

fn is_request_id(id: &[u8]) -> bool {
    !id.is_empty()
        && id.len() <= REQUEST_ID_BYTES_MAX
        && id.iter().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-'))
}

/// Keeps `traceparent` and `tracestate` if they are valid (W3C Trace Context), else removes both.
pub fn keep_trace_context(headers: &mut HeaderMap) {
    let valid = TraceContext::of_client(headers).is_some();
    if !valid {
        headers.remove(&TRACEPARENT);
    }
    if !valid
        || headers.get_all(&TRACESTATE).iter().map(HeaderValue::len).sum::<usize>() > TRACESTATE_BYTES_MAX
    {
        headers.remove(&TRACESTATE);
    }
}

/// Adds this platform to `CDN-Loop` (RFC 8586).
///
/// # Errors
/// When the request has already passed through [`LOOPS_MAX`] times.
pub fn add_cdn_loop(headers: &mut HeaderMap) -> Result<(), LoopDetected> {
    let passed = headers
        .get_all(&CDN_LOOP)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter(|entry| entry.split(';').next().is_some_and(|id| id.trim().eq_ignore_ascii_case(CDN_ID)))
        .count();
    if passed >= LOOPS_MAX {
        return Err(LoopDetected);
    }
    headers.append(CDN_LOOP, HeaderValue::from_static(CDN_ID));
    Ok(())
}

/// Adds this platform, and the HTTP version by which the request arrived, to `Via` (RFC 9110, section 7.6.3).
pub fn add_via(headers: &mut HeaderMap, version: Version) {
    let passed = match version {
        Version::HTTP_10 => "1.0 atoll",
        Version::HTTP_2 => "2 atoll",
        _ => "1.1 atoll",
    };
    headers.append(VIA, HeaderValue::from_static(passed));
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn what_the_client_says_of_itself_is_replaced() {
        let mut headers = HeaderMap::new();
        headers.insert("x-forwarded-for", "6.6.6.6".parse().unwrap());
        headers.insert("x-forwarded-anything", "x".parse().unwrap());
        headers.insert("forwarded", "for=6.6.6.6".parse().unwrap());
        for name in ["x-real-ip", "x_forwarded_for", "X_Real-IP", "true-client-ip", "cf-connecting-ip"] {
            headers.insert(name.parse::<HeaderName>().unwrap(), "6.6.6.6".parse().unwrap());
        }
        strip_forwarded(&mut headers);
        assert!(headers.is_empty());
        let ip = "2001:db8::1".parse().unwrap();
        set_forwarded(&mut headers, ClientFacts { ip, scheme: "https", authority: "a.b:8443" });
        assert_eq!(headers["x-forwarded-for"], "2001:db8::1");
        assert_eq!(headers["forwarded"], "for=\"[2001:db8::1]\";proto=https;host=\"a.b:8443\"");
    }

    #[test]
    fn no_request_gets_the_description_of_the_one_before() {
        for (ip, scheme, authority) in [
            ("192.0.2.1", "https", "a"),
            ("192.0.2.10", "https", "a"),
            ("192.0.2.10", "http", "a"),
            ("192.0.2.10", "http", "A"),
        ] {
            let mut headers = HeaderMap::new();
            let address =
                set_forwarded(&mut headers, ClientFacts { ip: ip.parse().unwrap(), scheme, authority });
            assert_eq!(address.unwrap(), ip);
            assert_eq!(
                [FORWARDED_FOR, FORWARDED_PROTO, FORWARDED_HOST].map(|name| &headers[name]),
                [ip, scheme, authority]
            );
            assert_eq!(headers[FORWARDED], format!("for={ip};proto={scheme};host=\"{authority}\""));
        }
    }

    #[test]
    fn request_ids_are_kept_only_when_they_are_well_formed() {
        for (given, kept) in [("abc-1.2_Z", true), ("", false), ("a b", false), ("a\"b", false)] {
            let mut headers = HeaderMap::new();
            headers.insert("x-request-id", given.parse().unwrap());
            let id = keep_request_id(&mut headers, 7);
            assert_eq!(id == given, kept, "{given}");
            assert_eq!(headers["x-request-id"], id);
        }
        let mut headers = HeaderMap::new();
        headers.insert("x-request-id", "a".repeat(129).parse().unwrap());
        assert_eq!(keep_request_id(&mut headers, 7), format!("{:032x}", 7));
    }

    #[test]
    fn trace_context_is_kept_only_when_valid() {
        let good = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        let more = format!("01{}-extra", &good[2..]);
        let bad = [
            "".to_owned(),
            good.to_uppercase(),
            format!("{good}-x"),
            format!("ff{}", &good[2..]),
            good.replace("0af7651916cd43dd8448eb211c80319c", &"0".repeat(32)),
            good[..54].to_owned(),
        ];
        for (value, kept) in
            [(good.to_owned(), true), (more, true)].into_iter().chain(bad.map(|v| (v, false)))
        {
            let mut headers = HeaderMap::new();
            headers.insert("traceparent", value.parse().unwrap());
            headers.insert("tracestate", "a=b".parse().unwrap());
            keep_trace_context(&mut headers);
            assert_eq!(headers.len(), if kept { 2 } else { 0 }, "{value}");
        }
    }

    #[test]
    fn a_loop_is_found_also_in_one_line() {
        let mut headers = HeaderMap::new();
        headers.insert("cdn-loop", "other, ATOLL; v=1, atoll".parse().unwrap());
        for _ in 2..LOOPS_MAX {
            assert_eq!(add_cdn_loop(&mut headers), Ok(()));
        }
        assert_eq!(add_cdn_loop(&mut headers), Err(LoopDetected));
    }
}
