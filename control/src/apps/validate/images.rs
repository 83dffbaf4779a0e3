//! Checks what a service runs: a program or an image, what it may use of its host, and its volumes.

use super::Faults;
use atoll_model::app::CompiledApp;
use atoll_model::image::{Image, Volume};
use atoll_model::site::StaticSite;
use atoll_model::{BackupSpec, Protocol, Scaling, ServiceName, ServiceSpec};
use std::collections::BTreeSet;

/// Only edges have the files of a site.
pub(super) fn check_calls(app: &CompiledApp, faults: &mut Faults) {
    for (name, call) in
        app.services.iter().flat_map(|(name, spec)| spec.calls.iter().map(move |call| (name, call)))
    {
        if call.app.is_none() && app.services.get(&call.service).is_some_and(|called| called.site.is_some()) {
            faults.add(
                format!("services.{name}.calls"),
                format!("`{call}` is a static site, which only edges serve"),
            );
        }
    }
}

pub(super) fn check(name: &ServiceName, spec: &ServiceSpec, now_ms: u64, faults: &mut Faults) {
    let at = |field: &str| format!("services.{name}.{field}");
    let has_program = spec.run.first().is_some_and(|program| !program.is_empty());
    match &spec.image {
        // An image has a command of its own.
        Some(image) => {
            if !has_program && !spec.run.is_empty() {
                faults.add(
                    at("run"),
                    "there is no program to run; without `run`, the image's own command runs",
                );
            }
            image_faults(image, spec, &at, faults);
        }
        // Nothing runs.
        None if spec.is_external() || spec.site.is_some() => {}
        None => {
            if !has_program {
                faults.add(at("run"), "there is no program to run");
            }
            if spec.bundle.is_none() && !spec.working_dir.starts_with('/') {
                faults.add(at("working_dir"), "the working directory must be absolute");
            }
        }
    }
    if let Some(site) = spec.site {
        let bare = ServiceSpec {
            site: spec.site,
            bundle: spec.bundle.clone(),
            public: spec.public,
            primary: spec.primary,
            manifest_version: spec.manifest_version,
            ..ServiceSpec::default()
        };
        if *spec != (ServiceSpec { protocol: Protocol::Http, ..bare }) || spec.bundle.is_none() {
            let what = "a static site has a bundle, speaks HTTP and may be public; nothing else applies to it, also no `[[allow]]` or `[[tcp]]`";
            faults.add(at("site"), what);
        }
        if site.keep_assets_ms > Some(StaticSite::KEEP_ASSETS_MS_MAX) {
            faults.add(at("site.keep_assets_ms"), "assets are kept for 30 days at most");
        }
    }
    if let Some(built) = &spec.built {
        if spec.image.is_some() || spec.bundle.is_none() {
            faults.add(at("built"), "it describes the bundle of a service without an image");
        }
        if !built.path.iter().all(|path| atoll_model::build::is_inside(path)) {
            faults.add(at("built.path"), atoll_model::build::PATH_RULE);
        }
    }
    for (field, what) in spec.resources.faults() {
        faults.add(at(&format!("resources.{field}")), what);
    }
    if spec.volumes.len() > Volume::COUNT_MAX {
        faults.add(at("volumes"), format!("a service has at most {} volumes", Volume::COUNT_MAX));
    }
    for (field, what) in spec.volume_faults() {
        faults.add(at(field), what);
    }
    for (field, what) in spec.scaling.faults() {
        faults.add(at(&format!("scaling.{field}")), what);
    }
    if let Some(after_ms) = spec.sleep_after_ms {
        if !Scaling::SLEEP_AFTER_MS.contains(&after_ms) {
            faults.add(at("sleep_after_ms"), "instances sleep after a second at least, and a week at most");
        }
        if spec.limits.hold_ms.is_none() {
            faults.add(at("limits.hold_ms"), "it says how long a request waits for an instance that sleeps");
        }
    }
    if let Some(schedule) = &spec.backup.schedule
        && let Err(error) = schedule.check(now_ms)
    {
        faults.add(at("backup.schedule"), error.to_string());
    }
    if spec.backup.keep.is_some_and(|keep| !BackupSpec::KEEP.contains(&keep)) {
        faults.add(at("backup.keep"), "a service keeps 1 to 365 backups");
    }
    let settings = atoll_model::ContainerSpec { disk_bytes: None, ..spec.container.clone() };
    if spec.image.is_none() && !settings.is_default() {
        faults.add(at("container"), "it has no image, and so no container");
    }
    for (key, what) in spec.container_faults() {
        faults.add(at(key), what);
    }
    if spec.backup.max_pause_ms.is_some_and(|ms| ms > BackupSpec::MAX_PAUSE_MS_MAX) {
        faults.add(at("backup.max_pause_ms"), "a backup may pause a service for a minute at most");
    }
    if spec.backup.exclude.len() > BackupSpec::EXCLUDE_MAX {
        faults.add(at("backup.exclude"), format!("at most {} paths", BackupSpec::EXCLUDE_MAX));
    }
    if let Some(what) =
        spec.backup.exclude.iter().find_map(|path| BackupSpec::exclude_fault(path, &spec.volumes))
    {
        faults.add(at("backup.exclude"), what);
    }
    if let Some(what) =
        spec.backup.archive.as_ref().and_then(|path| BackupSpec::archive_fault(path, &spec.volumes))
    {
        faults.add(at("backup.archive"), what);
    }
    if spec.image.is_none()
        && spec.bundle.is_none()
        && spec.mounted_volumes().any(|volume| volume.path_in_app().is_some())
    {
        faults.add(
            at("volumes"),
            "a `path` is a folder among uploaded files: give the service `files` or `build`",
        );
    }
    let mut names = BTreeSet::new();
    for (i, volume) in spec.volumes.iter().enumerate().take(Volume::COUNT_MAX) {
        if !names.insert(&volume.name) {
            faults.add(at(&format!("volumes[{i}].name")), format!("there are two volumes `{}`", volume.name));
        }
        // COMPAT(3a0bc0ae): it accepts an absolute path for a program, without effect.
        let is_absolute = spec.image.is_some() || volume.path_in_app().is_none();
        if let Some(what) = volume.path.as_deref().and_then(|path| Volume::path_fault_for(path, is_absolute))
        {
            faults.add(at(&format!("volumes[{i}].path")), what);
        }
        if let Some(what) = volume.size_bytes.and_then(Volume::size_fault) {
            faults.add(at(&format!("volumes[{i}].size_bytes")), what);
        }
    }
}

