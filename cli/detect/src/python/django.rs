//! Django. Few projects take their hosts, key and database from the environment, so a generated module adapts their
//! settings.

use super::packages::Packages;
use super::{gunicorn, variables_ending};
use crate::connection_part::ConnectionPart;
use crate::folder::{Folder, join};
use crate::program::{Database, GeneratedFile, Program, RequiredVariable, Sqlite, owned, quoted};
use crate::sources::{self, Sources};
use atoll_import::literal;
use atoll_model::variable::secret_of_variable;
use std::collections::BTreeSet;

const MODULE: &str = "atoll_settings";
/// The settings of a build get this in place of the secret. Many refuse a key of under 50 characters.
const BUILD_KEY: &str = "only-for-the-build-0123456789-abcdefghijklmnopqrstuvwxyz-ABCDEFGH";
/// Apps that projects list among their tools for development, and often install in all settings: the module and its package.
const DEVELOPMENT_APPS: &[(&str, &str)] = &[
    ("debug_toolbar", "django-debug-toolbar"),
    ("django_browser_reload", "django-browser-reload"),
    ("django_extensions", "django-extensions"),
];

/// The apps and backends that keep uploads elsewhere.
const OBJECT_STORES: &[&str] = &["cloudinary_storage", "storages.backends"];

/// Finds the project in this folder, or in one below it whose packages are listed here.
pub(super) fn detect(folder: &Folder<'_>, sources: &Sources, packages: &mut Packages) -> Option<Program> {
    let is_listed_here = |name: &String| {
        packages.has("django")
            && (packages.are_below(name) || !Packages::read(&folder.below(name)).are_listed())
    };
    let below =
        folder.names().into_iter().filter(|name| folder.has(&join(name, "manage.py"))).find(is_listed_here);
    let path = below.filter(|_| !folder.has("manage.py")).unwrap_or_default();
    project(&folder.below(&path), &path, sources, packages)
}

/// `path` leads to the folder from that of the build.
fn project(folder: &Folder<'_>, path: &str, sources: &Sources, packages: &mut Packages) -> Option<Program> {
    let manage = join(path, "manage.py");
    let of_manage = settings_module(&folder.read("manage.py")?)?;
    let beside_settings = of_manage.split('.').next().map(str::to_owned);
    let mut folders = beside_settings.into_iter().chain(folder.names()).filter(|name| is_module(name));
    let (package, wsgi) =
        folders.find_map(|name| folder.below(&name).read("wsgi.py").map(|code| (name, code)))?;
    // Where the two differ, manage.py has the settings for development.
    let settings = settings_module(&wsgi).unwrap_or(of_manage);
    let settings = production_module(folder, &settings).unwrap_or(settings);
    let code = settings_code(folder, &settings);
    for name in ["django", "gunicorn", "whitenoise"] {
        packages.require(name);
    }
    for (_, package) in DEVELOPMENT_APPS.iter().filter(|(module, _)| code.contains(module)) {
        packages.require(package);
    }
    let secret = variables_ending(&code, "SECRET_KEY").next().unwrap_or("DJANGO_SECRET_KEY");
    let mut program = Program::new("Django").run(&gunicorn(&format!("{package}.wsgi")));
    if !path.is_empty() {
        program.run.extend(["--pythonpath".to_owned(), literal(path)]);
    }
    let mut required = required_variables(&code);
    if required.remove("DEBUG") {
        program = program.variable("DEBUG", "0");
    }
    // A committed file may have their values.
    required.retain(|name| !folder.uploads(".env") && name != secret && !name.ends_with("ALLOWED_HOSTS"));
    program.env.insert("DJANGO_SETTINGS_MODULE".to_owned(), MODULE.to_owned());
    program
        .env
        .extend(variables_ending(&code, "ALLOWED_HOSTS").map(|name| (name.to_owned(), "*".to_owned())));
    let (has_static_files, apps) =
        (code.contains("django.contrib.staticfiles"), apps_without_migrations(folder, &code));
    if has_static_files {
        program = program.build_step(&format!("python {} collectstatic --noinput", quoted(&manage)));
    }
    if !apps.is_empty() {
        let command = format!("python {} makemigrations {}", quoted(&manage), apps.join(" "));
        program = program.build_step(&format!("{command} --noinput")).note(format!(
            "warning: models have no migrations, so the build makes the first one. Before you change a model, run \
             `{command}` and commit its files: otherwise the change does not reach the database"
        ));
    }
    if has_static_files || !apps.is_empty() {
        // A build has no secrets and no database, but the settings must load.
        let mut args = program.env.clone();
        args.insert(secret.to_owned(), BUILD_KEY.to_owned());
        if code.contains("DATABASE_URL") || code.contains("env.db") {
            args.insert("DATABASE_URL".to_owned(), "sqlite:////tmp/build.sqlite3".to_owned());
        }
        let is_part = |name: &String| {
            let part = [Database::Postgres, Database::Mysql]
                .into_iter()
                .find_map(|one| ConnectionPart::of(name, one));
            part.is_some_and(|part| !matches!(part, ConnectionPart::Url | ConnectionPart::Driver(_)))
        };
        for name in sources::variables(&code).into_iter().filter(is_part).chain(required.iter().cloned()) {
            args.entry(name).or_insert_with(|| "0".to_owned());
        }
        program.build_mut().args = args;
    }
    program.secrets.insert(secret.to_owned(), 50);
    let variable =
        |name| RequiredVariable { name, source: "Django's settings module", description: String::new() };
    program.required_variables.extend(required.into_iter().map(variable));
    program.release_command = owned(&["python", &literal(&manage), "migrate", "--noinput"]);
    program.sqlite = (code.contains("sqlite") || !code.contains("db.backends.") && code.contains("ENGINE"))
        .then_some(Sqlite::InVolume);
    if !code.contains("DATABASES") {
        program.release_command.clear();
    }
    let text = include_str!("settings.py.in").replace("@settings@", &settings).replace("@secret@", secret);
    program.generated.push(GeneratedFile { path: join(path, &format!("{MODULE}.py")), text });
    let has_uploads = ["FileField(", "ImageField("].iter().any(|field| sources.contain(field));
    if has_uploads && !OBJECT_STORES.iter().any(|name| code.contains(name)) {
        program.has_volume = true;
        program = program.note(
            "warning: a volume keeps the app's uploads, but without DEBUG, `static()` does not serve them: see the Django guide",
        );
    }
    Some(program)
}

