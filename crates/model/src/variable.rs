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

/// Checks the name of an app's variable, which is that of its secret too.
///
/// # Errors
/// The reason. It does not repeat an invalid name, which may be a misplaced value.
pub fn app_variable_name(name: &str) -> Result<SecretName, String> {
    let valid = name.parse::<SecretName>().ok().filter(|_| is_environment_name(name));
    let valid = valid.ok_or_else(|| format!("{ENVIRONMENT_NAME_RULE}, with 64 characters at most"))?;
    if name == "PORT" || name.starts_with("ATOLL_") {
        return Err("Atoll sets PORT and the variables that begin with ATOLL_".to_owned());
    }
    Ok(valid)
}

/// Whether a host can keep the variable's secret in a file of this name, within the instance's folder.
#[must_use]
pub fn is_file_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && !name.contains(['/', '\0'])
}