fn image_faults(image: &Image, spec: &ServiceSpec, at: &dyn Fn(&str) -> String, faults: &mut Faults) {
    if image.reference.is_empty() {
        if spec.bundle.is_none() {
            faults.add(at("image"), "neither a registry nor a bundle has the image");
        }
    } else if let Some(what) = Image::reference_fault(&image.reference) {
        faults.add(at("image.reference"), what);
    } else if spec.bundle.is_some() && spec.container.mounts.is_empty() {
        faults.add(at("bundle"), "its files are in its image: leave one of them out");
    } else if spec.bundle.is_none() && !spec.container.mounts.is_empty() {
        faults.add(at("container.mounts"), "no bundle has their files");
    }
    if image.user.is_empty() != image.password.is_none() {
        faults.add(at("image"), "a registry asks for both: a user, and the secret with the password");
    }
    if !spec.working_dir.is_empty() {
        faults.add(at("working_dir"), "that of a container is `container.working_dir`: leave it empty");
    }
    if image.port == Some(0) {
        faults.add(at("image.port"), "expected 1 to 65535");
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_model::Resources;

    fn found(spec: &ServiceSpec) -> Vec<String> {
        let mut faults = Faults::default();
        check(&"web".parse().unwrap(), spec, 0, &mut faults);
        faults.0.into_iter().map(|fault| fault.field).collect()
    }

    #[test]
    fn an_image_needs_no_program() {
        let image = |image: Image| ServiceSpec { image: Some(image), ..ServiceSpec::default() };
        let named = Image { reference: "a.b/c".to_owned(), ..Image::default() };
        assert!(found(&image(named.clone())).is_empty());
        assert_eq!(found(&ServiceSpec::default()), ["services.web.run", "services.web.working_dir"]);
        assert_eq!(found(&image(Image::default())), ["services.web.image"]);
        let wrong =
            Image { reference: "a b".to_owned(), user: "ci".to_owned(), port: Some(0), ..named.clone() };
        let fields = ["services.web.image.reference", "services.web.image", "services.web.image.port"];
        assert_eq!(found(&image(wrong)), fields);
        let volume = Volume { path: Some("x".to_owned()), ..Volume::named("data".parse().unwrap()) };
        let spec = ServiceSpec {
            resources: Resources { memory_bytes: Some(1), ..Resources::default() },
            volumes: vec![Volume { path: None, ..volume.clone() }, volume],
            ..image(named)
        };
        let fields = ["resources.memory_bytes", "volumes[1].name", "volumes[1].path"]
            .map(|f| format!("services.web.{f}"));
        assert_eq!(found(&spec), fields);
    }
}
