//! A Python project's dependencies, and how they are installed into `.venv`.

use super::pins::Pins;
use crate::PARTS;
use crate::folder::{Folder, join};
use crate::program::{Program, owned, quoted};
use std::collections::BTreeSet;
use std::path::Path;
use toml::{Table, Value};

/// The installers get an environment of their own, so that they are not in the result.
const TOOLS: &str = "\"$tools\"";

const REQUIREMENTS: &[&str] = &[
    "requirements.txt",
    "requirements/production.txt",
    "requirements/prod.txt",
    "requirements/base.txt",
    // Windows finds the first of these under the right name, and the others are frequent slips.
    "Requirements.txt",
    "requirement.txt",
    "requirments.txt",
    "req.txt",
];

#[derive(Debug, Clone, PartialEq, Eq)]
enum Installer {
    Uv,
    Poetry,
    Pipenv,
    /// With its file of requirements.
    Pip(String),
    /// A `pyproject.toml` without a lock file.
    Project,
}

#[derive(Debug)]
pub(super) struct Packages {
    installer: Option<Installer>,
    /// What the installer reads. Empty if it may read any file.
    files: Vec<String>,
    names: BTreeSet<String>,
    /// What the app needs in production, and the repository does not list.
    added: Vec<&'static str>,
    python: Option<String>,
    /// Whether no requirement names a version of bcrypt.
    allows_older_bcrypt: bool,
    pub(super) pins: Pins,
}

impl Packages {
    /// Reads the folder's own list.
    pub(super) fn read(folder: &Folder<'_>) -> Self {
        Self::with_requirements(folder, folder.first(REQUIREMENTS).map(str::to_owned))
    }

    /// Reads the folder's list, or else the requirements that a subfolder has beside its modules.
    pub(super) fn find(folder: &Folder<'_>) -> Self {
        let own = Self::read(folder);
        match subfolder(folder).filter(|_| !own.are_listed()) {
            Some(name) => {
                let file = folder.below(&name).first(REQUIREMENTS);
                Self::with_requirements(folder, file.map(|file| join(&name, file)))
            }
            None => own,
        }
    }

    fn with_requirements(folder: &Folder<'_>, of_pip: Option<String>) -> Self {
        let project = Value::from(folder.read_toml("pyproject.toml").unwrap_or_default());
        let pipfile = Value::from(folder.read_toml("Pipfile").unwrap_or_default());
        let at =
            |root: &Value, path: &str| path.split('.').try_fold(root, |value, key| value.get(key)).cloned();
        let (listed, poetry) =
            (at(&project, "project.dependencies"), at(&project, "tool.poetry.dependencies"));
        let (installer, mut files) = match () {
            () if folder.uploads("uv.lock") => (Some(Installer::Uv), vec!["pyproject.toml", "uv.lock"]),
            () if folder.uploads("poetry.lock") => {
                (Some(Installer::Poetry), vec!["pyproject.toml", "poetry.lock"])
            }
            () if of_pip.is_some() => (of_pip.clone().map(Installer::Pip), Vec::from_iter(of_pip.as_deref())),
            () if folder.uploads("Pipfile.lock") => {
                (Some(Installer::Pipenv), vec!["Pipfile", "Pipfile.lock"])
            }
            () if poetry.is_some() => (Some(Installer::Poetry), vec!["pyproject.toml"]),
            () if listed.is_some() => (Some(Installer::Project), vec!["pyproject.toml"]),
            () => (None, Vec::new()),
        };
        let lines: Vec<String> = match &installer {
            Some(Installer::Pip(file)) => requirements(folder, file),
            Some(Installer::Pipenv) => entries(at(&pipfile, "packages")),
            _ => [entries(listed), entries(poetry)].concat(),
        };
        let is_local =
            |line: &String| line.starts_with(['-', '.']) || line.contains("file:") || line.contains("path =");
        let is_package = project.get("build-system").is_some() || at(&project, "tool.uv.sources").is_some();
        if lines.iter().any(is_local) || (installer == Some(Installer::Uv) && is_package) {
            files.clear();
        }
        let names: BTreeSet<String> = lines.iter().map(|line| name_of(line)).collect();
        let pins = lines.iter().filter_map(|line| Some((name_of(line), pinned_version(line)?)));
        let pins = Pins(pins.collect());
        let bounds = pins.bounds().filter(|(name, _)| !names.contains(*name)).map(|(_, bound)| bound);
        // Psycopg 3 can't be imported without libpq, which minimal hosts and images lack.
        let has_libpq = |line: &String| {
            ["psycopg", "psycopg-binary"].contains(&&*name_of(line)) && line.contains("binary")
        };
        let lacks_libpq = names.contains("psycopg") && !lines.iter().any(has_libpq);
        let added = bounds.chain(lacks_libpq.then_some("psycopg[binary]")).collect();
        let python = [
            at(&project, "project.requires-python"),
            at(&project, "tool.poetry.dependencies.python"),
            at(&pipfile, "requires.python_version"),
        ];
        let python = python.iter().flatten().find_map(Value::as_str).map(str::to_owned);
        let allows_older_bcrypt = !lines
            .iter()
            .any(|line| name_of(line) == "bcrypt" && line.contains(|char: char| char.is_ascii_digit()));
        Self { installer, files: owned(&files), names, added, python, allows_older_bcrypt, pins }
    }

