//! Finds what services run: a program, an image, or one that a Dockerfile builds.

use crate::app::{App, Container, Origin, Service, dockerfile_path};
use crate::command::Command;
use crate::dockerfile::{Stage, started_by};
use crate::notes::Notes;
use crate::{Options, SourceFolder};
use atoll_model::image::Image;

pub(crate) fn find(app: &mut App, options: &Options<'_>, folder: &dyn SourceFolder, notes: &mut Notes) {
    let mut missing = Vec::new();
    for service in app.services.iter_mut().filter(|service| service.container.is_none()) {
        let origin = service.origin.take();
        let image = match &origin {
            Some((line, _, Origin::Image(image))) => reference(image).map(|image| (*line, image)),
            _ => None,
        };
        if let Some((_, _, Origin::Dockerfile(build))) = &origin
            && let Some(text) = folder.read(&dockerfile_path(build))
        {
            service.container = Some(Container::Build(build.clone()));
            pass_as_arguments(service);
            let entrypoint = Stage::read(&text, build).and_then(|stage| stage.entrypoint);
            if let Some(entrypoint) = entrypoint.filter(|_| !has_entrypoint(service)) {
                with_entrypoint(service, &entrypoint);
            }
            continue;
        }
        if image.is_some() {
            pass_as_arguments(service);
        }
        if service.run.first().is_some_and(|program| program.starts_with('-')) {
            let arguments = std::mem::take(&mut service.run).join(" ");
            let what =
                format!("the image's ENTRYPOINT gets these arguments: {arguments}. Write both as `run`");
            let (line, key) = (service.run_line, service.name.clone());
            service.todo(line, &key, what, notes);
        }
        if let Some((line, image)) = image {
            let own = [("run", &service.run), ("release_command", &service.release_command)];
            let is_own = |words: &[String]| !words.is_empty() && !has_entrypoint(service);
            let own: Vec<&str> =
                own.into_iter().filter(|(_, words)| is_own(words)).map(|(key, _)| key).collect();
            for replaces in own {
                let what = format!(
                    "`{replaces}` replaces the image's ENTRYPOINT too: if it has one, put it in front"
                );
                let key = service.name.clone();
                service.todo(line, &key, what, notes);
            }
            service.container = Some(Container::Image(image));
            continue;
        }
        let Some((line, key, origin)) = origin else { continue };
        match service.run.is_empty() {
            true => missing.push((service, line, key, origin)),
            false if is_here(&origin) && options.guess.is_some_and(|guess| guess.is_built) => {}
            false => without_image(line, &key, &origin, notes),
        }
    }
    // Of several programs, the folder can't say which one it is, nor of one that is elsewhere.
    if let ([(service, line, _, origin)], Some(guess)) = (missing.as_mut_slice(), options.guess)
        && is_here(origin)
    {
        service.set_command(Command { env: guess.env.to_vec(), run: guess.run.to_vec() }, *line);
        service.files = guess.files.to_vec();
        let what = format!(
            "`run` is a guess by what is in the folder ({}): {} does not say it",
            guess.what, options.file
        );
        let key = service.name.clone();
        return service.todo(*line, &key, what, notes);
    }
    for (service, line, key, origin) in missing {
        image_command(service, line, &key, &origin, notes);
    }
}

/// Whether a program is made of what is in the source file's own folder.
fn is_here(origin: &Origin) -> bool {
    match origin {
        Origin::Image(_) => false,
        Origin::Dockerfile(build) => !dockerfile_path(build).contains('/'),
        Origin::Builder(_) => true,
    }
}

/// The reference of an image; `None` if the text is none.
fn reference(image: &str) -> Option<String> {
    Image::reference_fault(image).is_none().then(|| image.to_owned())
}

/// Whether its commands need no ENTRYPOINT in front. With `args`, a release command keeps the image's too.
fn has_entrypoint(service: &Service) -> bool {
    service.has_entrypoint || !service.settings.args.is_empty()
}

/// Leaves the image's ENTRYPOINT in place, if the source does.
fn pass_as_arguments(service: &mut Service) {
    if service.keeps_entrypoint && !service.has_entrypoint {
        service.settings.args = std::mem::take(&mut service.run);
    }
}

/// Puts a Dockerfile's ENTRYPOINT in front of the source's commands, as a container has it.
fn with_entrypoint(service: &mut Service, entrypoint: &Command) {
    let started = |run: &[String]| started_by(entrypoint, &Command { env: Vec::new(), run: run.to_vec() });
    if !service.run.is_empty() {
        let line = service.run_line;
        service.set_command(started(&service.run), line);
    }
    if !service.release_command.is_empty() {
        service.set_release_command(started(&service.release_command));
    }
}

/// The command of `service` is only in a container image.
fn image_command(service: &mut Service, line: usize, key: &str, origin: &Origin, notes: &mut Notes) {
    let from = match origin {
        Origin::Image(image) => format!("the container image `{image}`"),
        Origin::Dockerfile(build) => format!("`{}`", dockerfile_path(build)),
        Origin::Builder(builder) => format!("the image that {builder} builds"),
    };
    let what = format!(
        "the command is missing, because it is in {from}: set `run` to the program and its arguments, or `build` to the \
         folder of a Dockerfile"
    );
    service.todo(line, key, what, notes);
}

/// The command is known, but the container image around it is lost.
fn without_image(line: usize, key: &str, origin: &Origin, notes: &mut Notes) {
    let what = match origin {
        Origin::Image(_) => {
            "this is no image's name: the program must be on the hosts, or among the service's `files`"
        }
        Origin::Dockerfile(_) => {
            "there is no such Dockerfile, so nothing is built: `build` names the folder of one, or build the program \
             before you deploy"
        }
        Origin::Builder(_) => {
            "Atoll uses no buildpacks: describe the build under `build`, with its commands or the folder of a Dockerfile"
        }
    };
    notes.lost(line, key, what);
}
