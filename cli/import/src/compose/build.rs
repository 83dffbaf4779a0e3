//! `image` and `build`: what a service runs in.

use super::project::Project;
use super::secret_table::is_marker;
use super::variables::Place;
use super::{Draft, images, keys};
use crate::app::{Container, Origin, dockerfile_path};
use crate::dockerfile::Stage;
use crate::notes::Notes;
use crate::secrets::{BUILD_ARGUMENT, is_secret};
use crate::tree::{Fields, LocatedText};
use atoll_manifest::Build;
use atoll_model::image::Image;
use std::collections::BTreeMap;

pub(super) fn read(fields: &mut Fields, draft: &mut Draft, project: &mut Project<'_>, notes: &mut Notes) {
    let image = fields.text("image");
    draft.image = image.as_ref().map(|image| image.text.clone());
    if fields.has("build") {
        return read_build(fields.table("build", notes), draft, project, notes);
    }
    let Some(LocatedText { text, line }) = image else {
        return notes.todo(
            fields.line,
            &draft.key,
            "it has no `image` or `build`, so its program must be on the hosts",
        );
    };
    // An empty variable leaves `name:`.
    let named = text.trim_end_matches([':', '@']);
    let is_valid = Image::reference_fault(named).is_none();
    if named != text || !is_valid {
        notes.todo(
            line,
            &draft.key_of("image"),
            format!("`{text}` is no image's name: correct it, or set its variables"),
        );
    }
    draft.service.container = is_valid.then(|| Container::Image(named.to_owned()));
}

fn read_build(mut fields: Fields, draft: &mut Draft, project: &mut Project<'_>, notes: &mut Notes) {
    let (line, key) = (fields.line, fields.path.clone());
    let context = fields.text("context").unwrap_or_else(|| LocatedText { text: ".".to_owned(), line });
    let mut text = |key: &str| fields.text(key).map(|said| said.text).filter(|text| !text.is_empty());
    let (mut dockerfile, target) = (text("dockerfile"), text("target"));
    let args = arguments(fields.table("args", notes), project, notes);
    fields.refuse(keys::BUILD_ESSENTIAL, notes);
    fields.finish_except("x-", keys::BUILD, notes);
    if context.text.contains("://") || context.text.starts_with("git@") {
        return notes.todo(
            line,
            &key,
            "a build's context must be a folder: clone the repository, and name that",
        );
    }
    let context = project.path(context.line, &context.text);
    let has = |name: &str| project.folder.read(&format!("{context}/{name}")).is_some();
    if dockerfile.is_none() && !has("Dockerfile") && has("Containerfile") {
        dockerfile = Some("Containerfile".to_owned());
    }
    let build = Build { context, dockerfile, args, target, ..Build::default() };
    draft.dockerfile = project
        .folder
        .read(&dockerfile_path(&build))
        .map(|text| Stage::read(&text, &build).unwrap_or_default());
    for stage in draft.dockerfile.iter().filter(|stage| images::data_folder(&stage.base_image).is_some()) {
        let texts = stage
            .config_files
            .iter()
            .filter_map(|file| project.folder.read(&format!("{}/{file}", build.context)));
        draft.copied_text = Vec::from_iter(texts).join("\n");
    }
    if draft.dockerfile.is_some() {
        draft.service.container = Some(Container::Build(build));
    } else if project.deployed.is_some() {
        notes.todo(line, &key, format!("there is no `{}` to build the image from", dockerfile_path(&build)));
    } else {
        draft.service.set_folder(&build.context);
        draft.service.origin = Some((line, key, Origin::Dockerfile(build)));
    }
}

fn arguments(fields: Fields, project: &mut Project<'_>, notes: &mut Notes) -> BTreeMap<String, String> {
    let (path, mut args) = (fields.path.clone(), BTreeMap::new());
    for entry in fields.into_entries() {
        let key = format!("{path}.{}", entry.key);
        let place = Place { line: entry.line, key: &key, takes_secrets: false };
        let own = entry.node.text().map(str::to_owned);
        // Without a value, the Dockerfile's default applies.
        let Some(value) = own.or_else(|| project.variables.value(&entry.key, place, notes)) else { continue };
        // A deploy gives arguments only to the engine of its own machine.
        if value.contains(is_marker) || project.deployed.is_none() && is_secret(&entry.key, &value) {
            notes.todo(entry.line, &key, BUILD_ARGUMENT);
        } else {
            args.insert(entry.key, value);
        }
    }
    args
}

/// Gives a service the build of another one that names the same `image`: no registry has that.
pub(super) fn share(drafts: &mut [Draft]) {
    let built = drafts.iter().filter(|draft| draft.dockerfile.is_some());
    let built: BTreeMap<String, _> = built
        .filter_map(|draft| {
            Some((draft.image.clone()?, (draft.service.container.clone(), draft.dockerfile.clone())))
        })
        .collect();
    for draft in drafts.iter_mut().filter(|draft| draft.dockerfile.is_none()) {
        if let Some(same) = draft.image.as_ref().and_then(|image| built.get(image)) {
            (draft.service.container, draft.dockerfile) = same.clone();
        }
    }
}
