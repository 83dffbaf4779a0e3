//! The variables that a repository asks for, in Heroku's `app.json`, in an example of its `.env`, or in its source.

use crate::connection::ConnectionSettings;
use crate::declarations::{self, Declaration};
use crate::folder::Folder;
use crate::program::{Program, RequiredVariable};
use atoll_model::variable::secret_of_variable;
use std::collections::BTreeSet;

/// Words before `SECRET` in the name of a key that the app itself issues. `STRIPE_SECRET_KEY` is somebody else's.
const OWN_KEY_PREFIXES: &[&str] = &[
    "ACCESS", "APP", "AUTH", "BETTER", "COOKIE", "CSRF", "DJANGO", "FLASK", "JWT", "NEXTAUTH", "PAYLOAD",
    "REFRESH", "SECURITY", "SESSION", "TOKEN",
];
/// Variables for the app's own URL.
const URL_NAMES: &[&str] = &[
    "APP_URL",
    "BASE_URL",
    "BETTER_AUTH_URL",
    "NEXTAUTH_URL",
    "ORIGIN",
    "PUBLIC_URL",
    "SITE_ROOT",
    "SITE_URL",
];
/// Variables by which apps tell production from development, which is usually their default.
const MODE_NAMES: &[&str] = &["APP_ENV", "ENV", "ENVIRONMENT"];
/// Variables from which servers take their port in place of `PORT`.
const PORT_NAMES: &[&str] =
    &["APP_PORT", "SERVER_PORT", "HTTP_PORT", "EXPRESS_PORT", "NODE_PORT", "API_PORT"];
const USUAL_PORT: u16 = 8080;
/// The variables that `atoll add` sets.
const DATABASE_NAMES: &[&str] = &["DATABASE_URL", "REDIS_URL"];
/// The length of the keys of Heroku's generator `secret`.
const KEY_LENGTH: u8 = 64;
const VARIABLES_MAX: usize = 200;
const NOTED_MAX: usize = 12;
const DESCRIPTION_CHARS_MAX: usize = 160;

/// Adds the keys, URLs and defaults to a program, and lists what is left for the user.
pub(crate) fn add(folder: &Folder<'_>, program: &mut Program) {
    if program.site.is_some() {
        return;
    }
    let settings = program.databases.iter().map(|database| ConnectionSettings::of(folder, *database));
    let of_databases: BTreeSet<String> =
        settings.flat_map(|settings| settings.variables.into_keys()).collect();
    let has_database = !program.databases.is_empty();
    program.required_variables.retain(|RequiredVariable { name, .. }| {
        !(of_databases.contains(name)
            || is_own_key(name)
            || (has_database && DATABASE_NAMES.contains(&name.as_str())))
    });
    let sources = folder.sources();
    let names = sources.variables();
    if ["'production'", "\"production\""].iter().any(|word| sources.contain(word)) {
        for name in names.iter().filter(|name| MODE_NAMES.contains(&name.as_str())).cloned() {
            program.required_variables.retain(|required| required.name != name);
            program.env.entry(name).or_insert_with(|| "production".to_owned());
        }
    }
    let reads_port = names.contains("PORT") || program.run.iter().any(|word| word.contains("PORT"));
    if let Some(name) = PORT_NAMES.iter().find(|name| names.contains(**name)).filter(|_| !reads_port) {
        let port = *program.port.get_or_insert(USUAL_PORT);
        program.env.entry((*name).to_owned()).or_insert_with(|| port.to_string());
        program.required_variables.retain(|required| required.name != *name);
    }
    for (source, declarations) in declarations::read(folder) {
        let mut optional = Vec::new();
        for declared in declarations.into_iter().take(VARIABLES_MAX) {
            let name = declared.name.clone();
            let is_known = secret_of_variable(&name).is_err()
                || program.env.contains_key(&declared.name)
                || program.secrets.contains_key(&declared.name)
                || program.required_variables.iter().any(|known| known.name == name)
                || of_databases.contains(&name)
                || (DATABASE_NAMES.contains(&name.as_str()) && !program.databases.is_empty());
            if is_known {
                continue;
            }
            if declared.is_generated || is_own_key(&declared.name) {
                program.secrets.insert(declared.name, KEY_LENGTH);
            } else if is_own_url(&declared) {
                program.env.insert(declared.name, "${var:ATOLL_URL}".to_owned());
            } else if declared.is_default || is_token_setting(&declared) {
                let value = declared.value.replace("${secret:", "$${secret:").replace("${var:", "$${var:");
                program.env.insert(declared.name, value);
            } else if declared.is_required {
                let description = declared.description.chars().take(DESCRIPTION_CHARS_MAX).collect();
                program.required_variables.push(RequiredVariable { name, source, description });
            } else {
                optional.push(declared.name);
            }
        }
        program.notes.extend(optional_note(source, &optional));
    }
    // Otherwise the app signs with the default in its public source, or fails at the first login.
    let keys = names.into_iter().filter(|name| is_own_key(name));
    for name in keys.filter(|name| !program.env.contains_key(name) && secret_of_variable(name).is_ok()) {
        program.secrets.entry(name).or_insert(KEY_LENGTH);
    }
}

