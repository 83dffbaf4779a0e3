#![allow(clippy::unwrap_used, reason = "tests")]
use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::path::Path;

/// A repository's files, and what its description has; with `!` in front, what it does not have.
pub(crate) type Case<'a> = (&'a [(&'a str, &'a str)], &'a [&'a str]);

pub(crate) struct Files<'a>(pub(crate) &'a [(&'a str, &'a str)]);

impl Repository for Files<'_> {
    fn read(&self, path: &str) -> Option<String> {
        self.0.iter().find(|(name, _)| *name == path).map(|(_, text)| (*text).to_owned())
    }

    fn exists(&self, path: &str) -> bool {
        self.0.iter().any(|(name, _)| Path::new(name).starts_with(path))
    }

    fn names(&self, path: &str) -> Vec<String> {
        let first = |(name, _): &(&str, &str)| {
            Some(Path::new(name).strip_prefix(path).ok()?.iter().next()?.to_str()?.to_owned())
        };
        self.0.iter().filter_map(first).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

/// The manifest, which must be valid, then the databases, notes and generated files.
#[track_caller]
fn description(project: &Project) -> String {
    let mut text = project.manifest(&"shop".parse().unwrap(), &["fra".parse().unwrap()]);
    if let Err(errors) = atoll_manifest::parse(&text, "atoll.toml", Path::new("/")) {
        panic!("{errors:?}\n{text}");
    }
    text += &format!("{:?}", project.databases());
    text.extend(project.with_unknown_sqlite_file().map(Service::sqlite_warning));
    for Service { program, .. } in &project.services {
        text += &program.notes.join("\n");
        if let Some(script) = &program.setup_script {
            let danger = if script.may_reach_other_database { " may reach another database" } else { "" };
            text += &format!("setup: {}{danger}\n", script.command);
        }
        text.extend(program.required_variables.iter().map(|one| format!("{one}\n")));
        text.extend(program.generated.iter().map(|file| format!("{}:\n{}", file.path, file.text)));
    }
    text
}

#[track_caller]
pub(crate) fn check(cases: &[Case<'_>]) {
    check_with(ContainerEngine::Missing, cases);
}

#[track_caller]
pub(crate) fn check_with(engine: ContainerEngine, cases: &[Case<'_>]) {
    for (files, expected) in cases {
        let mut project = detect(&Files(files), engine).unwrap_or_else(|_| panic!("nothing in {files:?}"));
        project.use_databases(&project.databases());
        let text = description(&project);
        for part in *expected {
            let holds =
                part.strip_prefix('!').map_or_else(|| text.contains(part), |part| !text.contains(part));
            assert!(holds, "expected {part} of {files:?}:\n{text}");
        }
    }
}

const FLASK: &[(&str, &str)] =
    &[("app.py", "app = Flask(os.getenv('SECRET_KEY'))"), ("requirements.txt", "flask\npsycopg")];

#[test]
fn a_folder_with_several_programs_has_a_service_for_each() {
    let next = r#"{ "scripts": { "start": "next start", "build": "next build" }, "dependencies": { "next": "16" } }"#;
    check(&[
        (
            &[
                ("package.json", r#"{ "workspaces": ["apps/*"] }"#),
                ("apps/api/main.py", "app = FastAPI()"),
                ("apps/web/package.json", next),
                ("node_modules/x/index.js", ""),
            ],
            &[
                "context = \"apps/api\"",
                "cd apps/web && exec next start\"]\npublic = true",
                "(cd ./apps/web && npm run build)",
            ],
        ),
        (&[("api/server.py", ""), ("load/Dockerfile", "")], &["`load` is left out", "![service.load]"]),
        (&[("api/server.py", ""), ("front/index.html", "")], &["files = [\"api/\"", "static = \"front\""]),
    ]);
}

#[test]
fn libraries_are_no_programs() {
    for files in [&[][..], &[("requirements.txt", "a"), ("packages/a/wsgi.py", "")], &[("package.json", "[")]]
    {
        assert_eq!(detect(&Files(files), ContainerEngine::Unknown), Err(UnknownProject));
    }
    assert!(description(&Project::placeholder()).contains("set `run`"));
}

#[test]
fn a_project_that_is_not_detected_gets_the_reason() {
    let svelte = r#"{"scripts":{"build":"vite build"},"devDependencies":{"@sveltejs/kit":"2","vite":"7"}}"#;
    for (files, reason) in [
        (&[("index.html", ""), ("forms/contact.php", "")][..], "the source of forms/contact.php"),
        (&[("www/index.html", ""), ("www/a.php", "")], "the source of www/a.php"),
        (&[("package.json", "{\n\"a\": 1,\n}")], "trailing comma at line 3"),
        (&[("Cargo.toml", "[package]\nname")], "at line 2"),
        (&[("package.json", svelte)], "adapter-node"),
        (&[("hugo.yaml", ""), ("go.mod", "module a")], "run `hugo`"),
        (&[("netlify.toml", "")], "_redirects"),
    ] {
        assert_eq!(detect(&Files(files), ContainerEngine::Unknown), Err(UnknownProject), "{files:?}");
        assert!(warnings(&Files(files)).concat().contains(reason), "{:?}", warnings(&Files(files)));
    }
    assert_eq!(warnings(&Files(FLASK)).concat(), "");
    let compose =
        Files(&[("compose.yaml", "    volumes:\n      - './db/init:/docker-entrypoint-initdb.d:ro'")]);
    assert!(warnings(&compose).concat().contains("scripts in ./db/init are not run"));
}

#[test]
fn a_database_that_is_declined_is_left_to_the_user() {
    let mut project = detect(&Files(FLASK), ContainerEngine::Missing).unwrap();
    project.use_databases(&BTreeSet::new());
    assert!(description(&project).contains("give `web` the URL of its database"));
}

#[test]
fn a_dockerfile_with_a_server_never_falls_back_to_a_static_site() {
    let files = [("Dockerfile", "FROM gcc\nEXPOSE 80"), ("index.html", ""), ("server.c", "")];
    check(&[(&files, &["build = \".\"", "needs a container engine", "!static ="])]);
}

#[test]
fn a_dockerfile_takes_the_place_of_the_commands() {
    let mut project = detect(&Files(FLASK), ContainerEngine::Present).unwrap();
    assert!(project.eject_dockerfiles());
    let text = description(&project);
    assert!(text.contains("build = \".\"") && text.contains("Dockerfile:\nFROM python:3.12-slim"), "{text}");
    assert!(!detect(&Files(&[("index.html", "")]), ContainerEngine::Present).unwrap().eject_dockerfiles());
}

#[test]
fn an_imported_manifest_gets_the_build_and_keeps_its_own_keys() {
    let imported = "manifest = 1\napp = \"a\"\n[regions]\nfra = { min = 1 }\n[service.app]\nrun = [\"own\"]\nfiles = [\"./\"]\n\
                    [service.app.env]\nPYTHONUNBUFFERED = \"0\"\n[service.db]\nimage = \"redis\"\n";
    let text = detect(&Files(FLASK), ContainerEngine::Missing).unwrap().completed(imported);
    let manifest = atoll_manifest::parse(&text, "atoll.toml", Path::new("/")).unwrap();
    assert_eq!((manifest.builds.len(), manifest.files.len()), (1, 0), "{text}");
    assert!(["[\"own\"]", "= \"0\"", "generate = true"].iter().all(|part| text.contains(part)), "{text}");
}

proptest! {
    #[test]
    fn no_text_causes_a_panic(text in "(web: |module |-r |\"|'|=|<|>=|3|\\.|\n|app = Flask\\(|\\PC){0,24}") {
        for name in ["Procfile", "Dockerfile", "go.mod", "requirements.txt", "app.py", "manage.py", "pom.xml", "Gemfile"] {
            let files = [(name, text.as_str()), (".python-version", &text), ("main.py", "")];
            let project = detect(&Files(&files), ContainerEngine::Present).unwrap();
            let manifest = project.manifest(&"shop".parse().unwrap(), &[]);
            prop_assert!(manifest.parse::<toml::Table>().is_ok());
        }
    }
}
