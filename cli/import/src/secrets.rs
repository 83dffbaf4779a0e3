//! Recognizes values that should not stand in a manifest in clear.

/// Ends of names whose values are secret.
const ENDS: &[&str] = &[
    "PASSWORD",
    "PASSWD",
    "PASS",
    "PWD",
    "SECRET",
    "TOKEN",
    "KEY",
    "KEY_BASE",
    "APP_KEYS",
    "API_KEYS",
    "CREDENTIALS",
    "PASSPHRASE",
    "SALT",
    "ERLANG_COOKIE",
    "REDISCLI_AUTH",
];
/// Words that follow such an end, as a number does, to tell several secrets apart.
const QUALIFIERS: &[&str] = &[
    "PROD",
    "PRODUCTION",
    "STAGING",
    "DEV",
    "OLD",
    "NEW",
    "PREVIOUS",
    "BASE64",
    "HASH",
    "ACCESS",
    "REFRESH",
];
/// Ends of names whose values only look like it.
const HARMLESS_ENDS: &[&str] = &["PUBLIC_KEY", "PUBLISHABLE_KEY", "SITE_KEY"];
/// Beginnings of values that services give to keys and tokens.
const BEGINNINGS: &[&str] = &[
    "-----BEGIN",
    "sk_live_",
    "sk_test_",
    "sk-",
    "ghp_",
    "github_pat_",
    "glpat-",
    "xoxb-",
    "xoxp-",
    "AKIA",
    "eyJhbGci",
    "https://hooks.slack.com/",
    "https://discord.com/api/webhooks/",
];

/// The note for a build argument that looks like a secret.
pub(crate) const BUILD_ARGUMENT: &str = "this build argument looks like a secret, so it was not copied: add it to `args` if the manifest may hold it";

/// Whether a variable's value is probably secret, or has a secret in it.
pub(crate) fn is_secret(name: &str, value: &str) -> bool {
    is_secret_as_a_whole(name, value) || has_password(value)
}

/// Whether a variable's value is probably a secret itself.
pub(crate) fn is_secret_as_a_whole(name: &str, value: &str) -> bool {
    let is_switch =
        ["", "true", "false", "yes", "no", "0", "1"].iter().any(|word| value.eq_ignore_ascii_case(word));
    // Neo4j's `user/password`, and the like.
    let is_login = name.to_uppercase().ends_with("_AUTH")
        && !value.starts_with('/')
        && !value.contains("://")
        && value.contains(['/', ':']);
    let is_it = is_secret_name(name) || is_login || BEGINNINGS.iter().any(|begins| value.starts_with(begins));
    is_it && !is_switch && !value.starts_with("/run/secrets/")
}

pub(crate) fn is_secret_name(name: &str) -> bool {
    let whole = name.to_uppercase();
    let is_qualifier =
        |word: &str| QUALIFIERS.contains(&word) || word.trim_start_matches('V').parse::<u32>().is_ok();
    let name = whole
        .rsplit_once('_')
        .filter(|(_, last)| is_qualifier(last))
        .map_or(whole.as_str(), |(name, _)| name);
    let ends = |ends: &[&str]| {
        ends.iter().any(|end| {
            name.strip_suffix(end).is_some_and(|before| before.is_empty() || before.ends_with('_'))
        })
    };
    (ends(ENDS) && !ends(HARMLESS_ENDS))
        || ["APIKEY", "PASSWORD", "SECRET"].iter().any(|end| name.ends_with(end))
}

/// Whether a URL has a password, as in `postgres://user:password@host/name`, or a DSN of Go's MySQL driver has.
fn has_password(value: &str) -> bool {
    let login = value.split_once("@tcp(").and_then(|(login, _)| login.rsplit_once(':'));
    if login.is_some_and(|(_, password)| !password.is_empty()) {
        return true;
    }
    let Some((_, rest)) = value.split_once("://") else { return false };
    let user = rest.rsplit_once('@').and_then(|(user, _)| user.split_once(':'));
    // `//host:80/@me` has a port there, and no password.
    let is_port = |text: &str| text.trim_start_matches(|c: char| c.is_ascii_digit()).starts_with('/');
    user.is_some_and(|(_, password)| !password.is_empty() && !is_port(password))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_recognized() {
        for (name, value) in [
            ("POSTGRES_PASSWORD", "x"),
            ("SECRET_KEY_BASE", "abc"),
            ("db_pass", "x"),
            ("APP_KEYS", "a,b"),
            ("DATABASE_URL", "postgres://me:pw@db:5432/x"),
            ("CACHE", "redis://:p/w@cache"),
            ("STRIPE", "sk_live_123"),
        ] {
            assert!(is_secret(name, value), "{name}");
        }
        for (name, value) in [
            ("LOG", "info"),
            ("TOKEN", ""),
            ("USE_TOKEN", "true"),
            ("STRIPE_PUBLISHABLE_KEY", "pk_live_1"),
            ("MONKEY", "x"),
            ("API_URL", "http://api:3000/a"),
            ("URL", "https://a.example:443/@me"),
        ] {
            assert!(!is_secret(name, value), "{name}");
        }
    }
}
