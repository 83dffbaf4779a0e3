//! A repository with a Dockerfile of its own.

use crate::ContainerEngine;
use crate::folder::Folder;
use crate::program::{Program, Sqlite};
use atoll_manifest::Build;

pub(crate) fn name(folder: &Folder<'_>) -> Option<&'static str> {
    folder.first(&["Dockerfile", "Containerfile"])
}

/// `of_language` tells which databases and secrets the app needs. How it starts and migrates is up to the image.
pub(crate) fn detect(
    folder: &Folder<'_>,
    name: &str,
    of_language: Option<Program>,
    engine: ContainerEngine,
) -> Program {
    let Program { databases, secrets, release_command, sqlite, .. } = of_language.unwrap_or_default();
    let mut program = Program {
        build: Some(Build { context: ".".to_owned(), ..Build::default() }),
        port: folder.read(name).as_deref().and_then(exposed_port),
        databases,
        secrets,
        // The image knows nothing of a volume.
        sqlite: sqlite.map(|_| Sqlite::InInstance),
        ..Program::new(format!("a {name}"))
    };
    if !release_command.is_empty() {
        let command = release_command.join(" ");
        program = program
            .note(format!("next: unless the image runs `{command}` itself, set it as `release_command`"));
    }
    match engine {
        ContainerEngine::Missing => program.note(format!(
            "warning: {name} needs a container engine, and a host has none: install podman or Docker there"
        )),
        ContainerEngine::Present | ContainerEngine::Required | ContainerEngine::Unknown => program,
    }
}

/// The first port of the last `EXPOSE`.
fn exposed_port(text: &str) -> Option<u16> {
    text.lines().rev().find_map(|line| {
        let mut words = line.split_whitespace();
        words.next().filter(|first| first.eq_ignore_ascii_case("EXPOSE"))?;
        words.next()?.trim_end_matches("/tcp").parse().ok().filter(|port| *port != 0)
    })
}

#[cfg(test)]
mod tests {
    use crate::ContainerEngine;
    use crate::tests::{check, check_with};

    #[test]
    fn cases() {
        let (dockerfile, node) =
            (("Dockerfile", "FROM a\nexpose 5000/tcp"), ("package.json", r#"{"dependencies":{"pg":"8"}}"#));
        let files = &[dockerfile, node, ("app.js", "")];
        check_with(
            ContainerEngine::Present,
            &[
                (files, &["build = \".\"", "port = 5000", "Postgres", "!run ="]),
                (
                    &[dockerfile, ("bin/rails", ""), ("Gemfile", "gem 'sqlite3'")],
                    &["to SQLite is lost", "!run ="],
                ),
            ],
        );
        check(&[
            (files, &["npm install", "Dockerfile is not used"]),
            (&[dockerfile], &["build = \".\"", "needs a container engine"]),
        ]);
    }
}