/// The installed apps whose models would get no tables.
fn apps_without_migrations(folder: &Folder<'_>, settings: &str) -> Vec<String> {
    let settings = settings.replace('"', "'");
    let lacks_them = |name: &String| {
        let app = folder.below(name);
        let has_models =
            |code: String| ["(models.Model)", "(AbstractUser)"].iter().any(|base| code.contains(base));
        [format!("'{name}'"), format!("'{name}.apps.")].iter().any(|entry| settings.contains(entry))
            && app.read("models.py").is_some_and(has_models)
            && app.below("migrations").names().iter().all(|file| file.starts_with("__"))
    };
    let is_usual = !settings.contains("MIGRATION_MODULES");
    folder.names().into_iter().filter(|name| is_usual && is_module(name)).filter(lacks_them).collect()
}

/// The default that a script gives to DJANGO_SETTINGS_MODULE.
fn settings_module(code: &str) -> Option<String> {
    let after = code.split("DJANGO_SETTINGS_MODULE").skip(1);
    after.filter_map(|rest| rest.split(['"', '\'']).nth(2)).find(|name| is_module(name)).map(str::to_owned)
}

/// The variables that the settings read without a default, so that they don't load without them.
fn required_variables(code: &str) -> BTreeSet<String> {
    let mut names = sources::variables(code);
    let code = code.replace(' ', "").replace('"', "'");
    names.retain(|name| {
        let calls = ["env", "env.str", "env.bool", "env.int", "env.list", "config"]
            .map(|call| format!("{call}('{name}')"));
        let others = [
            format!("environ['{name}']"),
            format!("config('{name}',cast=bool)"),
            format!("config('{name}',cast=int)"),
        ];
        let is_call = |call: &String| {
            code.match_indices(call)
                .any(|(at, _)| !code[..at].ends_with("get") && !code[at + call.len()..].starts_with('='))
        };
        calls.iter().chain(&others).any(is_call) && secret_of_variable(name).is_ok()
    });
    names
}

/// The module for production in a package of settings that is itself empty.
fn production_module(folder: &Folder<'_>, package: &str) -> Option<String> {
    let folder = folder.below(&package.replace('.', "/"));
    folder.read("__init__.py").filter(|code| code.trim().is_empty())?;
    let file = folder.first(&["production.py", "prod.py"])?;
    Some(format!("{package}.{}", file.trim_end_matches(".py")))
}

fn is_module(name: &str) -> bool {
    name.split('.')
        .all(|part| !part.is_empty() && part.chars().all(|char| char.is_ascii_alphanumeric() || char == '_'))
}

