//! A repository with a Dockerfile of its own.

use crate::ContainerEngine;
use crate::folder::Folder;
use crate::program::{Program, Sqlite};
use atoll_manifest::Build;

/// The images that only serve files.
const FILE_SERVERS: &[&str] = &["nginx", "httpd", "caddy", "static-web-server"];
/// How those are told to ask for a password or to refuse clients.
const ACCESS_RULES: &[&str] = &["htpasswd", "auth_basic", "basic_auth", "basicauth", "auth_request", "deny "];

pub(crate) fn name(folder: &Folder<'_>) -> Option<&'static str> {
    folder.first(&["Dockerfile", "Containerfile"])
}

/// Whether a program can run without its Dockerfile. A static site must not publish more than the image would serve.
pub(crate) fn is_replaceable(folder: &Folder<'_>, name: &str, program: &Program) -> bool {
    if program.site.is_none() {
        return true;
    }
    let text = folder.read(name).unwrap_or_default().to_ascii_lowercase();
    let last_image = text.lines().rev().find_map(|line| line.trim_start().strip_prefix("from "));
    let serves_files = last_image.is_some_and(|image| FILE_SERVERS.iter().any(|name| image.contains(name)));
    let is_configuration = |path: &String| path.contains(".conf") || path.ends_with("Caddyfile");
    let paths = folder.paths(&["node_modules"]).into_iter().filter(is_configuration);
    let mut texts = paths.filter_map(|path| folder.read(&path)).chain([text.clone()]);
    // The output of a build has no sources. Of a folder that is published as it is, the image may have only a part.
    (program.build.is_some() || (serves_files && text.lines().any(|line| line.starts_with("copy . "))))
        && !texts.any(|text| ACCESS_RULES.iter().any(|rule| text.contains(rule)))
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
    fn a_site_does_without_an_image_that_only_serves_its_files() {
        let vite = ("package.json", r#"{"scripts":{"build":"vite build"},"devDependencies":{"vite":"7"}}"#);
        let (page, nginx) = (("index.html", ""), ("Dockerfile", "FROM nginx:alpine\nCOPY . /html"));
        check(&[
            (&[vite, ("Dockerfile", "FROM node")], &["static = \"dist\"", "Dockerfile is not used"]),
            (&[page, nginx], &["static = \".\""]),
            (&[page, ("Dockerfile", "FROM nginx\nCOPY index.html /html")], &["!static ="]),
            (&[vite, nginx, ("docker/nginx.conf", "auth_basic private;")], &["!static ="]),
        ]);
    }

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
