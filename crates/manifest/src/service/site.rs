//! Parses a service with `static`.

use crate::error::Problems;
use crate::section::Section;
use atoll_model::build::is_inside;
use atoll_model::container::FileMount;
use atoll_model::site::StaticSite;
use atoll_model::{Protocol, ServiceSpec};

const OWN_KEYS: [&str; 2] = ["spa", "keep_assets"];
/// The keys of other services that apply to it too.
const SHARED_KEYS: [&str; 4] = ["static", "public", "primary", "build"];

pub(crate) fn is_static(service: &Section<'_, '_>) -> bool {
    service.get("static").is_some()
}

/// The folder with its files, relative to the manifest's.
pub(crate) fn read_folder(service: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<String> {
    let (text, at) = service.string("static", problems)?;
    let folder = text.strip_suffix('/').unwrap_or(&text);
    let folder = folder.strip_prefix("./").unwrap_or(folder);
    if FileMount::source_fault(folder).is_some() {
        let what =
            "expected a folder below the manifest's, such as \"dist\", or \".\" for that folder itself";
        problems.add(at, &service.path_of("static"), what);
    } else if crate::build::has_base_image(service) && !is_inside(folder) {
        let what = "with `build.image`, expected the folder that the build writes, such as \"dist\"";
        problems.add(at, &service.path_of("static"), what);
    }
    Some(folder.to_owned())
}

/// Reports the keys of a static site in a service that is none.
pub(super) fn refuse_keys(service: &Section<'_, '_>, problems: &mut Problems<'_>) {
    for (key, at) in OWN_KEYS.into_iter().filter_map(|key| Some((key, service.span_of(key)?))) {
        problems.add(at, &service.path_of(key), "it belongs to `static`, which is missing");
    }
}

/// The deploying client adds the bundle.
pub(super) fn read(service: &Section<'_, '_>, problems: &mut Problems<'_>) -> ServiceSpec {
    let is_foreign =
        |key: &str| super::KEYS.contains(&key) && !OWN_KEYS.contains(&key) && !SHARED_KEYS.contains(&key);
    for (key, at) in service.keys_with_spans().filter(|(key, _)| is_foreign(key)) {
        problems.add(
            at,
            &service.path_of(key),
            "`static` says that the edges serve its files, and it has no instances",
        );
    }
    let has_dockerfile = crate::build::makes_image(service) && !crate::build::has_base_image(service);
    if let Some(at) = service.span_of("build").filter(|_| has_dockerfile) {
        let what = "a static site is built by commands, not by a Dockerfile: give `install` or `command`";
        problems.add(at, &service.path_of("build"), what);
    }
    let [public, primary, spa] = ["public", "primary", "spa"]
        .map(|key| service.get(key).and_then(|_| service.boolean(key, problems)) == Some(true));
    let keep_assets_ms = service
        .get("keep_assets")
        .and_then(|_| service.duration_ms("keep_assets", 0, 0, StaticSite::KEEP_ASSETS_MS_MAX, problems));
    ServiceSpec {
        site: Some(StaticSite { spa, keep_assets_ms }),
        public,
        primary,
        protocol: Protocol::Http,
        ..ServiceSpec::default()
    }
}
