//! Parses `balance`, `slow_start`, `[service.NAME.outlier]` and `[service.NAME.breaker]`.

use super::error::Problems;
use super::section::Section;
use crate::keys;
use atoll_model::balance::{Algorithm, BalanceSpec, BreakerSpec, OutlierSpec, WhenAllBad};
use atoll_model::share::Share;
use atoll_model::spelling::nearest;
use toml::de::DeValue;

const SUCCESS_RATE_KEYS: &[&str] = &["below_mean_by_sigma", "min_requests"];

/// Reads how the requests to a service divide among its instances.
pub(super) fn read(service: &Section<'_, '_>, problems: &mut Problems<'_>) -> BalanceSpec {
    let slow_start_ms = service.duration_ms("slow_start", 0, 0, BalanceSpec::SLOW_START_MS_MAX, problems);
    BalanceSpec {
        algorithm: name_of(service, "balance", &Algorithm::NAMES, problems),
        slow_start_ms: slow_start_ms.unwrap_or_default(),
        outlier: service.table("outlier", problems).map_or_else(OutlierSpec::default, |table| {
            table.check_keys(keys::service::OUTLIER.names, problems);
            read_outlier(&table, problems)
        }),
        breaker: service.table("breaker", problems).map_or_else(BreakerSpec::default, |table| {
            table.check_keys(keys::service::BREAKER.names, problems);
            let mut number = |key: &str, least| {
                table.integer(key, least, BalanceSpec::NUMBER_MAX, problems).map(|(number, _)| number)
            };
            BreakerSpec {
                connections: number("connections", 1),
                pending: number("pending", 0),
                requests: number("requests", 1),
            }
        }),
    }
}

fn read_outlier(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> OutlierSpec {
    let usual = OutlierSpec::default();
    let mut number = |table: &Section<'_, '_>, key: &str, usual: u32| {
        table.integer(key, 0, BalanceSpec::NUMBER_MAX, problems).map_or(usual, |(number, _)| number)
    };
    let consecutive_errors = number(table, "consecutive_errors", usual.consecutive_errors);
    let times_median = number(table, "times_median", usual.times_median);
    let (mut sigma_hundredths, mut min_requests) = (usual.sigma_hundredths, usual.min_requests);
    if table.get("success_rate").is_some_and(|value| value.get_ref().as_bool() == Some(false)) {
        sigma_hundredths = 0;
    } else if let Some(rate) = table.table("success_rate", problems) {
        rate.check_keys(SUCCESS_RATE_KEYS, problems);
        sigma_hundredths = read_sigma(&rate, problems).unwrap_or(usual.sigma_hundredths);
        let least = rate.integer("min_requests", 1, BalanceSpec::NUMBER_MAX, problems);
        min_requests = least.map_or(usual.min_requests, |(number, _)| number);
    }
    let max_ejected = table.string("max_ejected", problems).and_then(|(text, at)| {
        let share = text.parse::<Share>();
        share.map_err(|error| problems.add(at, &table.path_of("max_ejected"), error.to_string())).ok()
    });
    OutlierSpec {
        consecutive_errors,
        sigma_hundredths,
        min_requests,
        times_median,
        max_ejected: max_ejected.unwrap_or(usual.max_ejected),
        when_all_bad: name_of(table, "when_all_bad", &WhenAllBad::NAMES, problems),
    }
}

/// Reads a number such as `2.0`, in hundredths.
fn read_sigma(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<u32> {
    const KEY: &str = "below_mean_by_sigma";
    let value = table.get(KEY)?;
    let number = match value.get_ref() {
        DeValue::Integer(number) => number.as_str().parse::<f64>().ok(),
        DeValue::Float(number) => number.as_str().parse::<f64>().ok(),
        other => {
            table.wrong_type(KEY, value.span(), "a number", other, problems);
            return None;
        }
    };
    let Some(number) = number.filter(|number| (0.1..=100.0).contains(number)) else {
        problems.add(value.span(), &table.path_of(KEY), "expected a number from 0.1 to 100, such as 2.0");
        return None;
    };
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it was checked")]
    Some((number * 100.0).round() as u32)
}

/// Reads one of a few names; the default if the key is missing.
pub(super) fn name_of<T: Copy + Default>(
    table: &Section<'_, '_>,
    key: &str,
    names: &[(&str, T)],
    problems: &mut Problems<'_>,
) -> T {
    let Some((text, at)) = table.string(key, problems) else { return T::default() };
    if let Some((_, found)) = names.iter().find(|(name, _)| *name == text) {
        return *found;
    }
    let hint = match nearest(&text, names.iter().map(|(name, _)| *name)) {
        Some(near) => format!("did you mean \"{near}\"?"),
        None => {
            let all: Vec<String> = names.iter().map(|(name, _)| format!("\"{name}\"")).collect();
            format!("expected one of {}", all.join(", "))
        }
    };
    let shown: String = text.escape_debug().take(40).collect();
    problems.add(at, &table.path_of(key), format!("\"{shown}\" is not known here; {hint}"));
    T::default()
}
