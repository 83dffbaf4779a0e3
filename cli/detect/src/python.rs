//! Python: Django, FastAPI, Flask, Streamlit or a plain program.

mod django;
mod packages;

use crate::folder::Folder;
use crate::port;
use crate::program::{BROWSER_NOTE, Database, Program, Sqlite, owned};
use crate::version::{self, Releases};
use atoll_import::literal;
use atoll_model::runtime::Runtime;
use packages::Packages;

const RELEASES: Releases = Releases::of(Runtime::PYTHON);
/// Files in which programs begin.
const FILES: &[&str] = &[
    "wsgi.py",
    "asgi.py",
    "app.py",
    "main.py",
    "server.py",
    "streamlit_app.py",
    "app/main.py",
    "src/main.py",
    "src/app.py",
    "api/main.py",
    "bot.py",
];
/// Maximum number of other modules in which an application is looked for.
const MODULES_MAX: usize = 64;
const DRIVERS: &[(Database, &[&str])] = &[
    (Database::Postgres, &["psycopg", "psycopg2", "psycopg2-binary", "psycopg-binary", "asyncpg", "pg8000"]),
    (Database::Mysql, &["mysqlclient", "pymysql", "aiomysql", "mysql-connector-python"]),
    (Database::Redis, &["redis", "django-redis", "rq"]),
];

/// A file of the program.
struct Module {
    path: String,
    code: String,
}

pub(crate) fn detect(folder: &Folder<'_>) -> Option<Program> {
    let mut packages = Packages::read(folder);
    // A script beside a Node app.
    if !packages.are_listed() && folder.has("package.json") {
        return None;
    }
    let program = django::detect(folder, &mut packages).or_else(|| program(folder, &mut packages));
    let mut program = program.or_else(|| packages.are_listed().then(|| Program::new("Python")))?;
    let procfile = folder.read("Procfile").unwrap_or_default();
    for server in ["gunicorn", "uvicorn"] {
        if procfile.split_whitespace().any(|word| word == server) && packages.are_listed() {
            packages.require(server);
        }
    }
    packages.install(&mut program);
    program.notes.extend(packages.has("playwright").then(|| BROWSER_NOTE.to_owned()));
    let named = [".python-version", "runtime.txt"].map(|name| folder.read(name));
    let version =
        RELEASES.named(named.into_iter().chain([version::of_tool(folder, "python"), packages.python()]));
    // These have no wheels, and need a compiler and the database's headers.
    let variant = if packages.has("psycopg2") || packages.has("mysqlclient") { "" } else { "-slim" };
    let program = program.runtime("python", &version.required, format!("python:{}{variant}", version.tag));
    Some(program.variable("PYTHONUNBUFFERED", "1").drivers(DRIVERS, |name| packages.has(name)))
}

fn program(folder: &Folder<'_>, packages: &mut Packages) -> Option<Program> {
    let names = folder.names();
    let others = names.iter().filter(|name| name.ends_with(".py") && !name.contains("test")).cloned();
    let of_packages =
        names.iter().flat_map(|name| ["main", "app", "__init__"].map(|file| format!("{name}/{file}.py")));
    let of_packages = of_packages.filter(|path| !path.starts_with("test") && folder.has(path));
    let paths = owned(FILES).into_iter().chain(others.chain(of_packages).take(MODULES_MAX));
    let modules: Vec<Module> =
        paths.filter_map(|path| Some(Module { code: folder.read(&path)?, path })).collect();
    // A file with a framework's application says more than one that is merely there.
    let Some((module, mut program)) =
        modules.iter().find_map(|module| Some((module, application(module, packages)?)))
    else {
        let module = modules.iter().find(|module| FILES.contains(&module.path.as_str()))?;
        let program = Program::new("Python").run(&["python3", &module.path]);
        return Some(Program {
            port: port::of_source(&module.code),
            sqlite: sqlite_of(&module.code),
            ..program
        });
    };
    let settings =
        ["config.py", "settings.py", "app/config.py", "app/__init__.py"].map(|name| folder.read(name));
    let code: String = settings.into_iter().flatten().chain([module.code.clone()]).collect();
    program.secrets.extend(variables_ending(&code, "SECRET_KEY").map(|name| (name.to_owned(), 50)));
    program.sqlite = sqlite_of(&code);
    if packages.has("flask-migrate") && folder.has("migrations") {
        program.release_command = owned(&["flask", "db", "upgrade"]);
        program = program.variable("FLASK_APP", &module.name());
    } else if packages.has("alembic") && folder.has("alembic.ini") {
        program.release_command = owned(&["alembic", "upgrade", "head"]);
    }
    Some(program)
}

fn sqlite_of(code: &str) -> Option<Sqlite> {
    ["sqlite:", "import sqlite3", "import aiosqlite"]
        .iter()
        .any(|sign| code.contains(sign))
        .then_some(Sqlite::InInstance)
}

