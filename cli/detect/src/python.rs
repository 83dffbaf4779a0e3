//! Python: Django, FastAPI, Flask, Streamlit or a plain program.

mod django;
mod imports;
mod packages;
mod pins;

use crate::connection_part::ConnectionPart;
use crate::folder::Folder;
use crate::port;
use crate::program::{BROWSER_NOTE, Database, MONGODB_NOTE, Program, RequiredVariable, Sqlite, owned};
use crate::sources::{self, Sources};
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

/// Packages without wheels, and the library against which each is compiled.
const COMPILED: &[(&str, &str)] = &[("psycopg2", "libpq"), ("mysqlclient", "mysql-devel")];
/// Packages that call a program or a library which pip does not install, and its name.
const SYSTEM_PACKAGES: &[(&str, &str)] = &[
    ("pycairo", "cairo"),
    ("pdf2image", "poppler"),
    ("pydub", "ffmpeg"),
    ("pytesseract", "tesseract"),
    ("weasyprint", "pango"),
];
/// Files that import a package's application, and with it the modules that register its routes.
const LAUNCHERS: &[&str] =
    &["wsgi.py", "startup.py", "run.py", "application.py", "app.py", "main.py", "server.py"];
const SQLALCHEMY: &[&str] = &["sqlalchemy", "flask-sqlalchemy", "sqlmodel"];
/// SQLAlchemy's drivers: the database, the package, whether it is for asyncio, and the URL's scheme.
const SCHEMES: &[(Database, &str, bool, &str)] = &[
    (Database::Postgres, "asyncpg", true, "postgresql+asyncpg"),
    (Database::Postgres, "psycopg2", false, "postgresql+psycopg2"),
    (Database::Postgres, "psycopg2-binary", false, "postgresql+psycopg2"),
    (Database::Postgres, "psycopg", false, "postgresql+psycopg"),
    (Database::Postgres, "pg8000", false, "postgresql+pg8000"),
    (Database::Mysql, "aiomysql", true, "mysql+aiomysql"),
    (Database::Mysql, "pymysql", false, "mysql+pymysql"),
    (Database::Mysql, "mysql-connector-python", false, "mysql+mysqlconnector"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Framework {
    FastApi,
    FastHtml,
    Flask,
    Streamlit,
}

/// A file of the program.
struct Module {
    path: String,
    code: String,
}

pub(crate) fn detect(folder: &Folder<'_>) -> Option<Program> {
    if !Packages::read(folder).are_listed() {
        let is_beside_node = crate::node::server(folder).or_else(|| crate::node::site(folder)).is_some();
        if is_beside_node || packages::subfolder(folder).is_some_and(|name| is_own_program(folder, &name)) {
            return None;
        }
    }
    let mut packages = Packages::find(folder);
    let sources = folder.sources();
    let mut imported = imports::packages(sources);
    // A driver that is not listed is usually for an optional database.
    let is_driver = |name: &&str| DRIVERS.iter().any(|(_, names)| names.contains(name));
    imported.retain(|name| {
        !packages.has(name) && (!packages.are_listed() || (packages.is_for_pip() && !is_driver(name)))
    });
    imported.iter().for_each(|name| packages.require(name));
    let program = django::detect(folder, sources, &mut packages).or_else(|| program(folder, &mut packages));
    let mut program = program.or_else(|| packages.are_listed().then(|| Program::new("Python")))?;
    if !imported.is_empty() {
        let names = imported.join(", ");
        program = program
            .note(format!("note: the build also installs {names}, which the project uses and does not list"));
    }
    // A committed file may have their values.
    let fields = sources.files().flat_map(|(_, code)| sources::settings_fields(code));
    for (name, _) in fields.filter(|(_, is_required)| *is_required && !folder.uploads(".env")) {
        let variable =
            RequiredVariable { name, source: "the app's settings class", description: String::new() };
        program.required_variables.push(variable);
    }
    let procfile = folder.read("Procfile").unwrap_or_default();
    for server in ["gunicorn", "uvicorn"] {
        if procfile.split_whitespace().any(|word| word == server) && packages.are_listed() {
            packages.require(server);
        }
    }
    packages.install(&mut program);
    program.notes.extend(packages.has("playwright").then(|| BROWSER_NOTE.to_owned()));
    let has_mongodb = ["pymongo", "motor", "mongoengine"].iter().any(|name| packages.has(name));
    program.notes.extend(has_mongodb.then(|| MONGODB_NOTE.to_owned()));
    program.notes.extend(SYSTEM_PACKAGES.iter().filter(|(name, _)| packages.has(name)).map(
        |(name, needed)| {
            format!("warning: {name} needs {needed}: add that to `build.packages`, or use a Dockerfile")
        },
    ));
    let named = [".python-version", "runtime.txt"].map(|name| folder.read(name));
    let named =
        Vec::from_iter(named.into_iter().chain([version::of_tool(folder, "python"), packages.python()]));
    if named.iter().flatten().next().is_some_and(|text| text.trim().ends_with('t') && text.starts_with('3')) {
        program = program.note("warning: a free-threaded Python is not provided: the app gets the usual one");
    }
    let inferred = packages.pins.python().filter(|_| named.iter().all(Option::is_none));
    program.notes.extend(inferred.iter().map(|(version, package)| {
        format!("note: it gets Python {version}, the last one for its pinned version of {package}; `.python-version` names another")
    }));
    let version = RELEASES.named(named.into_iter().chain([inferred.map(|(version, _)| version)]));
    let libraries =
        Vec::from_iter(COMPILED.iter().filter(|(name, _)| packages.has(name)).map(|(_, library)| *library));
    if !libraries.is_empty() {
        program = program.compiled_against(&libraries);
    }
    let variant = if libraries.is_empty() { "-slim" } else { "" };
    let program = program.runtime("python", &version.required, format!("python:{}{variant}", version.tag));
    let program = crate::node::with_assets_first(folder, program);
    let mut program = program.variable("PYTHONUNBUFFERED", "1").drivers(DRIVERS, |name| packages.has(name));
    // Beside a server, the other modules often have SQLite only for tools.
    if program.sqlite.is_none() && !program.has_sql_server() && !program.has_generated_settings() {
        program.sqlite = sources.files().find_map(|(_, code)| sqlite_of(code));
    }
    Some(with_default_database(folder, &packages, program))
}

/// Without a driver for a server, SQLAlchemy can only use SQLite. Some apps still need its URL in a variable.
fn with_default_database(folder: &Folder<'_>, packages: &Packages, mut program: Program) -> Program {
    let sources = folder.sources();
    let names_file = sources.contain("sqlite:") || sources.contain("sqlite+");
    let has_own = program.has_sql_server() || names_file || folder.uploads(".env");
    if has_own || program.has_generated_settings() || !SQLALCHEMY.iter().any(|name| packages.has(name)) {
        return program;
    }
    let is_url = |name: &String| ConnectionPart::of(name, Database::Postgres) == Some(ConnectionPart::Url);
    let driver =
        if packages.has("aiosqlite") && sources.contain("create_async_engine(") { "+aiosqlite" } else { "" };
    for name in sources.variables().into_iter().filter(is_url) {
        program.required_variables.retain(|required| required.name != name);
        program.env.insert(name, format!("sqlite{driver}:///app.db"));
        program.sqlite = Some(Sqlite::InInstance);
    }
    program
}

/// Whether a subfolder with its own packages runs without the folder above it, and so becomes a service.
fn is_own_program(folder: &Folder<'_>, name: &str) -> bool {
    let (below, imports) = (folder.below(name), [format!("from {name}."), format!("from {name} import")]);
    let is_package = below.has("__init__.py") || imports.iter().any(|line| folder.sources().contain(line));
    let has_launcher =
        folder.has("Procfile") || folder.names().iter().any(|name| LAUNCHERS.contains(&&**name));
    name != "src" && (below.has("manage.py") || !is_package) && !has_launcher
}

fn program(folder: &Folder<'_>, packages: &mut Packages) -> Option<Program> {
    let names = folder.names();
    let others = names.iter().filter(|name| name.ends_with(".py") && !name.contains("test")).cloned();
    let of_src = folder.below("src").names().into_iter().map(|name| format!("src/{name}"));
    let of_packages = names
        .iter()
        .cloned()
        .chain(of_src)
        .flat_map(|name| ["main", "app", "__init__"].map(|file| format!("{name}/{file}.py")));
    let of_packages = of_packages.filter(|path| !path.starts_with("test") && folder.has(path));
    let paths = owned(FILES).into_iter().chain(others.chain(of_packages).take(MODULES_MAX));
    let modules: Vec<Module> =
        paths.filter_map(|path| Some(Module { code: folder.read(&path)?, path })).collect();
    // A file with a framework's application says more than one that is merely there.
    let Some((module, (framework, name))) =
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
    let launchers = LAUNCHERS.iter().filter_map(|path| modules.iter().find(|module| module.path == *path));
    let entry =
        launchers.filter(|_| module.path.contains('/')).find(|one| one.imports(name)).unwrap_or(module);
    let (search_path, path) = entry.import_path(folder, framework);
    let entry = &Module { path: path.to_owned(), code: entry.code.clone() };
    let mut program = server(framework, entry, name, packages);
    if let Some(above) = search_path {
        program = program.variable("PYTHONPATH", above);
    }
    let settings =
        ["config.py", "settings.py", "app/config.py", "app/__init__.py"].map(|name| folder.read(name));
    let code: String = settings.into_iter().flatten().chain([module.code.clone()]).collect();
    program.secrets.extend(variables_ending(&code, "SECRET_KEY").map(|name| (name.to_owned(), 50)));
    program.sqlite = sqlite_of(&code);
    if packages.has("flask-migrate") && folder.has("migrations") {
        program.release_command = owned(&["flask", "db", "upgrade"]);
        program = program.variable("FLASK_APP", &entry.name());
    } else if packages.has("alembic") && folder.has("alembic.ini") {
        program.release_command = owned(&["alembic", "upgrade", "head"]);
    } else if let Some(script) = entry.main_script().filter(|_| framework == Framework::Flask) {
        program.release_command = owned(&["python3", "-c", &literal(&script)]);
    } else if packages.has("flask-sqlalchemy") && framework == Framework::Flask {
        // Such apps create their tables by hand. Existing tables stay as they are.
        let script = format!(
            "import importlib; app = importlib.import_module({:?}).{name}; app.app_context().push(); \
             ext = app.extensions.get(\"sqlalchemy\"); ext and getattr(ext, \"db\", ext).create_all()",
            entry.name()
        );
        program.release_command = owned(&["python3", "-c", &literal(&script)]);
    }
    Some(program)
}

/// The scheme with which SQLAlchemy uses the driver that a program has. `None` if the program also connects without it.
pub(crate) fn url_scheme(folder: &Folder<'_>, sources: &Sources, database: Database) -> Option<&'static str> {
    let packages = Packages::find(folder);
    let uses_it = SQLALCHEMY.iter().any(|name| packages.has(name));
    let direct = ["psycopg2.connect(", "psycopg.connect(", "asyncpg.connect(", "asyncpg.create_pool("];
    if !uses_it || packages.has("django") || direct.iter().any(|call| sources.contain(call)) {
        return None;
    }
    let is_async = sources.contain("create_async_engine(");
    let fits = |package: &str, for_asyncio: bool| {
        packages.has(package) && (for_asyncio == is_async || package == "psycopg")
    };
    let driver =
        SCHEMES.iter().find(|(of, package, for_asyncio, _)| *of == database && fits(package, *for_asyncio));
    driver.map(|(.., scheme)| *scheme)
}

fn sqlite_of(code: &str) -> Option<Sqlite> {
    ["sqlite:", "sqlite+", "import sqlite3", "import aiosqlite"]
        .iter()
        .any(|sign| code.contains(sign))
        .then_some(Sqlite::InInstance)
}

/// The framework of a module's application, and the expression that gives it.
fn application<'m>(module: &'m Module, packages: &Packages) -> Option<(Framework, &'m str)> {
    let is_asgi = packages.has("fastapi") && !packages.has("flask");
    let created = module.variable("create_app(");
    let of_call = |call| module.variable(call).or_else(|| module.of_factory(call));
    if let Some(name) = of_call("FastAPI(").or_else(|| created.filter(|_| is_asgi)) {
        return Some((Framework::FastApi, name));
    }
    if module.variable("FastHTML(") == Some("app")
        || module.code.replace(' ', "").contains("\napp,rt=fast_app(")
    {
        return Some((Framework::FastHtml, "app"));
    }
    let has_factory = module.code.contains("Flask(") && module.code.contains("\ndef create_app(");
    let name = module.variable("Flask(").or(created).or_else(|| module.of_factory("Flask("));
    if let Some(name) = name.or_else(|| has_factory.then_some("create_app()")) {
        return Some((Framework::Flask, name));
    }
    module.code.lines().any(|line| line.starts_with("import streamlit")).then_some((Framework::Streamlit, ""))
}

/// The production server for an application.
fn server(framework: Framework, module: &Module, name: &str, packages: &mut Packages) -> Program {
    let (target, path) = (literal(&format!("{}:{name}", module.name())), literal(&module.path));
    let uvicorn = ["uvicorn", &target, "--host", "127.0.0.1", "--port", "$PORT"];
    let streamlit = [
        "streamlit",
        "run",
        &path,
        "--server.address=127.0.0.1",
        "--server.port=$PORT",
        "--server.headless=true",
    ];
    let (what, required, run): (_, &[_], _) = match framework {
        Framework::FastApi => ("FastAPI", &["fastapi", "uvicorn"], uvicorn),
        // Its own `serve()` is for development.
        Framework::FastHtml => ("FastHTML", &["uvicorn"], uvicorn),
        Framework::Flask => ("Flask", &["flask", "gunicorn"], gunicorn(&target)),
        Framework::Streamlit => ("Streamlit", &["streamlit"], streamlit),
    };
    required.iter().for_each(|name| packages.require(name));
    Program::new(what).run(&run)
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
    /// Whether it imports a variable from another module, and can be imported without starting a server.
    fn imports(&self, name: &str) -> bool {
        let lists = self
            .code
            .lines()
            .filter(|line| line.starts_with("from "))
            .filter_map(|line| line.split_once(" import "));
        let mut names = lists.flat_map(|(_, list)| list.split('#').next().unwrap_or_default().split(','));
        names.any(|imported| imported.trim() == name)
            && !self.code.lines().any(|line| !line.starts_with([' ', '\t', '#']) && line.contains(".run("))
    }

    /// The folder for `PYTHONPATH`, and the path by which it is then imported.
    fn import_path(&self, root: &Folder<'_>, framework: Framework) -> (Option<&str>, &str) {
        // Streamlit runs a file.
        let is_imported = framework != Framework::Streamlit;
        let in_src = self.path.strip_prefix("src/").filter(|path| path.contains('/') && is_imported);
        if let Some(path) = in_src.filter(|_| !root.sources().contain("from src.")) {
            return (Some("src"), path);
        }
        let above = self.folder_with_imports(root);
        // There, `app/app.py` hides its own folder.
        let hiding = self.path.split_once('/').filter(|(name, file)| {
            is_imported && above == Some(*name) && file.strip_suffix(".py") == Some(*name)
        });
        (above, hiding.map_or(&self.path, |(_, file)| file))
    }

    /// Its folder, if it imports its neighbours there by their bare names, as a script does.
    fn folder_with_imports(&self, root: &Folder<'_>) -> Option<&str> {
        let (above, _) = self.path.rsplit_once('/')?;
        let imports = self
            .code
            .lines()
            .filter_map(|line| line.strip_prefix("from ").or_else(|| line.strip_prefix("import ")));
        let mut names =
            imports.filter_map(|rest| rest.split([' ', '.', ',']).next()).filter(|name| !name.is_empty());
        let has = |folder: &Folder<'_>, name: &str| folder.has(name) || folder.has(&format!("{name}.py"));
        let is_script = !root.below(above).has("__init__.py") || above == "src";
        (is_script && names.any(|name| has(&root.below(above), name) && !has(root, name))).then_some(above)
    }

    /// A script that does what the module does before it starts Flask's development server, if that creates tables.
    /// gunicorn only imports the module.
    fn main_script(&self) -> Option<String> {
        let (_, block) = self.code.rsplit_once("\nif __name__")?;
        let (steps, _) = block.split_once("app.run(")?;
        let creates_tables = ["init_db", "initialize_", "create_table", "create_db", "setup_d", "init_data"];
        let steps = steps.to_lowercase();
        (creates_tables.iter().any(|call| steps.contains(call)) && !steps.contains("drop")).then(|| {
            format!(
                "import flask, os, runpy; flask.Flask.run = lambda *a, **k: os._exit(0); \
                 runpy.run_module({:?}, run_name=\"__main__\", alter_sys=True)",
                self.name()
            )
        })
    }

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
            (&[FLASK, ("package.json", r#"{"devDependencies":{"tailwindcss":"3"}}"#)], &["gunicorn"]),
            (&[FLASK, ("store/db.py", "import sqlite3")], &["to SQLite is lost"]),
            (
                &[("app.py", "app = Flask('a')\nif __name__ == '__main__':\n    init_db()\n    app.run()")],
                &["runpy.run_module"],
            ),
            (
                &[(
                    "app.py",
                    "app = Flask('a')\nif __name__ == '__main__':\n    drop(); init_db()\n    app.run()",
                )],
                &["!runpy"],
            ),
            (
                &[(
                    "main.py",
                    "class S(BaseSettings):\n    a: str\n    b: str = ''\n    secret_key: str\napp = FastAPI()",
                )],
                &["requires A\n", "!requires B", "!requires SECRET_KEY"],
            ),
            (
                &[FLASK, ("requirements.txt", "psycopg2==2.9.3")],
                &[r#"["c-compiler", "pkg-config", "libpq"]"#, "LD_LIBRARY_PATH"],
            ),
            (
                &[("shop/__init__.py", FLASK.1), ("startup.py", "from shop.web import app")],
                &["\"startup:app\""],
            ),
            (
                &[("shop/__init__.py", FLASK.1), ("run.py", "from shop import app\napp.run()")],
                &["\"shop:app\""],
            ),
            (
                &[("app/app.py", "import db\napp = Flask(a)"), ("app/db.py", "")],
                &["\"app:app\"", "PYTHONPATH = \"app\""],
            ),
            (&[("src/shop/main.py", "app = FastAPI()")], &["\"shop.main:app\"", "PYTHONPATH = \"src\""]),
            (&[("src/app.py", "import db\napp = Flask(a)"), ("src/db.py", "")], &["PYTHONPATH = \"src\""]),
            (
                &[FLASK, ("requirements.txt", "Flask-SQLAlchemy\npsycopg")],
                &["release_command", "create_all()"],
            ),
            (
                &[
                    FLASK,
                    ("requirements.txt", "Flask-SQLAlchemy"),
                    ("config.py", "os.getenv('DATABASE_URI')"),
                ],
                &["DATABASE_URI = \"sqlite:///app.db\"", "to SQLite is lost", "!release_command"],
            ),
            (
                &[
                    FLASK,
                    ("requirements.txt", "sqlalchemy\npymysql"),
                    ("config.py", "os.getenv('DATABASE_URI')"),
                ],
                &["!sqlite"],
            ),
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
            &[
                (&[FLASK, (".python-version", "3.13")], &["python:3.13-slim", "0.0.0.0:$PORT"]),
                (
                    &[FLASK, ("requirements.txt", "psycopg2")],
                    &["\"python:3.12\"", "!packages", "!LD_LIBRARY_PATH"],
                ),
            ],
        );
    }
}
