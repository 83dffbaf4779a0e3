//! Parses `[service.NAME.release]`.

use super::error::Problems;
use super::section::Section;
use crate::keys;
use atoll_model::names::RegionName;
use atoll_model::release::{AbortRule, RULES_MAX, ReleaseSpec, STEP_MS_MAX, STEPS_MAX, Step, Strategy};
use atoll_model::spec::Scale;
use std::collections::BTreeMap;

/// Reads how a service's new revisions take over. `regions` are those where it runs.
pub(super) fn read(
    service: &Section<'_, '_>,
    regions: &BTreeMap<RegionName, Scale>,
    problems: &mut Problems<'_>,
) -> ReleaseSpec {
    let Some(table) = service.table("release", problems) else { return ReleaseSpec::default() };
    table.check_keys(keys::service::RELEASE.names, problems);
    let time = |key: &str, problems: &mut Problems<'_>| {
        table.get(key)?;
        table.duration_ms(key, 0, 1_000, STEP_MS_MAX, problems)
    };
    let bare = |list: Vec<(Step, _)>| list.into_iter().map(|(step, _)| step).collect();
    let release = ReleaseSpec {
        strategy: read_strategy(&table, problems),
        steps: bare(table.list("steps", STEPS_MAX, problems)),
        manual: read_promote(&table, problems),
        abort_if: table
            .list::<AbortRule>("abort_if", RULES_MAX, problems)
            .into_iter()
            .map(|(rule, _)| rule)
            .collect(),
        first_region: read_region(&table, regions, problems),
        keep_ms: time("keep", problems),
        open_pages_ms: time("open_pages", problems),
    };
    if problems.is_empty() {
        for (field, what) in release.faults() {
            let at = table.span_of(field).unwrap_or_else(|| table.span());
            problems.add(at, &table.path_of(field), what);
        }
    }
    release
}

pub(super) fn names_strategy(service: &Section<'_, '_>) -> bool {
    let release = service.get("release").and_then(|release| release.get_ref().as_table());
    release.is_some_and(|release| release.contains_key("strategy"))
}

fn read_strategy(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Strategy {
    let Some((text, at)) = table.string("strategy", problems) else { return Strategy::default() };
    let found = Strategy::NAMED.into_iter().find(|(name, _)| *name == text);
    if found.is_none() {
        let names = Strategy::NAMED.map(|(name, _)| format!("\"{name}\"")).join(", ");
        problems.add(at, &table.path_of("strategy"), format!("`strategy` is one of {names}"));
    }
    found.map(|(_, strategy)| strategy).unwrap_or_default()
}

/// Reads whether somebody has to say that the new revision takes over.
fn read_promote(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> bool {
    let Some((text, at)) = table.string("promote", problems) else { return false };
    if text != "auto" && text != "manual" {
        problems.add(at, &table.path_of("promote"), "`promote` is \"auto\" or \"manual\"");
    }
    text == "manual"
}

fn read_region(
    table: &Section<'_, '_>,
    regions: &BTreeMap<RegionName, Scale>,
    problems: &mut Problems<'_>,
) -> Option<RegionName> {
    let (text, at) = table.string("first_region", problems)?;
    let found = regions.keys().find(|region| region.as_str() == text);
    if found.is_none() {
        let shown: String = text.escape_debug().take(40).collect();
        let known: Vec<&str> = regions.keys().map(RegionName::as_str).collect();
        let what = format!("the service does not run in `{shown}`, only in {}", known.join(", "));
        problems.add(at, &table.path_of("first_region"), what);
    }
    found.cloned()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use crate::parse;
    use atoll_model::release::Strategy;
    use std::path::Path;

    fn release(keys: &str) -> Result<String, String> {
        let text = format!(
            "manifest = 1\napp = \"shop\"\n[regions]\nfra = {{ min = 1 }}\n[service.web]\nrun = [\"/bin/sh\"]\n[service.web.release]\n{keys}\n"
        );
        match parse(&text, "atoll.toml", Path::new("/")) {
            Ok(manifest) => {
                Ok(serde_json::to_string(&manifest.services.values().next().unwrap().release).unwrap())
            }
            Err(errors) => Err(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")),
        }
    }

    #[test]
    fn a_single_writer_of_a_shared_volume_overlaps_only_if_it_says_so() {
        let writer = |keys: &str| {
            let service = "run = ['/bin/sh']\nvolume = [{ name = 'data'";
            let text = format!(
                "manifest = 2\napp = 'shop'\nregions.fra.min = 1\n[service.a]\n{service} }}]\n\
                 [service.b]\n{service}, from = 'a' }}]\n{keys}"
            );
            parse(&text, "atoll.toml", Path::new("/")).unwrap().services.pop_last().unwrap().1
        };
        assert_eq!(writer("release.strategy = 'rolling'").release.strategy, Strategy::Rolling);
        let mut spec = writer("");
        assert_eq!(spec.release.strategy, Strategy::Immediate);
        // As a caller of the API would send it.
        spec.release.strategy = Strategy::default();
        assert!(format!("{:?}", spec.volume_faults()).contains("would write at once"));
    }

    #[test]
    fn releases_are_read() {
        assert_eq!(
            release("strategy = \"canary\"\nsteps = [\"1% 5m\", \"100%\"]\npromote = \"manual\"\nabort_if = [\"errors > 1% for 1m\"]\nfirst_region = \"fra\"").unwrap(),
            r#"{"strategy":"canary","steps":["1% 5m","100%"],"manual":true,"abort_if":["errors > 1% for 1m"],"first_region":"fra"}"#
        );
        for (keys, error) in [
            (
                "strategy = \"green\"",
                "atoll.toml:8:12: service.web.release.strategy: `strategy` is one of \"rolling\"",
            ),
            (
                "strategy = \"canary\"\nsteps = [\"5%\"]",
                "atoll.toml:9:10: service.web.release.steps: `5%` is no step",
            ),
            (
                "steps = [\"5% 1m\"]",
                "atoll.toml:8:1: service.web.release.steps: only `strategy = \"canary\"` has steps",
            ),
            (
                "strategy = \"canary\"\nfirst_region = \"was\"",
                "the service does not run in `was`, only in fra",
            ),
            ("strategy = \"canary\"\npromote = \"yes\"", "`promote` is \"auto\" or \"manual\""),
        ] {
            let found = release(keys).unwrap_err();
            assert!(found.contains(error), "{keys}\n{found}");
        }
    }
}
