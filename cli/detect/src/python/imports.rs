//! Infers the packages that a project uses. Only well-known ones count: on PyPI, anybody may have registered the
//! name of a module.

use crate::sources::Sources;
use std::collections::BTreeSet;

/// Packages that are named as their module, with `-` for `_`.
const NAMED_AS_MODULE: &[&str] = &[
    "bcrypt",
    "bleach",
    "email-validator",
    "flask-bcrypt",
    "flask-caching",
    "flask-ckeditor",
    "flask-cors",
    "flask-jwt-extended",
    "flask-limiter",
    "flask-login",
    "flask-mail",
    "flask-migrate",
    "flask-restful",
    "flask-session",
    "flask-sqlalchemy",
    "flask-wtf",
    "httpx",
    "markdown",
    "matplotlib",
    "numpy",
    "openpyxl",
    "pandas",
    "passlib",
    "plotly",
    "pydantic-settings",
    "pymysql",
    "reportlab",
    "requests",
    "sqlalchemy",
    "sqlmodel",
];
/// Other modules, and their packages.
const MODULES: &[(&str, &str)] = &[
    ("PIL", "pillow"),
    ("bs4", "beautifulsoup4"),
    ("ckeditor", "django-ckeditor"),
    ("corsheaders", "django-cors-headers"),
    ("crispy_bootstrap4", "crispy-bootstrap4"),
    ("crispy_bootstrap5", "crispy-bootstrap5"),
    ("crispy_forms", "django-crispy-forms"),
    ("decouple", "python-decouple"),
    ("dj_database_url", "dj-database-url"),
    ("django_filters", "django-filter"),
    ("dotenv", "python-dotenv"),
    ("environ", "django-environ"),
    ("jose", "python-jose"),
    ("jwt", "pyjwt"),
    ("mysql.connector", "mysql-connector-python"),
    ("psycopg2", "psycopg2-binary"),
    ("rest_framework", "djangorestframework"),
    ("rest_framework_simplejwt", "djangorestframework-simplejwt"),
    ("widget_tweaks", "django-widget-tweaks"),
    ("yaml", "pyyaml"),
];
/// Features of frameworks that need a package which the program does not import.
const FEATURES: &[(&str, &str)] = &[
    ("models.ImageField(", "pillow"),
    ("Email(", "email-validator"),
    ("EmailStr", "email-validator"),
    ("Jinja2Templates", "jinja2"),
    ("OAuth2PasswordRequestForm", "python-multipart"),
    ("= Form(", "python-multipart"),
    ("SessionMiddleware,", "itsdangerous"),
    ("CryptContext(", "bcrypt"),
];

pub(super) fn packages(sources: &Sources) -> Vec<&'static str> {
    let lines = sources.files().filter(|(path, _)| path.ends_with(".py")).flat_map(|(_, code)| code.lines());
    let modules = Vec::from_iter(lines.filter_map(module_of));
    let is_used = |name: &str| {
        modules.iter().any(|module| {
            module.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        })
    };
    let of_names = NAMED_AS_MODULE.iter().copied().filter(|name| is_used(&name.replace('-', "_")));
    let of_modules = MODULES.iter().filter(|(module, _)| is_used(module));
    let of_features = FEATURES.iter().filter(|(sign, _)| sources.contain(sign));
    let all = of_names.chain(of_modules.chain(of_features).map(|(_, package)| *package));
    BTreeSet::from_iter(all).into_iter().collect()
}

/// The module that a line imports, or lists as Django's settings do.
fn module_of(line: &str) -> Option<&str> {
    let line = line.trim();
    let imported = line.strip_prefix("import ").or_else(|| line.strip_prefix("from "));
    let listed =
        || line.strip_prefix(['"', '\'']).filter(|rest| rest.ends_with("',") || rest.ends_with("\","));
    imported.or_else(listed)?.split([' ', ',', '"', '\'']).next()
}

#[cfg(test)]
mod tests {
    use crate::tests::check;

    #[test]
    fn a_project_without_a_lock_file_gets_the_known_packages_that_it_imports() {
        let code = "from flask_login import a\nimport helpers\nfrom PIL.Image import b\nimport jwt_tools\napp = Flask('a')";
        check(&[
            (&[("app.py", code)], &["pip install flask-login pillow flask gunicorn\n", "does not list"]),
            (
                &[("app.py", code), ("requirement.txt", "flask\nPillow")],
                &["-r requirement.txt flask-login gunicorn\n"],
            ),
            (&[("app.py", code), ("pyproject.toml", ""), ("uv.lock", "")], &["!flask-login"]),
        ]);
    }
}
