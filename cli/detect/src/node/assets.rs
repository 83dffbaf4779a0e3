//! The scripts and styles that Node builds for a program in another language.

use super::config;
use super::package::Package;
use crate::folder::Folder;
use crate::program::{Program, quoted};
use crate::sources::Sources;

/// The tools by which a `build` script makes files for a browser.
const BUNDLERS: &[&str] = &[
    "vite",
    "webpack",
    "esbuild",
    "rollup",
    "parcel",
    "react-scripts",
    "@vue/cli-service",
    "tailwindcss",
    "sass",
];
const OUTPUT_FOLDERS: &[&str] = &["dist", "build"];
/// Folders whose packages are not the program's.
const SKIPPED: &[&str] = &["node_modules", "docs", "examples", "test", "tests", "e2e"];

/// Adds the builds of the folder's own `package.json`, and of those in its subfolders whose output the program serves.
pub(crate) fn with_assets(folder: &Folder<'_>, mut program: Program) -> Program {
    let names = folder.names().into_iter().filter(|name| !SKIPPED.contains(&name.as_str()));
    // django-tailwind has its package in `static_src`.
    let below = names.flat_map(|name| [format!("{name}/static_src"), name]);
    for path in [String::new()].into_iter().chain(below) {
        let own = folder.below(&path);
        let Some(package) = Package::read(&own).filter(builds_assets) else { continue };
        let sources = folder.sources();
        if !path.is_empty()
            && OUTPUT_FOLDERS.iter().any(|name| own.uploads(name) && !is_ignored(folder, name))
        {
            continue;
        }
        if !path.is_empty() && !is_served(&own, &path, &package, sources) {
            program.notes.push(format!(
                "warning: {path}/ is not built, since the app does not seem to serve its output: add its build to the \
                 service's `build`, or make it a service with `static`"
            ));
            continue;
        }
        let mut steps = package.asset_steps(&mut program);
        steps.extend((!sources.contain("node_modules")).then(|| "rm -rf node_modules".to_owned()));
        if !path.is_empty() {
            steps = vec![format!("(cd ./{} && {})", quoted(&path), steps.join(" && "))];
        }
        program = steps.iter().fold(program, |program, step| program.build_step(step));
    }
    program
}

/// The same before the program's own steps, which collect or embed the assets.
pub(crate) fn with_assets_first(folder: &Folder<'_>, mut program: Program) -> Program {
    let steps = program.build.as_mut().and_then(|build| build.command.take());
    steps.iter().fold(with_assets(folder, program), |program, steps| program.build_step(steps))
}

fn builds_assets(package: &Package<'_>) -> bool {
    package.script("build").is_some() && BUNDLERS.iter().any(|name| package.uses(name))
}

/// Whether the program's own list of ignored files names an output folder, at any depth.
fn is_ignored(folder: &Folder<'_>, name: &str) -> bool {
    let names_it = |line: &str| line.trim().trim_end_matches('/').rsplit('/').next() == Some(name);
    folder.read(".gitignore").is_some_and(|list| list.lines().any(names_it))
}

/// Whether a package writes outside of its folder, or the program's source names that folder.
fn is_served(folder: &Folder<'_>, path: &str, package: &Package<'_>, sources: &Sources) -> bool {
    let configs = ["vite", "webpack", "rollup", "vue"].into_iter().filter_map(|tool| config(folder, tool));
    let mut settings = configs.chain(package.scripts_matching("build*").map(str::to_owned));
    let outputs = OUTPUT_FOLDERS.iter().map(|name| format!("{path}/{name}"));
    settings.any(|text| text.contains("../"))
        || outputs.chain([format!("\"{path}\""), format!("'{path}'")]).any(|text| sources.contain(&text))
}

#[cfg(test)]
mod tests {
    use crate::ContainerEngine;
    use crate::tests::{check, check_with};

    #[test]
    fn cases() {
        let vite = r#"{"scripts":{"build":"vite build"},"devDependencies":{"vite":"7"}}"#;
        let (flask, nested) = (("requirements.txt", "flask"), ("ui/package.json", vite));
        let (plain, serving) =
            (("app.py", "app = Flask('a')"), ("app.py", "app = Flask('a', static_folder='ui/dist')"));
        let step = "(cd ./ui && npm install && npm run build && rm -rf node_modules)";
        let django = [
            ("manage.py", "os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'shop.settings')"),
            ("shop/wsgi.py", ""),
            ("shop/settings.py", "django.contrib.staticfiles"),
            (
                "theme/static_src/package.json",
                r#"{"scripts":{"build":"tailwindcss -o ../static/a.css"},"devDependencies":{"tailwindcss":"3"}}"#,
            ),
        ];
        check(&[
            (&[flask, serving, nested], &[step, "node = \"*\""]),
            (&[flask, plain, nested, ("ui/vite.config.js", "outDir: '../static'")], &[step]),
            (&[flask, plain, nested], &["ui/ is not built", "!npm"]),
            (&[flask, serving, nested, ("ui/dist/index.html", "")], &["!npm", "!is not built"]),
            (&[flask, serving, nested, ("ui/dist/index.html", ""), (".gitignore", "ui/dist/")], &[step]),
            (&[flask, plain, ("package.json", vite)], &["npm install\nnpm run build\nrm -rf node_modules"]),
            (
                &[flask, ("app.py", "app = Flask('a', 'node_modules')"), ("package.json", vite)],
                &["npm run build", "!rm -rf"],
            ),
            (&django, &["rm -rf node_modules)\npython manage.py collectstatic"]),
            (&[("go.mod", "module a"), ("main.go", "package main\n//go:embed ui/dist"), nested], &[step]),
        ]);
        check_with(
            ContainerEngine::Present,
            &[(&[flask, serving, nested], &["nodejs npm", step, "!node ="])],
        );
    }
}
