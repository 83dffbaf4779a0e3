//! Parses `region`. Unlike a service's `regions`, it does not add to the app's: a database must not get a second, empty
//! instance when the app grows into another region.

use crate::error::{Position, Problems};
use crate::read_name;
use crate::section::Section;
use atoll_model::{RegionName, Scale};
use std::collections::BTreeMap;

pub(super) fn read(
    service: &Section<'_, '_>,
    positions: &mut BTreeMap<RegionName, (String, Position)>,
    problems: &mut Problems<'_>,
) -> BTreeMap<RegionName, Scale> {
    let path = service.path_of("region");
    if let Some(at) = service.span_of("regions") {
        problems.add(
            at,
            &service.path_of("regions"),
            "`region` already says where it runs: remove one of the two",
        );
    }
    let Some((text, at)) = service.string("region", problems) else { return BTreeMap::new() };
    let Some(name) = read_name::<RegionName>(&text, at.clone(), &path, problems) else {
        return BTreeMap::new();
    };
    positions.entry(name.clone()).or_insert_with(|| (path, problems.position(at.start)));
    [(name, Scale { min: 1, max: 1 })].into()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use atoll_model::Scale;
    use std::path::Path;

    #[test]
    fn one_instance_runs_there_whatever_the_app_has() {
        let parse = |keys: &str| {
            let text = format!(
                "manifest = 1\napp = \"a\"\nregions = {{ fra.min = 3, was.min = 2 }}\n[service.db]\nrun = [\"./db\"]\n{keys}"
            );
            crate::parse(&text, "atoll.toml", Path::new("/")).map_err(|errors| errors[0].to_string())
        };
        let spec = parse("region = \"was\"").unwrap().services.into_values().next().unwrap();
        assert_eq!(spec.regions, [("was".parse().unwrap(), Scale { min: 1, max: 1 })].into());
        assert!(parse("region = \"was\"\nregions.fra.min = 1").unwrap_err().contains("remove one"));
        assert!(parse("region = \"W S\"").unwrap_err().starts_with("atoll.toml:6:"));
    }
}
