//! `traceparent` (W3C Trace Context).

use crate::http::headers::{TRACE, TRACEPARENT};
use http::{HeaderMap, HeaderValue};

const SAMPLED: u8 = 1;
/// Says that the trace id is random (level 2). Flags that nobody has defined are not passed on.
const RANDOM: u8 = 2;

/// Names a span in its trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceContext {
    /// Never all zero, nor is the span's.
    pub trace_id: [u8; 16],
    /// The parent of the next hop's span.
    pub span_id: [u8; 8],
    pub(crate) flags: u8,
}

impl TraceContext {
    /// Reads what a client or an instance has sent, if it is valid.
    #[must_use]
    pub fn of_client(fields: &HeaderMap) -> Option<Self> {
        let mut values = fields.get_all(TRACEPARENT).iter();
        Self::parse(values.next()?.as_bytes()).filter(|_| values.next().is_none())
    }

    /// Reads the context of the last hop that has traced the request.
    #[must_use]
    pub fn of_hop(fields: &HeaderMap) -> Option<Self> {
        Self::parse(fields.get(TRACE)?.as_bytes())
    }

    fn parse(value: &[u8]) -> Option<Self> {
        let mut parts = value.split(|byte| *byte == b'-');
        let ([version], trace_id, span_id, [flags]) =
            (unhex(parts.next()?)?, unhex(parts.next()?)?, unhex(parts.next()?)?, unhex(parts.next()?)?);
        // A later version may add parts; version 0 has no more.
        let is_valid = version != 0xff
            && (version > 0 || parts.next().is_none())
            && trace_id != [0; 16]
            && span_id != [0; 8];
        is_valid.then_some(Self { trace_id, span_id, flags: flags & (SAMPLED | RANDOM) })
    }

    /// Begins a trace that is not sampled.
    #[must_use]
    pub fn root() -> Self {
        Self { trace_id: rand::random::<u128>().max(1).to_be_bytes(), span_id: [0; 8], flags: 0 }.child()
    }

    pub(crate) fn child(self) -> Self {
        Self { span_id: rand::random::<u64>().max(1).to_be_bytes(), ..self }
    }

    /// Whether all hops export their spans.
    #[must_use]
    pub const fn is_sampled(&self) -> bool {
        self.flags & SAMPLED != 0
    }

    /// The same context with another decision.
    #[must_use]
    pub const fn sampled(self, is_sampled: bool) -> Self {
        Self { flags: self.flags & !SAMPLED | is_sampled as u8, ..self }
    }

    /// The trace's id as tools show it.
    #[must_use]
    pub fn trace_id_text(&self) -> String {
        format!("{:032x}", u128::from_be_bytes(self.trace_id))
    }

    /// The field's value.
    #[must_use]
    pub fn to_value(&self) -> HeaderValue {
        let mut text = [b'-'; 55];
        for (at, bytes) in [(0, &[0][..]), (3, &self.trace_id), (36, &self.span_id), (53, &[self.flags])] {
            hex(bytes, &mut text[at..]);
        }
        HeaderValue::from_bytes(&text).expect("hexadecimal digits and hyphens are a valid value")
    }
}

/// Writes two small hexadecimal digits for each byte.
pub(crate) fn hex(bytes: &[u8], text: &mut [u8]) {
    for (byte, pair) in bytes.iter().zip(text.as_chunks_mut().0) {
        *pair = [byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]);
    }
}

fn unhex<const N: usize>(text: &[u8]) -> Option<[u8; N]> {
    let digit = |letter: u8| match letter {
        b'0'..=b'9' => Some(letter - b'0'),
        b'a'..=b'f' => Some(letter - b'a' + 10),
        _ => None,
    };
    let mut bytes = [0; N];
    for (byte, &[high, low]) in bytes.iter_mut().zip(text.as_chunks().0) {
        *byte = digit(high)? << 4 | digit(low)?;
    }
    (text.len() == 2 * N).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_version_is_passed_on_as_the_one_that_we_know() {
        let ids = "4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7";
        let read = TraceContext::parse(format!("cc-{ids}-ff-more").as_bytes()).unwrap();
        assert_eq!(read.to_value(), format!("00-{ids}-03"));
        assert_eq!(read.sampled(false).to_value(), format!("00-{ids}-02"));
        assert!(ids.starts_with(&read.trace_id_text()));
    }
}