    pub(super) const fn are_listed(&self) -> bool {
        self.installer.is_some()
    }

    /// Whether they are in a plain list, which is often out of date. A lock file has all that the project was run with.
    pub(super) const fn is_for_pip(&self) -> bool {
        matches!(self.installer, Some(Installer::Pip(_)))
    }

    /// Whether the list is in this subfolder.
    pub(super) fn are_below(&self, name: &str) -> bool {
        matches!(&self.installer, Some(Installer::Pip(file)) if Path::new(file).starts_with(name))
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    /// The versions of Python that the project accepts.
    pub(super) fn python(&self) -> Option<String> {
        self.python.clone()
    }

    /// Installs a package too, unless the repository lists it.
    pub(super) fn require(&mut self, name: &'static str) {
        if self.names.insert(name.to_owned()) {
            self.added.push(name);
        }
    }

    pub(super) fn install(&self, program: &mut Program) {
        if !self.are_listed() && self.added.is_empty() {
            return;
        }
        // passlib's last release fails its own test of bcrypt 5, at the first login.
        let is_pip = matches!(self.installer, None | Some(Installer::Pip(_) | Installer::Project));
        let bound = (is_pip && self.has("passlib") && self.allows_older_bcrypt).then_some(&"bcrypt<5");
        let added: String = self.added.iter().chain(bound).map(|name| format!(" {}", quoted(name))).collect();
        let (venv, pip) = ("python3 -m venv .venv".to_owned(), ".venv/bin/pip install");
        let tool = |name: &str| {
            format!("tools=$(mktemp -d)\npython3 -m venv {TOOLS}\n{TOOLS}/bin/pip install --quiet {name}")
        };
        let in_venv = format!("VIRTUAL_ENV=\"$PWD/.venv\" {TOOLS}/bin");
        let uv = format!("UV_LINK_MODE=copy UV_PYTHON_DOWNLOADS=never {TOOLS}/bin/uv");
        let then =
            |install: &str| if added.is_empty() { String::new() } else { format!("\n{install}{added}") };
        // Each installer refuses a lock file that does not match.
        let mut steps = match &self.installer {
            None => vec![venv, format!("{pip}{added}")],
            Some(Installer::Pip(file)) => vec![venv, format!("{pip} -r {}{added}", quoted(file))],
            Some(Installer::Uv) => {
                vec![tool("uv"), format!("{uv} sync --locked --no-dev{}", then(&format!("{uv} pip install")))]
            }
            Some(Installer::Project) => {
                vec![tool("uv"), venv, format!("{uv} pip install -r pyproject.toml{added}")]
            }
            Some(Installer::Poetry) => {
                vec![
                    tool("poetry"),
                    venv,
                    format!("{in_venv}/poetry install --only main --no-root{}", then(pip)),
                ]
            }
            Some(Installer::Pipenv) => {
                vec![tool("pipenv"), venv, format!("{in_venv}/pipenv install --deploy{}", then(pip))]
            }
        };
        if !matches!(self.installer, None | Some(Installer::Pip(_))) {
            steps.push(format!("rm -r {TOOLS}"));
        }
        let build = program.build_mut();
        build.install = Some(steps.join("\n"));
        build.install_files.clone_from(&self.files);
        build.path = owned(&[".venv/bin"]);
    }
}

/// The first subfolder that has modules, and lists their packages.
pub(super) fn subfolder(folder: &Folder<'_>) -> Option<String> {
    let mut names =
        folder.names().into_iter().filter(|name| name == "src" || !PARTS.contains(&name.as_str()));
    names.find(|name| {
        let below = folder.below(name);
        below.names().iter().any(|name| name.ends_with(".py")) && Packages::read(&below).are_listed()
    })
}

/// The lines of a file of requirements, and of the files that it includes.
fn requirements(folder: &Folder<'_>, file: &str) -> Vec<String> {
    let mut files = vec![file.to_owned()];
    let mut lines = Vec::new();
    for at in 0..8 {
        let Some(file) = files.get(at).cloned() else { break };
        let above = file.rsplit_once('/').map_or("", |(above, _)| above);
        for line in folder.read(&file).unwrap_or_default().lines().map(str::trim) {
            files.extend(line.strip_prefix("-r").map(|other| join(above, other.trim())));
            if !line.starts_with('#') && !line.starts_with("--hash") {
                lines.push(line.to_owned());
            }
        }
    }
    lines
}

/// A list of requirements, or a table of them, as lines.
fn entries(all: Option<Value>) -> Vec<String> {
    let of_table = |table: Table| table.iter().map(|(name, value)| format!("{name} {value}")).collect();
    match all {
        Some(Value::Table(table)) => of_table(table),
        Some(Value::Array(list)) => list.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
        _ => Vec::new(),
    }
}

/// The version in a requirement such as `Django==3.2.1`.
fn pinned_version(line: &str) -> Option<Vec<u32>> {
    let (_, version) = line.split(';').next()?.split_once("==")?;
    let numbers = crate::version::numbers(version.trim_start());
    (!numbers.is_empty()).then_some(numbers)
}

/// The normalized name in a requirement such as `Flask_Login[x]>=1`.
fn name_of(line: &str) -> String {
    let name = line.split(|char: char| !char.is_ascii_alphanumeric() && !"-_.".contains(char)).next();
    name.unwrap_or_default().to_lowercase().replace(['_', '.'], "-")
}

#[cfg(test)]
mod tests {
    use crate::tests::check;

