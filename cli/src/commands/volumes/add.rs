//! `atoll volumes add`

use crate::args::{DeployArgs, Global, VolumeAddArgs};
use crate::commands::add::edit::ManifestText;
use crate::commands::add::{replace, unchanged};
use crate::commands::deploy::{self, parse_manifest};
use crate::failure::{self, Outcome};
use crate::out;
use atoll_manifest::{MANIFEST_BYTES_MAX, Manifest};
use atoll_model::{ServiceName, Volume, VolumeName};
use atoll_os::text;

pub(super) async fn run(args: VolumeAddArgs, global: &Global) -> Outcome {
    write_volume(&args)?;
    Box::pin(deploy::run(DeployArgs { file: args.file, ..DeployArgs::default() }, global)).await
}

/// Adds the volume to the manifest, unless that has it.
pub(in crate::commands) fn write_volume(args: &VolumeAddArgs) -> Outcome {
    let manifest = parse_manifest(&args.file).map_err(|failure| {
        match args.file.exists() && args.file.extension().is_some_and(|end| end == "toml") {
            true => failure,
            false => failure.fix(
                "name the app's manifest with -f; in a Compose file, add the folder to `volumes`, and deploy",
            ),
        }
    })?;
    let service = chosen_service(&manifest, args.service.clone())?;
    let path = args.path.trim_start_matches("./").trim_end_matches('/');
    let volumes = &manifest.services[&service].volumes;
    // A failed deploy is repeated with the same command.
    if volumes.iter().all(|volume| volume.path.as_deref() != Some(path)) {
        if let Some(file) =
            atoll_bundle::code_files(&manifest.folder.join(path)).first().filter(|_| !path.starts_with('/'))
        {
            let why =
                format!("a volume at {path} would keep deploys from changing {path}/{}", file.display());
            return Err(unchanged(&manifest, &out::harmless(&why))
                .fix("name a folder without code, or the file of a SQLite database"));
        }
        let name = args.name.clone().or_else(|| name_for(path, volumes));
        let name = name
            .ok_or_else(|| unchanged(&manifest, "the volume needs a name").fix("choose one with --name"))?;
        let text = text::read_file(&args.file, MANIFEST_BYTES_MAX as u64)
            .map_err(|error| failure::io(format!("cannot read {}", manifest.file), &error))?;
        let text = ManifestText::parse(&text).map_err(|error| unchanged(&manifest, error.message()))?;
        let keys = [("name", name.as_str()), ("path", path)]
            .into_iter()
            .chain(args.size.as_deref().map(|size| ("size", size)));
        let edited =
            text.with_volume(&service, keys).ok_or_else(|| unchanged(&manifest, "it has no such service"))?;
        if let Err(errors) = atoll_manifest::parse(&edited, &manifest.file, &manifest.folder) {
            let errors = errors.iter().map(|error| format!("{}: {}", error.key, error.what));
            return Err(unchanged(&manifest, "it would not be valid").details(errors));
        }
        replace(&args.file, &edited)
            .map_err(|error| failure::io(format!("cannot write {}", manifest.file), &error))?;
        out::note(&out::harmless(&format!(
            "added the volume `{name}` at {path} to `{service}` in {}",
            manifest.file
        )));
    }
    Ok(())
}

fn chosen_service(manifest: &Manifest, chosen: Option<ServiceName>) -> Outcome<ServiceName> {
    let is_chosen = |name: &&ServiceName| match &chosen {
        Some(chosen) => chosen == *name,
        None => manifest.services.len() == 1 || name.as_str() == "web",
    };
    manifest.services.keys().find(is_chosen).cloned().ok_or_else(|| {
        let names = Vec::from_iter(manifest.services.keys().map(ServiceName::as_str)).join(", ");
        unchanged(manifest, "which service?").fix(format!("choose one of {names} with --service"))
    })
}

/// The folder's own name, if that is valid and free.
fn name_for(path: &str, volumes: &[Volume]) -> Option<VolumeName> {
    let name =
        path.rsplit('/').next()?.to_lowercase().replace(|char: char| !char.is_ascii_alphanumeric(), "-");
    name.trim_matches('-').parse().ok().filter(|name| volumes.iter().all(|volume| volume.name != *name))
}
