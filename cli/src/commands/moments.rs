//! Times as users write and read them.

use crate::failure::{Failure, Outcome};
use atoll_model::duration::parse_duration_ms;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Parses a time, such as `10m` (ago) or a date with time and zone. Returns ms since 1970.
pub(super) fn parse(text: &str, now_ms: u64) -> Outcome<u64> {
    if let Ok(ago_ms) = parse_duration_ms(text) {
        return Ok(now_ms.saturating_sub(ago_ms));
    }
    let moment = OffsetDateTime::parse(text, &Rfc3339).map_err(|_| {
        Failure::usage(format!("`{}` is not a valid time", text.escape_debug()))
            .place("--since")
            .fix("write how long ago, such as 10m or 2h, or a date with time and zone, such as 2026-01-31T12:00:00Z")
    })?;
    Ok(u64::try_from(moment.unix_timestamp_nanos() / 1_000_000).unwrap_or(0))
}

/// Parses a time as [`parse`] does, and as a database prints it. Says so if it assumes the zone.
pub(super) fn parse_lenient(text: &str, now_ms: u64) -> Outcome<u64> {
    let Some((date, rest)) = text.trim().split_once([' ', 'T']) else { return parse(text, now_ms) };
    let (clock, zone) = rest.split_at(
        rest.find(|char: char| !char.is_ascii_digit() && !":.".contains(char)).unwrap_or(rest.len()),
    );
    let seconds = if clock.len() == "12:00".len() { ":00" } else { "" };
    let offset = match zone.trim() {
        "" | "UTC" => "Z".to_owned(),
        hours if hours.len() == "+02".len() => format!("{hours}:00"),
        zone => zone.to_owned(),
    };
    let at_ms =
        parse(&format!("{date}T{clock}{seconds}{offset}"), now_ms).or_else(|_| parse(text, now_ms))?;
    if zone.is_empty() {
        crate::out::note(&format!("the time has no zone, and is taken as UTC: {}", show(at_ms)));
    }
    Ok(at_ms)
}

/// Formats a time with milliseconds, in UTC.
pub(super) fn show(at_ms: u64) -> String {
    let format = time::macros::format_description!(
        "[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z"
    );
    OffsetDateTime::from_unix_timestamp_nanos(i128::from(at_ms) * 1_000_000)
        .ok()
        .and_then(|moment| moment.format(format).ok())
        .unwrap_or_else(|| at_ms.to_string())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn moments_are_read_as_ages_and_as_dates() {
        assert_eq!(parse("10m", 1_000_000).unwrap(), 400_000);
        assert_eq!(parse("1d", 1_000_000).unwrap(), 0);
        assert_eq!(parse("1970-01-01T00:10:00Z", 0).unwrap(), 600_000);
        assert_eq!(parse("1970-01-01T01:10:00+01:00", 0).unwrap(), 600_000);
        for text in [
            "1970-01-01 00:10",
            "1970-01-01 02:10:00.0004+02",
            "1970-01-01 00:10:00 UTC",
            "1970-01-01T00:10:00Z",
        ] {
            assert_eq!(parse_lenient(text, 0).unwrap(), 600_000, "{text}");
        }
        assert!(parse_lenient("1970-01-01 00:10 CET", 0).is_err());
        assert!(parse("yesterday", 0).unwrap_err().fix.is_some());
        assert_eq!(show(600_001), "1970-01-01T00:10:00.001Z");
    }
}