    #[test]
    fn cases() {
        let app = ("main.py", "app = FastAPI()");
        let project = (
            "pyproject.toml",
            "[project]\nrequires-python = '>=3.11'\ndependencies = ['fastapi[all]', 'asyncpg']",
        );
        let poetry =
            ("pyproject.toml", "[tool.poetry.dependencies]\npython = '^3.10'\nfastapi = '*'\nuvicorn = '*'");
        check(&[
            (
                &[app, project, ("uv.lock", "")],
                &["uv sync --locked", "uv pip install uvicorn", "\">=3.11\"", "Postgres"],
            ),
            (&[app, project, ("uv.lock", ""), (".gitignore", "uv.lock")], &["-r pyproject.toml uvicorn"]),
            (&[app, poetry, ("poetry.lock", "")], &["poetry install", "\">=3.10\"", "!install uvicorn"]),
            (
                &[app, ("Pipfile", "[packages]\nfastapi = '*'"), ("Pipfile.lock", "")],
                &["pipenv install --deploy"],
            ),
            (
                &[app, ("requirements.txt", "-r a/b.txt"), ("a/b.txt", "-r c.txt"), ("a/c.txt", "redis")],
                &["Redis", "!install_files"],
            ),
            (&[app, ("requirements.txt", "-r requirements.txt\n# psycopg")], &["!Postgres"]),
            (
                &[
                    ("app/main.py", "from app.db import a\napp = FastAPI()"),
                    ("app/requirements.txt", "asyncpg"),
                ],
                &["-r app/requirements.txt", "\"app.main:app\"", "Postgres"],
            ),
            (
                &[
                    ("backend/main.py", app.1),
                    ("backend/requirements.txt", "asyncpg"),
                    ("web/index.html", ""),
                ],
                &["context = \"backend\"", "\"main:app\"", "Postgres", "static = \"web\""],
            ),
            (
                &[
                    ("src/manage.py", "setdefault('DJANGO_SETTINGS_MODULE', 'shop.settings')"),
                    ("src/shop/wsgi.py", ""),
                    ("src/requirements.txt", "django"),
                ],
                &["-r src/requirements.txt", "shop.wsgi"],
            ),
            (&[app, ("requirements/prod.txt", "asyncpg")], &["-r requirements/prod.txt", "Postgres"]),
            (
                &[app, ("requirements.txt", "Pillow==9.1.0\nFlask==2.0.3\nnumpy==1.26.0")],
                &["python = \"3.10\"", "pinned version of pillow", "'werkzeug<2.3'", "!jinja2"],
            ),
            (
                &[app, ("requirements.txt", "Pillow==9.1.0"), (".python-version", "3.9")],
                &["\"3.9\"", "!pinned"],
            ),
            (&[app, ("requirements.txt", "psycopg==3.2.1")], &["'psycopg[binary]'"]),
            (&[app, ("requirements.txt", "psycopg[pool,binary]")], &["!'psycopg[binary]'"]),
            (&[app, ("requirements.txt", "passlib[bcrypt]")], &["'bcrypt<5'"]),
            (&[app, ("requirements.txt", "passlib\nbcrypt==5.0.0")], &["!bcrypt<5"]),
            (&[app, ("requirements.txt", "gunicorn==20.1.0")], &["'setuptools<81'", "install_files"]),
        ]);
    }
}