/// The settings without comments, with the modules on which they are usually based.
fn settings_code(folder: &Folder<'_>, module: &str) -> String {
    let path = module.replace('.', "/");
    let above = path.rsplit_once('/').map_or("", |(above, _)| above);
    let bases =
        [above, &path].map(|folder| ["base", "common", "__init__"].map(|name| format!("{folder}/{name}.py")));
    // A package may gather its settings from a module for each subject.
    let package = folder.read(&format!("{path}/__init__.py")).unwrap_or_default();
    let parts = package.lines().filter_map(|line| line.strip_prefix("from .")?.split(' ').next());
    let parts = parts.filter(|name| is_module(name)).map(|name| format!("{path}/{name}.py"));
    let files = [format!("{path}.py")].into_iter().chain(bases.into_iter().flatten()).chain(parts);
    let code = files
        .filter(|file| !file.starts_with('/'))
        .filter_map(|file| folder.read(&file))
        .collect::<Vec<_>>()
        .join("\n");
    code.lines().filter(|line| !line.trim_start().starts_with('#')).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use crate::tests::check;

    #[test]
    fn cases() {
        let manage = ("manage.py", "os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'shop.settings')");
        let wsgi = ("shop/wsgi.py", "");
        let plain = ("shop/settings.py", "DEBUG = True\n'django.contrib.staticfiles'\nDATABASES = 'sqlite3'");
        let production = ("shop/wsgi.py", r#"setdefault("DJANGO_SETTINGS_MODULE", "shop.settings.live")"#);
        let base =
            ("shop/settings/base.py", "K = os.environ.get(\n  'SECRET_KEY')\nH = env.list('ALLOWED_HOSTS')");
        let (apps, models) = (
            ("shop/settings.py", "INSTALLED_APPS = ['notes.apps.NotesConfig']"),
            ("notes/models.py", "class Note(models.Model):"),
        );
        check(&[
            (
                &[manage, wsgi, apps, models, ("notes/migrations/__init__.py", "")],
                &["makemigrations notes --noinput"],
            ),
            (&[manage, wsgi, apps, models, ("notes/migrations/0001_initial.py", "")], &["!makemigrations"]),
            (
                &[
                    manage,
                    wsgi,
                    ("shop/settings/__init__.py", "from .data import *"),
                    ("shop/settings/data.py", "DATABASES = {'ENGINE': os.getenv('ENGINE')}"),
                ],
                &["migrate --noinput && exec gunicorn", "volume = "],
            ),
            (&[manage, wsgi, plain, models], &["!makemigrations"]),
            (
                &[manage, wsgi, ("shop/settings.py", "INSTALLED_APPS = ['debug_toolbar']")],
                &["whitenoise django-debug-toolbar"],
            ),
            (
                &[manage, wsgi, plain, ("requirements.txt", "Django")],
                &[
                    "python manage.py migrate --noinput && exec gunicorn shop.wsgi --bind 127.0.0.1:$PORT",
                    "volume = [{ name = \"data\" }]",
                    "requirements.txt gunicorn whitenoise",
                    "collectstatic",
                    "from shop.settings import *",
                    "\nDEBUG = False",
                    "!release_command",
                ],
            ),
            (
                &[manage, wsgi, plain, ("requirements.txt", "psycopg[binary]")],
                &["release_command = [\"python\"", "!volume ="],
            ),
            (
                &[
                    manage,
                    wsgi,
                    plain,
                    ("requirements.txt", "psycopg"),
                    ("a/models.py", "models.ImageField()"),
                ],
                &["release_command = [\"python\"", "volume = [{ name = \"data\" }]"],
            ),
            (
                &[manage, wsgi, plain, ("Procfile", "web: ./manage.py migrate; gunicorn a")],
                &["\"./manage.py migrate; gunicorn a\""],
            ),
            (
                &[
                    ("src/manage.py", manage.1),
                    ("src/shop/wsgi.py", ""),
                    (
                        "src/shop/settings.py",
                        "django.contrib.staticfiles\nDATABASES = config('DB_PORT')\nconfig('DEBUG')",
                    ),
                    ("requirements.txt", "Django\npsycopg"),
                ],
                &[
                    "\"--pythonpath\", \"src\"",
                    "[\"python\", \"src/manage.py\", \"migrate\"",
                    "-r requirements.txt",
                    "src/atoll_settings.py:",
                    "DB_PORT = \"0\"",
                    "\nDEBUG = \"0\"",
                ],
            ),
            (
                &[manage, wsgi, ("shop/settings/__init__.py", ""), ("shop/settings/prod.py", "")],
                &["from shop.settings.prod import"],
            ),
            (
                &[
                    manage,
                    wsgi,
                    (
                        "shop/settings.py",
                        "django.contrib.staticfiles\nA = env('MAIL'), os.getenv('B'), env('C', 1)",
                    ),
                ],
                &["MAIL = \"0\"", "requires MAIL", "!requires B", "!requires C"],
            ),
            (
                &[manage, production, base],
                &[
                    "from shop.settings.live import *",
                    "\nSECRET_KEY = { secret = \"secret-key\" }",
                    "\nALLOWED_HOSTS = \"*\"",
                    "!collectstatic",
                ],
            ),
        ]);
    }
}
