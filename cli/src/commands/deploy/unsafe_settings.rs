//! Warns of settings that are valid, and put an app or its data at risk.

use crate::commands::warnings::note_warnings;
use crate::out;
use atoll_manifest::Manifest;
use atoll_model::{Protocol, ServiceName, ServiceSpec, Volume};
use std::path::Path;

pub(super) fn note(manifest: &Manifest) {
    note_warnings(localhost_warning(manifest).as_slice());
    for (name, spec) in &manifest.services {
        let mentions = |text: &str| spec.backup.before.iter().any(|word| word.contains(text));
        let has_pipe = spec.backup.before.iter().any(|word| {
            word.lines().any(|line| {
                line.replace("||", "").split_once('|').is_some_and(|(first, _)| first.contains("dump"))
            })
        });
        if has_pipe && !mentions("pipefail") {
            out::note(&format!(
                "warning: in `backup.before` of `{name}`, the pipe hides a failed dump: run it with `bash -o pipefail -c`, or without the pipe"
            ));
        }
        if let Some(loss) = excluded_essentials(spec, mentions("ATOLL_DUMP_DIR")) {
            out::note(&format!(
                "warning: every backup of `{name}` will fail, because `backup.exclude` leaves out {loss}"
            ));
        }
        let uses_volume = spec
            .volumes
            .iter()
            .any(|volume| mentions(&volume.variable()) || mentions(&volume.path_in_container()));
        if uses_volume && !mentions("ATOLL_DUMP_DIR") && !mentions("trap ") {
            out::note(&format!(
                "warning: if `backup.before` of `{name}` fails, its partial dump can leave the volume full: write it to $ATOLL_DUMP_DIR"
            ));
        }
    }
}

/// The part of a backup without which its host refuses it, if that is excluded.
fn excluded_essentials(spec: &ServiceSpec, has_dump: bool) -> Option<String> {
    let mut paths = spec.backup.exclude.iter().map(Path::new);
    let dump = Path::new(spec.volumes.first()?.name.as_str()).join("atoll-dump");
    if has_dump && paths.any(|path| path.starts_with(&dump) || dump.starts_with(path)) {
        return Some(format!("the dump in `{}`", dump.display()));
    }
    let is_excluded = |volume: &Volume| spec.backup.exclude.contains(&volume.name.to_string());
    spec.volumes.iter().all(is_excluded).then(|| "all its volumes".to_owned())
}

/// Warns where the first version is unsafe: images and frameworks come with settings that trust localhost.
fn localhost_warning(manifest: &Manifest) -> Option<String> {
    let is_exposed = |(name, spec): &(&ServiceName, &ServiceSpec)| {
        let is_stock = spec.image.is_some() || (manifest.builds.contains_key(*name) && spec.site.is_none());
        // Those of `atoll add` have the label, and ask everybody for a password.
        let is_database = spec.protocol == Protocol::Tcp
            && !spec.volumes.is_empty()
            && !spec.labels.contains_key("database");
        manifest.version == 1
            && (is_stock || is_database)
            && !spec.network_identity
            && spec.protocol.accepts_connections()
    };
    let names =
        Vec::from_iter(manifest.services.iter().filter(is_exposed).map(|(name, _)| format!("`{name}`")));
    (!names.is_empty()).then(|| {
        format!(
            "with `manifest = 1`, visitors and other services reach {} from 127.0.0.1, which many servers trust; \
             `atoll convert` changes that",
            names.join(", ")
        )
    })
}