fn application(module: &Module, packages: &mut Packages) -> Option<Program> {
    let target = |name: &str| literal(&format!("{}:{name}", module.name()));
    let is_asgi = packages.has("fastapi") && !packages.has("flask");
    let created = module.variable("create_app(");
    if let Some(name) = module
        .variable("FastAPI(")
        .or_else(|| module.of_factory("FastAPI("))
        .or_else(|| created.filter(|_| is_asgi))
    {
        packages.require("fastapi");
        packages.require("uvicorn");
        let run = ["uvicorn", &target(name), "--host", "127.0.0.1", "--port", "$PORT"];
        return Some(Program::new("FastAPI").run(&run));
    }
    if module.variable("FastHTML(") == Some("app")
        || module.code.replace(' ', "").contains("\napp,rt=fast_app(")
    {
        // Its own `serve()` is for development.
        packages.require("uvicorn");
        return Some(Program::new("FastHTML").run(&[
            "uvicorn",
            &target("app"),
            "--host",
            "127.0.0.1",
            "--port",
            "$PORT",
        ]));
    }
    let has_factory = module.code.contains("Flask(") && module.code.contains("\ndef create_app(");
    if let Some(name) = module
        .variable("Flask(")
        .or(created)
        .or_else(|| module.of_factory("Flask("))
        .or_else(|| has_factory.then_some("create_app()"))
    {
        packages.require("flask");
        packages.require("gunicorn");
        return Some(Program::new("Flask").run(&gunicorn(&target(name))));
    }
    module.code.lines().find(|line| line.starts_with("import streamlit"))?;
    packages.require("streamlit");
    let options = ["--server.address=127.0.0.1", "--server.port=$PORT", "--server.headless=true"];
    Some(
        Program::new("Streamlit")
            .run(&[&["streamlit", "run", &literal(&module.path)], &options[..]].concat()),
    )
}

/// With threads, a slow request does not hold up the others, and connections are kept alive.
fn gunicorn(target: &str) -> [&str; 6] {
    ["gunicorn", target, "--bind", "127.0.0.1:$PORT", "--threads", "8"]
}

/// The names in quotes with which code reads its own setting from the environment.
fn variables_ending<'c>(code: &'c str, end: &'c str) -> impl Iterator<Item = &'c str> {
    let is_name = |text: &&str| {
        text.starts_with(|char: char| char.is_ascii_uppercase())
            && text.chars().all(|char| char.is_ascii_uppercase() || char == '_')
    };
    // Keys such as STRIPE_SECRET_KEY are issued by someone else.
    let is_own = move |name: &&str| {
        name.strip_suffix(end).is_some_and(|start| ["", "DJANGO_", "FLASK_", "APP_"].contains(&start))
    };
    let calls = ["environ", "getenv(", "env(", "env.", "config("];
    let arguments = calls.into_iter().flat_map(|call| code.split(call).skip(1));
    arguments.filter_map(|rest| rest.split(['"', '\'']).nth(1)).filter(is_name).filter(is_own)
}

impl Module {
    fn name(&self) -> String {
        self.path.trim_end_matches(".py").trim_end_matches("/__init__").replace('/', ".")
    }

    /// The global variable that holds the result of a function with this call.
    fn of_factory(&self, call: &str) -> Option<&str> {
        let function = self.code.split("\ndef ").skip(1).find(|function| function.contains(call))?;
        self.variable(function.split_inclusive('(').next()?)
    }

    /// The global variable that holds the result of a call.
    fn variable(&self, call: &str) -> Option<&str> {
        self.code.lines().find_map(|line| {
            let (left, right) = line.split_once('=')?;
            let name = left.split(':').next()?.trim_end();
            let is_name = !name.is_empty() && name.chars().all(|char| char.is_alphanumeric() || char == '_');
            (is_name && right.contains(call)).then_some(name)
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::ContainerEngine;
    use crate::tests::{check, check_with};

    const FLASK: (&str, &str) = ("app.py", "from flask import Flask\napp = Flask(__name__)");

    #[test]
    fn cases() {
        let factory =
            "import flask\ndef create_app():\n    app = Flask(__name__)\n    k = os.environ['SECRET_KEY']";
        let migrate = ("requirements.txt", "Flask\nFlask_Migrate\ngunicorn\npsycopg2-binary");
        check(&[
            (
                &[("app.py", "import sqlite3\ndef make():\n    return FastAPI()\napi = make()")],
                &["\"app:api\"", "to SQLite is lost"],
            ),
            (
                &[FLASK, ("requirements.txt", "Flask==3.0")],
                &[r#"["gunicorn", "app:app""#, "-r requirements.txt gunicorn\n"],
            ),
            (&[FLASK], &["pip install flask gunicorn"]),
            (&[("shop/__init__.py", factory)], &["shop:create_app()", "secret-key = { generate = true"]),
            (&[FLASK, ("config.py", "os.getenv('STRIPE_SECRET_KEY')")], &["!generate"]),
            (
                &[FLASK, migrate, ("migrations/env.py", "")],
                &[r#"release_command = ["flask", "db", "upgrade"]"#, "Postgres"],
            ),
            (
                &[("app/__init__.py", ""), ("app/main.py", "api: FastAPI = FastAPI()")],
                &[r#"["uvicorn", "app.main:api""#],
            ),
            (&[("Home $1.py", "import streamlit as st")], &[r#""run", "Home $$1.py""#]),
            (&[("server.py", "")], &[r#"["python3", "server.py"]"#, "files = ", "!build"]),
            (&[FLASK, ("runtime.txt", "python-3.10.2")], &[r#"runtime = { python = "3.10" }"#, "!image"]),
        ]);
        check_with(
            ContainerEngine::Present,
            &[(&[FLASK, (".python-version", "3.13")], &["python:3.13-slim", "0.0.0.0:$PORT"])],
        );
    }
}
