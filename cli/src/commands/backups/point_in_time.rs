//! `atoll backups restore --at`: finds the backup from which the archive of a log leads to a time.

use crate::api::{Api, encode};
use crate::args::Global;
use crate::commands::remote_database::RemoteDatabase;
use crate::commands::{api, moments, service_selection, support};
use crate::failure::{Failure, Outcome};
use crate::out;
use atoll_api_types::volumes::{RecoveryWindow, RecoveryWindows};
use atoll_os::clock::unix_ms;
use std::ops::RangeInclusive;

/// For how long after a time its writes may still be on their way to the archive.
const LAG_MAX_MS: u64 = 10 * 60_000;

pub(in crate::commands) async fn windows(api: &Api, app: &str, service: &str) -> Outcome<RecoveryWindows> {
    api.get_as(&format!("/v1/apps/{}/services/{}/recovery-windows", encode(app), encode(service))).await
}

/// Returns the backup's id, and the API's `until_ms`.
pub(super) async fn choose(of: &str, at: &str, global: &Global) -> Outcome<(String, u64)> {
    let at_ms = (at != "latest")
        .then(|| moments::parse_lenient(at, unix_ms()))
        .transpose()
        .map_err(|failure| failure.place("--at"))?;
    let (of, api) = (service_selection::resolve(Some(of), global).await?, api(global)?);
    let (app, service) = support::app_and_service(&of)?;
    if let Some(at_ms) = at_ms.filter(|at_ms| *at_ms > unix_ms() + LAG_MAX_MS) {
        return Err(
            Failure::usage(format!("{} is in the future", moments::show(at_ms))).fix("check its time zone")
        );
    }
    let mut found = windows(&api, app, service).await?;
    let is_settled = |at_ms| found.windows.iter().any(|window| window.to_ms > at_ms + LAG_MAX_MS);
    if found.is_enabled && !found.windows.is_empty() && !at_ms.is_some_and(is_settled) {
        if let Err(failure) = async { RemoteDatabase::find(&of, global).await?.flush_log().await }.await {
            let cause = failure.details.last().unwrap_or(&failure.what);
            out::note(&format!(
                "warning: the archive may lack the last writes of {}: {cause}",
                out::harmless(&of)
            ));
        }
        found = windows(&api, app, service).await?;
    }
    if !found.is_enabled && at_ms.is_none() && !found.windows.is_empty() {
        out::note(
            "warning: the archive may lack the last minute before it ended; if the volumes still exist, they have that",
        );
    }
    let window = select(&found.windows, at_ms).ok_or_else(|| outside(&of, at_ms, &found))?;
    let (time, backup) = (moments::show(at_ms.unwrap_or(window.to_ms)), out::harmless(&window.backup));
    if at_ms.is_none() && has_gap(&found) {
        let (of, last) = (out::harmless(&of), moments::show(found.archived_ms));
        return Err(Failure::failed(format!(
            "the archive of {of} goes on until {last}, but has a gap after {time}"
        ))
        .fix(format!(
            "put the storage's missing files back, or give the later writes up with `--at {time}`"
        )));
    }
    out::note(&format!(
        "restoring {} as of {time}, from backup {backup:.8} and the archive of its log",
        out::harmless(&of)
    ));
    Ok((window.backup.clone(), at_ms.unwrap_or(0)))
}

/// Whether the archive has writes that no backup reaches.
pub(in crate::commands) fn has_gap(found: &RecoveryWindows) -> bool {
    select(&found.windows, None).is_some_and(|latest| found.archived_ms > latest.to_ms)
}

/// The window with the least to replay.
pub(in crate::commands) fn select(windows: &[RecoveryWindow], at_ms: Option<u64>) -> Option<&RecoveryWindow> {
    match at_ms {
        None => windows.iter().filter(|one| !one.is_superseded).max_by_key(|one| (one.to_ms, one.from_ms)),
        Some(at_ms) => windows
            .iter()
            .filter(|one| (one.from_ms..=one.to_ms).contains(&at_ms))
            .max_by_key(|one| one.from_ms),
    }
}

/// Describes the times that can be restored, one range on each line.
pub(in crate::commands) fn describe(windows: &[RecoveryWindow]) -> Vec<String> {
    let mut ranges: Vec<RangeInclusive<u64>> = Vec::new();
    for RecoveryWindow { from_ms, to_ms, .. } in windows {
        match ranges.last_mut().filter(|last| last.contains(from_ms)) {
            Some(last) => *last = *last.start()..=*last.end().max(to_ms),
            None => ranges.push(*from_ms..=*to_ms),
        }
    }
    ranges
        .iter()
        .map(|range| format!("{} to {}", moments::show(*range.start()), moments::show(*range.end())))
        .collect()
}

fn outside(of: &str, at_ms: Option<u64>, found: &RecoveryWindows) -> Failure {
    let of = out::harmless(of);
    match at_ms.filter(|_| !found.windows.is_empty()) {
        Some(at_ms) => Failure::failed(format!("the archive of {of} does not have {}; it has:", moments::show(at_ms)))
            .details(describe(&found.windows))
            .fix("choose one of those times, or `--at latest`; nothing was changed"),
        None if !found.windows.is_empty() => {
            Failure::failed(format!("the present data of {of} has no archive yet; earlier volumes have these times:"))
                .details(describe(&found.windows))
                .fix("name one of those times; nothing was changed")
        }
        None if found.is_enabled => Failure::failed(format!("{of} has no backup yet with which an archive begins"))
            .fix(format!("`atoll backups create {of}` makes one, for later restores")),
        None => Failure::failed(format!("the log of {of} is not archived"))
            .fix("restore one of `atoll backups` by its id; a PostgreSQL with `database` in its manifest has an archive"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_backup_that_reaches_a_time_is_chosen() {
        let window = |(from_ms, to_ms)| RecoveryWindow { from_ms, to_ms, ..RecoveryWindow::default() };
        let windows = [(10, 50), (30, 50), (70, 80)].map(window);
        let starts = [Some(9), Some(29), Some(30), Some(60), None]
            .map(|at_ms| select(&windows, at_ms).map(|one| one.from_ms));
        assert_eq!(starts, [None, Some(10), Some(30), None, Some(70)]);
        assert_eq!(describe(&windows)[0], "1970-01-01T00:00:00.010Z to 1970-01-01T00:00:00.050Z");
    }
}
