//! Limits for the requests to a service: how long they may take, how large they may be, and how many an instance gets.

use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::time::Duration;
use utoipa::ToSchema;

const DAY_MS: u64 = 24 * 3_600_000;

/// Limits for the requests to a service, as its manifest sets them. Null stands for the platform's default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct RequestLimits {
    /// Maximum time for a connection to the instance's port, ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connect_ms: Option<u64>,
    /// Maximum wait for the head of the response, ms. It begins when the instance has the whole request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub headers_ms: Option<u64>,
    /// Maximum time for the whole exchange, with all attempts and the response's body, ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_ms: Option<u64>,
    /// Maximum time in which neither side sends, ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_ms: Option<u64>,
    /// The same for WebSockets and other upgraded connections, ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub websocket_ms: Option<u64>,
    /// Interval at which edges write a comment into a silent event stream, ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_ping_ms: Option<u64>,
    /// Maximum size of a request's body.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_body_bytes: Option<u64>,
    /// How many requests an instance gets at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<Concurrency>,
    /// Maximum time that a request waits while a sleeping instance starts, ms. Default: no instance sleeps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold_ms: Option<u64>,
}

/// How many requests an instance gets at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Concurrency {
    /// The number that an instance should carry. Above it, requests go to other instances and regions if they can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub soft: Option<u32>,
    /// The number that an instance never exceeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hard: Option<u32>,
    /// Maximum number of requests that wait for an instance at its hard limit.
    #[serde(default)]
    pub queue_max: u32,
    /// Maximum time that a request waits, ms.
    #[serde(default)]
    pub queue_wait_ms: u64,
    /// Whether the sidecar finds a further limit from the instance's latency.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub auto: bool,
}

impl RequestLimits {
    /// The valid range of [`Self::connect_ms`].
    pub const CONNECT_MS: RangeInclusive<u64> = 1..=60_000;
    /// The valid range of [`Self::headers_ms`].
    pub const HEADERS_MS: RangeInclusive<u64> = 1..=3_600_000;
    /// The valid range of [`Self::total_ms`].
    pub const TOTAL_MS: RangeInclusive<u64> = 1..=DAY_MS;
    /// The valid range of [`Self::idle_ms`] and [`Self::websocket_ms`].
    pub const IDLE_MS: RangeInclusive<u64> = 1_000..=DAY_MS;
    /// The valid range of [`Self::event_ping_ms`].
    pub const EVENT_PING_MS: RangeInclusive<u64> = 1_000..=3_600_000;
    /// The maximum of [`Self::request_body_bytes`].
    pub const REQUEST_BODY_BYTES_MAX: u64 = 1 << 50;

    /// The valid range of [`Self::hold_ms`].
    pub const HOLD_MS: RangeInclusive<u64> = 100..=600_000;

    /// The longest time for which any stream may be silent.
    pub const IDLE_MAX: Duration = Duration::from_millis(DAY_MS);

    /// The limits of egress requests. How long to wait for a response is the program's choice.
    #[must_use]
    pub fn egress() -> Self {
        Self { headers_ms: Some(*Self::HEADERS_MS.end()), ..Self::default() }
    }

    /// Whether everything has its default.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Maximum time for a connection to the instance's port.
    #[must_use]
    pub fn connect(&self) -> Duration {
        ms(self.connect_ms, &Self::CONNECT_MS).unwrap_or(Duration::from_secs(1))
    }

    /// Maximum wait for the head of the response.
    #[must_use]
    pub fn headers(&self) -> Duration {
        ms(self.headers_ms, &Self::HEADERS_MS).unwrap_or(Duration::from_secs(60))
    }

    /// Maximum time that a request waits while a sleeping instance starts.
    #[must_use]
    pub fn hold(&self) -> Duration {
        ms(self.hold_ms, &Self::HOLD_MS).unwrap_or_default()
    }

    /// Maximum time that a request waits while an instance takes over the volumes of another. It is within
    /// [`Self::response`], so that the hops before the instance need not know of the handover.
    #[must_use]
    pub fn handover_hold(&self) -> Duration {
        self.headers().max(self.hold())
    }

    /// Maximum wait for the head of the response, from the hops before the instance: it may have to start first.
    #[must_use]
    pub fn response(&self) -> Duration {
        self.headers() + self.hold()
    }

    /// Maximum time for the whole exchange, if there is a limit.
    #[must_use]
    pub fn total(&self) -> Option<Duration> {
        ms(self.total_ms, &Self::TOTAL_MS)
    }

