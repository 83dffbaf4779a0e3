//! The names of environment variables.

use crate::SecretName;

/// Describes [`is_environment_name`].
pub const ENVIRONMENT_NAME_RULE: &str =
    "the name of a variable is letters, digits, `_`, `-` and `.`, and starts with a letter or `_`";

/// Whether a shell can have a variable of this name, and `$NAME` can refer to it.
#[must_use]
pub fn is_variable(name: &str) -> bool {
    is_environment_name(name) && !name.contains(['-', '.'])
}

/// Whether a manifest can set it. Programs such as Elasticsearch read names that no shell has.
#[must_use]
pub fn is_environment_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
}

/// Begins the names of the secrets that hold an app's variables, so that none replaces a secret of the manifest.
const SECRET_PREFIX: &str = "env.";

/// Whether Atoll sets this variable for each instance.
#[must_use]
pub fn is_platform_variable(name: &str) -> bool {
    name == "PORT" || name.starts_with("ATOLL_")
}

/// Checks the name of an app's variable, and returns that of its secret.
///
/// # Errors
/// The reason. It does not repeat an invalid name, which may be a misplaced value.
pub fn secret_of_variable(name: &str) -> Result<SecretName, String> {
    if is_platform_variable(name) {
        return Err("Atoll sets PORT and the variables that begin with ATOLL_".to_owned());
    }
    let secret = format!("{SECRET_PREFIX}{name}").parse().ok().filter(|_| is_environment_name(name));
    secret.ok_or_else(|| format!("{ENVIRONMENT_NAME_RULE}, with 60 characters at most"))
}

/// The reverse of [`secret_of_variable`].
#[must_use]
pub fn variable_of_secret(secret: &SecretName) -> &str {
    secret.as_str().strip_prefix(SECRET_PREFIX).unwrap_or(secret.as_str())
}

/// Whether a host can keep the variable's secret in a file of this name, within the instance's folder.
#[must_use]
pub fn is_file_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && !name.contains(['/', '\0'])
}
