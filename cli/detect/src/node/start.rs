//! Tells whether a `start` script serves in production, and turns it into a command.

use super::package::Package;
use crate::program::{Program, owned};
use atoll_import::command_of_line;
use std::slice;

/// The beginnings of commands that run a development server.
const DEVELOPMENT_SERVERS: &[&str] = &[
    "vite",
    "astro",
    "react-scripts",
    "vue-cli-service",
    "docusaurus",
    "eleventy",
    "parcel",
    "gatsby",
    "ng serve",
    "webpack serve",
    "webpack-dev-server",
    "next dev",
    "nuxt dev",
    "nest start",
    "expo start",
    "npm run dev",
    "browser-sync",
    "live-server",
    "lite-server",
    "gulp",
    "craco start",
    "react-app-rewired start",
];
/// Packages that reload the pages of a site during development.
const RELOADERS: &[&str] = &["browser-sync", "live-server", "lite-server"];
/// Maximum scripts that call each other.
const DEPTH_MAX: usize = 4;
/// Maximum scripts that one calls.
const CALLS_MAX: usize = 16;

/// The `start` script, unless it is for development. `has_server`: the package uses a framework for servers.
pub(super) fn production_script<'p>(package: &'p Package<'_>, has_server: bool) -> Option<&'p str> {
    // A script of the package's own may start the reloader.
    let only_reloads = !has_server && !package.needs_any() && RELOADERS.iter().any(|name| package.uses(name));
    let line = package.script("start").filter(|_| !only_reloads)?;
    (!leads_to_development_server(package, line, DEPTH_MAX)).then_some(line)
}

fn leads_to_development_server(package: &Package<'_>, line: &str, depth: usize) -> bool {
    let words = words(line);
    let names = match &words[..] {
        ["npm" | "yarn" | "pnpm", "run", name, ..] | ["yarn" | "pnpm", name, ..] | ["run-s", .., name] => {
            slice::from_ref(name)
        }
        ["run-p" | "npm-run-all" | "concurrently", names @ ..] => names,
        _ => &[],
    };
    // Scripts that only build may run beside a server.
    let names = names.iter().map(|name| name.trim_matches(['"', '\'']).trim_start_matches("npm:"));
    let mut called = names
        .filter(|name| !name.contains("build"))
        .flat_map(|name| package.scripts_matching(name))
        .take(CALLS_MAX);
    is_development_server(line)
        || (depth > 1 && called.any(|line| leads_to_development_server(package, line, depth - 1)))
}

/// The words of a line's last command, which is the server, without those that only launch it.
fn words(line: &str) -> Vec<&str> {
    let command = line.rsplit(['&', ';']).find(|command| !command.trim().is_empty()).unwrap_or(line);
    let words = command.split_whitespace();
    let words = words.skip_while(|word| ["cross-env", "npx"].contains(word) || word.contains('='));
    words.map(|word| word.trim_start_matches("@11ty/")).collect()
}

fn is_development_server(line: &str) -> bool {
    let words = words(line);
    DEVELOPMENT_SERVERS.iter().any(|start| words.starts_with(&Vec::from_iter(start.split(' '))))
}

/// The `dev` script, if it only runs a file, and perhaps watches that. Without the watcher, it serves in production too.
pub(super) fn watching_script<'p>(package: &'p Package<'_>) -> Option<&'p str> {
    package.script("dev").filter(|line| match Vec::from_iter(line.split_whitespace())[..] {
        ["tsx", "watch", _] | ["node", "--watch", _] | ["tsx" | "ts-node" | "node", _] => true,
        ["nodemon", file] => file.ends_with(".js"),
        _ => false,
    })
}

/// The subfolder whose package the `start` script may run.
pub(super) fn started_folder<'p>(package: &'p Package<'_>) -> Option<&'p str> {
    let words = Vec::from_iter(package.script("start")?.split_whitespace());
    let folder = words.windows(2).find_map(|pair| match pair {
        ["--prefix" | "cd", folder] => Some(*folder),
        ["node", file] => Some(file.trim_start_matches("./").split_once('/')?.0),
        _ => None,
    });
    folder
        .map(|folder| folder.trim_start_matches("./"))
        .filter(|folder| folder.starts_with(char::is_alphanumeric))
}