    /// Maximum time in which neither side sends. Event streams and token streams pause for long.
    #[must_use]
    pub fn idle(&self) -> Duration {
        ms(self.idle_ms, &Self::IDLE_MS).unwrap_or(Duration::from_secs(3_600))
    }

    /// Maximum time in which neither side of an upgraded connection sends.
    #[must_use]
    pub fn websocket(&self) -> Duration {
        ms(self.websocket_ms, &Self::IDLE_MS).unwrap_or(Duration::from_secs(3_600))
    }

    /// Interval of comments in a silent event stream, if there are any.
    #[must_use]
    pub fn event_ping(&self) -> Option<Duration> {
        ms(self.event_ping_ms, &Self::EVENT_PING_MS)
    }

    /// Lists the values that are out of range, each with the name of its field and what is valid.
    #[must_use]
    pub fn faults(&self) -> Vec<(&'static str, String)> {
        let times = [
            ("connect_ms", self.connect_ms, Self::CONNECT_MS),
            ("headers_ms", self.headers_ms, Self::HEADERS_MS),
            ("total_ms", self.total_ms, Self::TOTAL_MS),
            ("idle_ms", self.idle_ms, Self::IDLE_MS),
            ("websocket_ms", self.websocket_ms, Self::IDLE_MS),
            ("event_ping_ms", self.event_ping_ms, Self::EVENT_PING_MS),
            ("request_body_bytes", self.request_body_bytes, 0..=Self::REQUEST_BODY_BYTES_MAX),
            ("hold_ms", self.hold_ms, Self::HOLD_MS),
        ];
        let wrong =
            times.into_iter().filter(|(_, value, range)| value.is_some_and(|value| !range.contains(&value)));
        let mut faults: Vec<_> = wrong
            .map(|(name, _, range)| (name, format!("expected {} to {}", range.start(), range.end())))
            .collect();
        faults.extend(self.concurrency.and_then(|limits| limits.fault()).map(|fault| ("concurrency", fault)));
        faults
    }
}

impl Concurrency {
    /// The maximum of [`Self::soft`], [`Self::hard`] and [`Self::queue_max`].
    pub const MAX: u32 = 10_000;
    /// The maximum of [`Self::queue_wait_ms`].
    pub const WAIT_MS_MAX: u64 = 60_000;

    /// What is wrong with these limits, if anything.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        let numbers = [self.soft, self.hard].into_iter().flatten();
        if numbers.clone().any(|number| number == 0 || number > Self::MAX) || self.queue_max > Self::MAX {
            return Some(format!("expected 1 to {}", Self::MAX));
        }
        if self.queue_wait_ms > Self::WAIT_MS_MAX {
            return Some("a request waits a minute at most".to_owned());
        }
        match (self.soft, self.hard) {
            (Some(soft), Some(hard)) if soft > hard => {
                Some(format!("`soft` ({soft}) is above `hard` ({hard})"))
            }
            (_, None) if self.queue_max > 0 => {
                Some("a queue needs `hard`: without it, no request waits".to_owned())
            }
            _ => None,
        }
    }
}

/// Converts a limit. A node of a later version may have sent one that is out of today's range.
fn ms(value: Option<u64>, range: &RangeInclusive<u64>) -> Option<Duration> {
    value.map(|ms| Duration::from_millis(ms.clamp(*range.start(), *range.end())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_have_defaults_and_bounds() {
        let limits = RequestLimits::default();
        assert!(limits.is_default() && limits.faults().is_empty());
        assert_eq!((limits.headers().as_secs(), limits.idle().as_secs()), (60, 3_600));
        assert_eq!((limits.total(), limits.event_ping()), (None, None));
        let later = RequestLimits { idle_ms: Some(u64::MAX), headers_ms: Some(0), ..limits };
        assert_eq!((later.idle(), later.headers()), (RequestLimits::IDLE_MAX, Duration::from_millis(1)));
        let names: Vec<_> = later.faults().into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["headers_ms", "idle_ms"]);
    }

    #[test]
    fn concurrency_limits_fit_together() {
        let fault = |soft, hard, queue_max| {
            Concurrency { soft, hard, queue_max, queue_wait_ms: 1, auto: false }.fault()
        };
        assert_eq!(fault(Some(4), Some(8), 2), None);
        assert_eq!(fault(Some(4), None, 0), None);
        assert!(fault(Some(9), Some(8), 0).is_some_and(|fault| fault.contains("above")));
        assert!(fault(Some(4), None, 1).is_some_and(|fault| fault.contains("`hard`")));
        assert!(fault(Some(0), None, 0).is_some());
    }
}
