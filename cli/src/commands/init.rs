//! `atoll init`

use super::import::{self, Source};
use super::scaffold::{app_of, exists, regions, write};
use crate::args::{Global, InitArgs};
use crate::commands::scaffold::guess;
use crate::commands::scaffold::guess::Program;
use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_model::{AppName, RegionName};
use std::path::{Path, PathBuf};

const FILE: &str = "atoll.toml";
/// Files that say how an app is deployed elsewhere. A compose file is often there only for a database.
const IMPORTED: &[&str] = &["fly.toml", "koyeb.yaml", "Procfile"];
const COMPOSE: &[&str] = &["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];

pub(super) async fn run(args: InitArgs, global: &Global) -> Outcome {
    let folder =
        std::env::current_dir().map_err(|error| failure::io("cannot find the current folder", &error))?;
    let named = args.app.as_deref().map(str::parse::<AppName>).transpose();
    let named = named.map_err(|error| Failure::usage(error.to_string()))?;
    let fix = "edit the file, or remove it first; `atoll plan` shows what it would deploy";
    if Path::new(FILE).exists() {
        return Err(exists(Path::new(FILE), fix));
    }
    let regions = regions(global).await;
    if let Some(source) = IMPORTED.iter().find_map(|name| Source::of_folder(&folder, name)) {
        match source.import(named.as_ref(), &regions) {
            Ok(import) => {
                write(Path::new(FILE), &import.manifest, false, fix)?;
                out::note(&format!("wrote {FILE} from {}", source.name));
                import::tell(&source.name, &import.notes);
                note_what_stays(&folder);
                out::note("\nthen run `atoll deploy`");
                return Ok(());
            }
            Err(why) => out::note(&format!("{}; looked at the other files instead", why.what)),
        }
    }
    let app = named.unwrap_or_else(|| app_of(&folder));
    let mut programs = guess::programs(&folder);
    if programs.is_empty() {
        programs.push(guess::nothing());
    }
    write(Path::new(FILE), &text(&app, &regions, &programs), false, fix)?;
    let found: Vec<&str> = programs.iter().map(|program| program.guess.what.as_str()).collect();
    out::note(&format!("wrote {FILE}; found {}", found.join("; ")));
    for first in programs.iter().filter_map(|program| program.guess.first.as_ref()) {
        out::note(&format!("next: {first}"));
    }
    if let Some(compose) = import::find(Path::new(""), COMPOSE) {
        let file = compose.display();
        out::note(&format!("for the services of {file} instead, run `atoll import {file} --force`"));
    }
    note_what_stays(&folder);
    out::note("then run `atoll deploy`");
    Ok(())
}

/// Names the files that a program on this machine relies on, and an instance can't.
fn note_what_stays(folder: &Path) {
    if folder.join(".env").is_file() {
        out::note(
            "note: .env is not uploaded: put its values under `[env]`, or make them secrets with `atoll secrets import .env --app APP`",
        );
    }
    let names = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_database = |path: &PathBuf| {
        path.extension().is_some_and(|end| end == "sqlite3" || end == "sqlite" || end == "db")
    };
    if let Some(name) = names.filter(is_database).min().as_deref().and_then(Path::file_name) {
        let name = out::harmless(&name.to_string_lossy());
        out::note(&format!(
            "warning: each start of an instance gets a fresh copy of {name}, so what it writes there is lost: keep the database in a `[[service.NAME.volume]]`"
        ));
    }
}

pub(super) fn text(app: &AppName, regions: &[RegionName], programs: &[Program]) -> String {
    let regions = atoll_import::regions_table(regions, &regions[..1.min(regions.len())], (1, 1));
    let services: String =
        programs.iter().enumerate().map(|(at, program)| service(program, at == 0)).collect();
    format!("manifest = 1\napp = \"{app}\"\n\n[regions]\n{regions}{services}")
}

fn service(program: &Program, explains: bool) -> String {
    let list = |items: &[String]| {
        let items: Vec<String> =
            items.iter().map(|item| toml::Value::from(item.as_str()).to_string()).collect();
        format!("[{}]", items.join(", "))
    };
    let Program { name, public, guess } = program;
    let hint = match explains {
        true => "# There is no shell. The program must listen on $PORT, which is in its environment too.\n",
        false => "",
    };
    let variable =
        |(name, value): &(String, String)| format!("{name} = {}", toml::Value::from(value.as_str()));
    let env: Vec<String> = guess.env.iter().map(variable).collect();
    let env = if env.is_empty() { String::new() } else { format!("env = {{ {} }}\n", env.join(", ")) };
    let public = if *public { "public = true\n" } else { "" };
    format!(
        "\n[service.{name}]\n{hint}run = {}\nfiles = {}\n{env}{public}",
        list(&guess.run),
        list(&guess.files)
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_folder_s_name_becomes_an_app_s() {
        for (folder, app) in [
            ("/home/me/My Shop_2", "my-shop-2"),
            ("/home/me/2024-site", "site"),
            ("/", "app"),
            ("/x/größe", "gr-e"),
            ("/x/a-very-long-name-that-goes-on-and-on-and-on", "a-very-long-name-that-goes-on-an"),
        ] {
            assert_eq!(app_of(Path::new(folder)).as_str(), app);
        }
    }

    #[test]
    fn every_guess_is_a_manifest() {
        let folder = tempfile::tempdir().unwrap();
        let regions = ["fra", "was"].map(|name| name.parse().unwrap());
        for (file, content) in
            [("none", ""), ("index.html", ""), ("package.json", "{}"), ("app.py", "FastAPI(")]
        {
            std::fs::write(folder.path().join(file), content).unwrap();
            let mut programs = guess::programs(folder.path());
            programs.extend(programs.is_empty().then(guess::nothing));
            let text = text(&"shop".parse().unwrap(), &regions, &programs);
            let manifest = atoll_manifest::parse(&text, FILE, folder.path());
            assert_eq!(manifest.unwrap_or_else(|why| panic!("{why:?}\n{text}")).regions().count(), 1);
        }
    }

    #[test]
    fn a_manifest_that_is_there_stays() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE);
        write(&path, "mine", false, "").unwrap();
        assert!(write(&path, "other", false, "").unwrap_err().what.contains("already"));
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "mine");
        write(&path, "new", true, "").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "new");
    }
}