/// Without npm in between, signals reach the program directly.
pub(super) fn apply(package: &Package<'_>, line: &str, program: &mut Program) {
    let mut command = command_of_line(line);
    // Node does not start without that file, and the platform sets the variables.
    command.run.retain(|word| word.strip_prefix("--env-file=").is_none_or(|file| package.uploads(file)));
    let words = Vec::from_iter(command.run.iter().map(String::as_str));
    // A watcher restarts the server when it writes a file, and stays after a crash.
    let unwatched = match words[..] {
        ["nodemon"] => package
            .main()
            .filter(|main| !main.ends_with(".ts"))
            .map(|main| owned(&["node", &atoll_import::literal(main)])),
        ["nodemon", file] if !file.ends_with(".ts") && !file.starts_with('-') => Some(owned(&["node", file])),
        ["nodemon", .., file]
            if file.ends_with(".js")
                && words.iter().all(|word| !["--exec", "-x", "-r", "--require"].contains(word)) =>
        {
            Some(owned(&["node", file]))
        }
        [runner @ "tsx", "watch", file] | [runner @ "node", "--watch", file] => Some(owned(&[runner, file])),
        _ => None,
    };
    if package.script("prestart").is_some() || line.contains("npm_") || words == ["wireit"] {
        program.run = owned(&["npm", "start"]);
    } else {
        program.run = unwatched.unwrap_or(command.run);
        program.env.extend(command.env);
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::check;

    #[test]
    fn cases() {
        let package = |text| ("package.json", text);
        let reloader = r#"{"scripts":{"start":"npm run build && node start.js"},"devDependencies":{"browser-sync":"2"}}"#;
        let nested = r#"{"scripts":{"start":"yarn serve","serve":"A=b vite","build":"a"},"dependencies":{"vite":"7"}}"#;
        let parallel = r#"{"scripts":{"start":"run-p dev:*","dev:css":"sass -w","dev:pages":"A=b eleventy --serve",
            "build":"eleventy","serve":"node a.js"},"devDependencies":{"@11ty/eleventy":"3"}}"#;
        let [concurrently, serial] = ["concurrently 'npm:dev:pages'", "npm-run-all build serve"]
            .map(|line| parallel.replace("run-p dev:*", line));
        check(&[
            (&[package(reloader), ("dist/index.html", "")], &["static = \"dist\""]),
            (&[package(parallel)], &["static = \"_site\""]),
            (&[package(&concurrently)], &["static = "]),
            (&[package(&serial)], &["npm-run-all"]),
            (&[package(r#"{"scripts":{"start":"wireit"}}"#)], &[r#"["npm", "start"]"#]),
            (
                &[package(r#"{"scripts":{"dev":"tsx watch a.ts"},"dependencies":{"hono":"4"}}"#)],
                &[r#"["tsx", "a.ts"]"#],
            ),
            (
                &[
                    package(r#"{"scripts":{"dev":"tsx watch a.ts"},"dependencies":{"hono":"4"}}"#),
                    ("server.js", ""),
                ],
                &[r#"["node", "server.js"]"#],
            ),
            (
                &[package(r#"{"scripts":{"start":"node --env-file=.env --watch a.js"}}"#)],
                &[r#"["node", "a.js"]"#],
            ),
            (
                &[
                    package(r#"{"scripts":{"start":"npm start --prefix api"}}"#),
                    ("api/package.json", r#"{"dependencies":{"pg":"8"}}"#),
                ],
                &["Postgres"],
            ),
            (
                &[package(r#"{"scripts":{"dev":"nodemon api/main.js"},"dependencies":{"express":"5"}}"#)],
                &[r#"["node", "api/main.js"]"#],
            ),
            (&[package(nested)], &["static = \"dist\""]),
            (&[package(r#"{"scripts":{"start":"vite build && node a.js"}}"#)], &["node a.js"]),
            (&[package(r#"{"scripts":{"start":"nodemon -e js,ejs a.js"}}"#)], &[r#"["node", "a.js"]"#]),
            (&[package(r#"{"scripts":{"start":"nodemon"},"main":"a.js"}"#)], &[r#"["node", "a.js"]"#]),
            (&[package(r#"{"scripts":{"start":"tsx watch a.ts"}}"#)], &[r#"["tsx", "a.ts"]"#]),
        ]);
    }
}
