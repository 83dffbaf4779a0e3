//! Parses the keys that set up a service's container, and `[[service.NAME.mount]]`.

use super::{Variables, read_run};
use crate::error::Problems;
use crate::image::is_container;
use crate::keys;
use crate::section::Section;
use atoll_model::container::{ContainerSpec, FileMount};
use atoll_model::size::parse_size;
use atoll_model::{ServiceSpec, Volume};

const KEYS: &[&str] = &["entrypoint", "args", "read_only", "user", "working_dir", "init", "tmpfs", "mount"];
const RESOURCE_KEYS: &[&str] = &["shm"];

pub(super) fn read(
    service: &Section<'_, '_>,
    variables: &Variables<'_>,
    problems: &mut Problems<'_>,
) -> ContainerSpec {
    // `image::read_resources` reports one that is no table.
    let resources = service.get("resources").filter(|value| value.get_ref().is_table());
    let resources = resources.and_then(|_| service.table("resources", problems));
    let [disk_bytes, shm_bytes] = ["disk", "shm"].map(|key| {
        let table = resources.as_ref()?;
        let (text, at) = table.string(key, problems)?;
        parse_size(&text).map_err(|what| problems.add(at, &table.path_of(key), what)).ok()
    });
    if !is_container(service) {
        for (table, keys) in [(Some(service), KEYS), (resources.as_ref(), RESOURCE_KEYS)] {
            for (table, key, at) in keys.iter().filter_map(|key| Some((table?, key, table?.span_of(key)?))) {
                problems.add(
                    at,
                    &table.path_of(key),
                    "it sets up a container, and this service has no `image` or `build` that makes one",
                );
            }
        }
        return ContainerSpec { disk_bytes, ..ContainerSpec::default() };
    }
    let [entrypoint, args] = ["entrypoint", "args"].map(|key| match service.get(key)?.get_ref().as_array() {
        Some(words) if words.is_empty() => Some(Vec::new()),
        _ => read_run(service, key, variables, problems),
    });
    let [read_only, init] =
        ["read_only", "init"].map(|key| service.get(key).and_then(|_| service.boolean(key, problems)));
    let [user, working_dir, stop_signal] =
        ["user", "working_dir", "stop_signal"].map(|key| service.string(key, problems).map(|(text, _)| text));
    let mounts = service.tables("mount", problems);
    ContainerSpec {
        read_only: read_only.filter(|is_set| *is_set),
        entrypoint,
        args,
        user,
        working_dir: working_dir.map(without_last_slash),
        stop_signal,
        init,
        disk_bytes,
        shm_bytes,
        tmpfs: service
            .list("tmpfs", FileMount::COUNT_MAX, problems)
            .into_iter()
            .map(|(path, _)| without_last_slash(path))
            .collect(),
        mounts: mounts.iter().filter_map(|table| read_mount(table, problems)).collect(),
        healthcheck: None,
    }
}

fn without_last_slash(path: String) -> String {
    path.strip_suffix('/').filter(|rest| !rest.is_empty()).map(str::to_owned).unwrap_or(path)
}

fn read_mount(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<FileMount> {
    table.check_keys(keys::service::MOUNT.names, problems);
    if keys::service::MOUNT.names.iter().any(|key| table.get(key).is_none()) {
        let what = "a mount needs both keys, such as `source = \"./nginx.conf\"` and `path = \"/etc/nginx/nginx.conf\"`";
        problems.add(table.span(), table.path(), what);
    }
    let mut read = |key, fault: fn(&str) -> Option<&'static str>| {
        let (text, at) = table.string(key, problems)?;
        let text = without_last_slash(text);
        let text = text.strip_prefix("./").unwrap_or(&text);
        match fault(text) {
            Some(what) => problems.add(at, &table.path_of(key), what),
            None => return Some(text.to_owned()),
        }
        None
    };
    let (source, path) = (read("source", FileMount::source_fault), read("path", Volume::path_fault));
    Some(FileMount { source: source?, path: path? })
}

/// Reports the values that are out of range, or don't go together.
pub(super) fn check(service: &Section<'_, '_>, spec: &ServiceSpec, problems: &mut Problems<'_>) {
    for (key, what) in spec.container_faults() {
        let at = key.split('.').next().and_then(|first| service.span_of(first));
        let path = format!("{}.{key}", service.path());
        problems.add(at.unwrap_or_else(|| service.span()), &path, what);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::parse;
    use std::path::Path;

    fn container(keys: &str) -> Result<ContainerSpec, String> {
        let text =
            format!("manifest = 1\napp = \"a\"\n[regions]\nfra = {{ min = 1 }}\n[service.web]\n{keys}\n");
        match parse(&text, "atoll.toml", Path::new("/")) {
            Ok(manifest) => Ok(manifest.services.into_values().next().unwrap().container),
            Err(errors) => Err(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")),
        }
    }

    #[test]
    fn a_container_s_settings_are_read() {
        let found = container(
            "image = \"nginx\"\nentrypoint = []\nargs = [\"nginx\", \"$PORT\"]\nresources = { shm = \"1GiB\" }\n\
             mount = [{ source = \"./conf/\", path = \"/etc/nginx/\" }, { source = \"./\", path = \"/src\" }]",
        )
        .unwrap();
        assert_eq!(
            (found.entrypoint, found.args.unwrap().len(), found.shm_bytes),
            (Some(vec![]), 2, Some(1 << 30))
        );
        let mounts: Vec<_> =
            found.mounts.iter().map(|mount| (mount.source.as_str(), mount.path.as_str())).collect();
        assert_eq!(mounts, [("conf", "/etc/nginx"), (".", "/src")]);
    }

    #[test]
    fn a_setting_without_an_effect_is_refused() {
        for (keys, error) in [
            ("run = [\"./web\"]\nuser = \"app\"", "has no `image`"),
            ("run = [\"./web\"]\nresources = { shm = \"1GiB\" }", "has no `image`"),
            ("image = \"a\"\nrun = [\"a\"]\nargs = [\"b\"]", "the whole command"),
            ("image = \"a\"\nentrypoint = []", "must name the program"),
            ("image = \"a\"\nargs = [\"$NONE\"]", "nothing sets"),
            ("image = \"a\"\nstop_signal = \"quit\"", "SIGQUIT"),
            ("image = \"a\"\nmount = [{ source = \"../x\", path = \"/x\" }]", "below the manifest's folder"),
            ("image = \"a\"\nmount = [{ source = \"x\" }]", "both keys"),
            ("image = \"a\"\ntmpfs = [\"run\"]", "absolute path"),
            ("image = \"a\"\ntmpfs = [\"/dev/shm\"]", "belong to the engine"),
            ("image = \"a\"\ntmpfs = [\"/x\"]\nvolume = [{ name = \"x\", path = \"/x\" }]", "something else"),
            ("image = \"a\"\nmount = [{ source = \"x\", path = \"/tmp\" }]", "something else"),
        ] {
            let found = container(keys).unwrap_err();
            assert!(found.contains(error), "{keys}\n{found}");
        }
    }
}
