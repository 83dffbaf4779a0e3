//! Parses `[service.NAME.scale]` and `[service.NAME.sleep]`.

use super::error::Problems;
use super::section::Section;
use crate::keys;
use atoll_model::limits::RequestLimits;
use atoll_model::names::RegionName;
use atoll_model::scaling::{Queue, Scaling};
use atoll_model::share::Share;
use atoll_model::spec::Scale;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

const QUEUE_KEYS: &[&str] = &["length", "each"];
const WORDS_MAX: usize = 256;

/// Reads what decides about the number of instances.
pub(super) fn read_scale(service: &Section<'_, '_>, problems: &mut Problems<'_>) -> Scaling {
    let Some(table) = service.table("scale", problems) else { return Scaling::default() };
    table.check_keys(keys::service::SCALE.names, problems);
    let cpu = table.string("cpu", problems).and_then(|(text, at)| match text.parse::<Share>() {
        Ok(share) => Some(share),
        Err(error) => {
            problems.add(at, &table.path_of("cpu"), error.to_string());
            None
        }
    });
    let scaling = Scaling { cpu, queue: read_queue(&table, problems) };
    if problems.is_empty() {
        for (field, what) in scaling.faults() {
            problems.add(table.span(), &table.path_of(field), what);
        }
    }
    scaling
}

fn read_queue(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<Queue> {
    let queue = table.table("queue", problems)?;
    queue.check_keys(QUEUE_KEYS, problems);
    for (key, what) in [
        ("length", "`length` is missing: the command that prints how long the queue is"),
        ("each", "`each` is missing: how much of the queue an instance should have"),
    ] {
        if queue.get(key).is_none() {
            problems.add(queue.span(), &queue.path_of(key), what);
        }
    }
    let length = queue.list::<String>("length", WORDS_MAX, problems);
    let (each, _) = queue.integer("each", *Scaling::EACH.start(), *Scaling::EACH.end(), problems)?;
    Some(Queue { length: length.into_iter().map(|(word, _)| word).collect(), each })
}

/// After how long instances sleep, and how long requests wait for them, in ms.
pub(super) type Sleep = (u64, u64);

/// Reads how a service sleeps in the regions where it needs no instance. `None` if there are none.
pub(super) fn read_sleep(
    service: &Section<'_, '_>,
    regions: &BTreeMap<RegionName, Scale>,
    has_port: bool,
    problems: &mut Problems<'_>,
) -> Option<Sleep> {
    let sleeps = |scale: &Scale| scale.min == 0 && scale.max > 0;
    let times = match service.table("sleep", problems) {
        None => Some((Scaling::SLEEP_AFTER_DEFAULT_MS, Scaling::HOLD_DEFAULT_MS)),
        Some(table) => {
            table.check_keys(keys::service::SLEEP.names, problems);
            if !has_port {
                let what = "nothing could wake it: no request reaches a service that listens nowhere";
                problems.add(table.span(), table.path(), what);
            } else if !regions.values().any(sleeps) {
                let what = "it never sleeps: `min = 0` says in which regions it may";
                problems.add(table.span(), table.path(), what);
            }
            let (after, hold) = (Scaling::SLEEP_AFTER_MS, RequestLimits::HOLD_MS);
            let mut time = |key: &str, default_ms: u64, range: RangeInclusive<u64>| {
                table.duration_ms(key, default_ms, *range.start(), *range.end(), problems)
            };
            let after = time("after", Scaling::SLEEP_AFTER_DEFAULT_MS, after);
            after.zip(time("hold", Scaling::HOLD_DEFAULT_MS, hold))
        }
    };
    if !has_port && !regions.is_empty() && regions.values().all(sleeps) {
        let what = "with `min = 0` in every region it would never run: no request can wake a service that listens nowhere";
        problems.add(service.span(), service.path(), what);
    }
    times.filter(|_| has_port && regions.values().any(sleeps))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use crate::parse;
    use atoll_model::ServiceSpec;
    use std::path::Path;

    fn service(regions: &str, rest: &str) -> Result<ServiceSpec, String> {
        let text = format!(
            "manifest = 1\napp = \"shop\"\n[regions]\n{regions}\n[service.web]\nrun = [\"/bin/sh\"]\n{rest}\n"
        );
        match parse(&text, "atoll.toml", Path::new("/")) {
            Ok(manifest) => Ok(manifest.services.into_values().next().unwrap()),
            Err(errors) => Err(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")),
        }
    }

    #[test]
    fn a_service_sleeps_where_it_needs_no_instance() {
        let sleeps = |regions: &str, rest: &str| {
            service(regions, rest).map(|spec| spec.sleep_after_ms.zip(spec.limits.hold_ms))
        };
        assert_eq!(sleeps("fra = { min = 1 }", ""), Ok(None));
        assert_eq!(sleeps("fra = { min = 1 }\nsin = { min = 0, max = 4 }", ""), Ok(Some((600_000, 20_000))));
        let told = sleeps("fra = { min = 0, max = 1 }", "[service.web.sleep]\nafter = \"1m\"\nhold = \"5s\"");
        assert_eq!(told, Ok(Some((60_000, 5_000))));
        let never = sleeps("fra = { min = 1 }", "[service.web.sleep]\nafter = \"1m\"").unwrap_err();
        assert!(never.contains("it never sleeps"), "{never}");
        // Nothing would wake a worker. Elsewhere it runs, and there it does not.
        assert!(
            sleeps("fra = { min = 0, max = 1 }", "port = false").unwrap_err().contains("would never run")
        );
        assert_eq!(sleeps("fra = { min = 1 }\nsin = { min = 0, max = 4 }", "port = false"), Ok(None));
    }

    #[test]
    fn what_decides_besides_requests() {
        let scaling = |keys: &str| {
            let spec = service("fra = { min = 1, max = 9 }", &format!("[service.web.scale]\n{keys}"));
            spec.map(|spec| serde_json::to_string(&spec.scaling).unwrap())
        };
        let all = scaling("cpu = \"70%\"\nqueue = { length = [\"./length\"], each = 100 }").unwrap();
        assert_eq!(all, r#"{"cpu":"70%","queue":{"length":["./length"],"each":100}}"#);
        for (keys, error) in [
            ("cpu = \"0%\"", "service.web.scale.cpu: an instance uses more than nothing"),
            ("queue = { each = 1 }", "`length` is missing"),
            ("queue = { length = [\"x\"] }", "`each` is missing"),
            ("cpus = 1", "did you mean `cpu`?"),
        ] {
            let found = scaling(keys).unwrap_err();
            assert!(found.contains(error), "{found}");
        }
    }
}