fn optional_note(source: &str, names: &[String]) -> Option<String> {
    let more = names.len().saturating_sub(NOTED_MAX);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    let shown = names.chunks(NOTED_MAX).next()?.join(", ");
    Some(format!(
        "note: {source} also names {shown}{more}: set those that the app needs with `atoll env set`"
    ))
}

fn is_own_key(name: &str) -> bool {
    let ends =
        ["SECRET", "SECRET_KEY", "SECRET_KEY_BASE", "APP_KEY", "JWT_KEY", "JWT_SECRET_TOKEN", "SESSION_KEY"];
    let is_own = |word: &str| word.is_empty() || OWN_KEY_PREFIXES.contains(&word);
    ends.iter().find_map(|end| name.strip_suffix(end)).is_some_and(|prefix| prefix.split('_').all(is_own))
}

/// The lifetime or algorithm of an app's tokens is the same in production, and a login fails without it.
fn is_token_setting(Declaration { name, value, .. }: &Declaration) -> bool {
    let is_number = value.trim_end_matches(['s', 'm', 'h', 'd']).parse::<u32>().is_ok();
    (is_number && ["EXPIR", "LIFETIME", "SALT_ROUNDS"].iter().any(|word| name.contains(word)))
        || (name.ends_with("ALGORITHM") && ["HS256", "HS384", "HS512"].contains(&value.as_str()))
}

/// A value with a path, or of another host, may be a prefix of the app's routes or the URL of an API.
fn is_own_url(declared: &Declaration) -> bool {
    let is_placeholder = |url: &str| {
        !url.trim_end_matches('/').contains('/')
            && ["localhost", "127.0.0.1", "0.0.0.0", "example.", "herokuapp."]
                .iter()
                .any(|host| url.contains(host))
    };
    let is_open =
        declared.value.split_once("://").map_or(declared.value.is_empty(), |(_, url)| is_placeholder(url));
    URL_NAMES.contains(&declared.name.as_str()) && is_open
}

#[cfg(test)]
mod tests {
    use crate::tests::check;

    const SERVER: (&str, &str) = ("Procfile", "web: ./server");

    #[test]
    fn app_json_gives_keys_defaults_and_questions() {
        let json = r#"{"env": {"SALT": {"generator": "secret"}, "WORKERS": {"value": 2}, "MODE": "a${var:b}", "PORT": "1",
            "SITE_URL": {"value": "https://NAME.herokuapp.com"}, "MAIL_KEY": {"description": "From the provider"},
            "THEME": {"required": false}, "a b": "c"}}"#;
        check(&[(
            &[SERVER, ("app.json", json)],
            &[
                "salt = { generate = true, length = 64 }",
                "WORKERS = \"2\"",
                "MODE = \"a$${var:b}\"",
                "SITE_URL = \"${var:ATOLL_URL}\"",
                "requires MAIL_KEY: From the provider",
                "app.json also names THEME:",
                "!PORT =",
            ],
        )]);
    }

    #[test]
    fn the_source_s_keys_are_generated_and_its_database_is_not_asked_for() {
        let package = ("package.json", r#"{"dependencies":{"pg":"8"}}"#);
        let code = ("app.js", "sign(process.env.ACCESS_TOKEN_SECRET || 'a', process.env.GITHUB_SECRET)");
        let example =
            (".env.example", "# required\nDB_HOST=localhost\nJWT_EXPIRES_IN=1d\nJWT_ALGORITHM=none");
        check(&[(
            &[package, code, example],
            &[
                "access-token-secret = { generate",
                "!github",
                "!DB_HOST",
                "JWT_EXPIRES_IN = \"1d\"",
                "!\"none\"",
            ],
        )]);
    }

    #[test]
    fn an_app_with_a_production_mode_gets_it() {
        check(&[
            (&[SERVER, ("a.py", "os.getenv('APP_ENV') == 'production'")], &["APP_ENV = \"production\""]),
            (&[SERVER, ("a.py", "os.getenv('APP_ENV') == 'live'")], &["!APP_ENV"]),
        ]);
    }

    #[test]
    fn a_server_gets_its_port_in_the_variable_that_it_reads() {
        let package = ("package.json", "{}");
        check(&[
            (&[package, ("app.js", "listen(process.env.APP_PORT)")], &["port = 8080", "APP_PORT = \"8080\""]),
            (&[package, ("app.js", "listen(process.env.PORT || process.env.APP_PORT)")], &["!8080"]),
        ]);
    }

    #[test]
    fn no_value_of_an_example_is_used() {
        let example = "DEBUG=true\r\nJWT_SECRET=changeme\nexport APP_URL=\"http://localhost:3000/\"\n\
            BASE_URL=http://localhost/api\n# Required: your key\nSTRIPE_SECRET_KEY=\n\nSMTP_HOST= # required if you send mail\n";
        check(&[(
            &[SERVER, (".env.example", example)],
            &[
                "jwt-secret = { generate = true",
                "APP_URL = \"${var:ATOLL_URL}\"",
                "requires STRIPE_SECRET_KEY: Required: your key",
                "also names DEBUG, BASE_URL, SMTP_HOST:",
                "!changeme",
                "!stripe-secret-key",
            ],
        )]);
    }
}
