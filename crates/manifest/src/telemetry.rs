//! Parses `[telemetry]`.

use super::balance::name_of;
use super::catalog::read_secret;
use super::error::Problems;
use super::section::Section;
use crate::keys;
use atoll_model::share::Share;
use atoll_model::telemetry::{OtlpProtocol, Signal, TelemetrySpec};

/// Reads the app's own collector.
pub(super) fn read(root: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<Box<TelemetrySpec>> {
    let table = root.table("telemetry", problems)?;
    table.check_keys(keys::app::TELEMETRY.names, problems);
    if table.get("endpoint").is_none() {
        let what = "`endpoint` is missing: name the collector, such as \"https://otlp.example.com:4318\"";
        problems.add(table.span(), table.path(), what);
    }
    let protocol = name_of(&table, "protocol", &OtlpProtocol::NAMES, problems);
    let (endpoint, at) = table.string("endpoint", problems)?;
    if let Err(why) = protocol.check_endpoint(&endpoint) {
        problems.add(at, &table.path_of("endpoint"), why);
    }
    let signals = match table.get("signals") {
        Some(_) => {
            table.list("signals", Signal::ALL.len(), problems).into_iter().map(|(signal, _)| signal).collect()
        }
        None => Signal::all(),
    };
    let sample = table.string("sample", problems).and_then(|(text, at)| {
        text.parse::<Share>()
            .map_err(|error| problems.add(at, &table.path_of("sample"), error.to_string()))
            .ok()
    });
    let (least, most) = TelemetrySpec::SLOW_MS.into_inner();
    let slow_ms = table.get("slow").and_then(|_| table.duration_ms("slow", least, least, most, problems));
    let headers = read_secret(&table, "headers", problems);
    Some(Box::new(TelemetrySpec { endpoint, protocol, headers, signals, sample, slow_ms }))
}
