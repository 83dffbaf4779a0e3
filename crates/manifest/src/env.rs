//! Parses `[env]` of an app and of its services.

#[cfg(test)]
mod tests;

use super::error::{Position, Problems};
use super::section::Section;
use atoll_model::names::SecretName;
use atoll_model::secret::SecretUse;
use atoll_model::template::VariableTemplate;
use atoll_model::variable::is_platform_variable;
use atoll_model::variable::{ENVIRONMENT_NAME_RULE, is_environment_name};
use std::collections::BTreeMap;
use std::ops::Range;

const VARIABLES_MAX: usize = 256;
const SECRET_KEYS: &[&str] = &["secret", "as"];

/// The variables of a service. A name is in one of `values`, `secrets` and `templates`.
#[derive(Debug, Clone, Default)]
pub(super) struct Environment {
    pub(super) values: BTreeMap<String, String>,
    pub(super) secrets: BTreeMap<String, SecretUse>,
    /// The entries of `secrets` with `as = "mount"`.
    pub(super) mounted_secrets: std::collections::BTreeSet<String>,
    pub(super) templates: BTreeMap<String, VariableTemplate>,
    /// The key and the place of each template.
    places: BTreeMap<String, (String, Range<usize>)>,
}

impl Environment {
    /// Adds variables, which replace those of the same name.
    pub(super) fn extend(&mut self, other: Self) {
        self.values.retain(|name, _| !other.has(name));
        self.secrets.retain(|name, _| !other.has(name));
        self.templates.retain(|name, _| !other.has(name));
        self.mounted_secrets.retain(|name| !other.has(name));
        self.mounted_secrets.extend(other.mounted_secrets);
        self.templates.extend(other.templates);
        self.places.extend(other.places);
        self.values.extend(other.values);
        self.secrets.extend(other.secrets);
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.values.contains_key(name) || self.secrets.contains_key(name) || self.templates.contains_key(name)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.values.keys().chain(self.secrets.keys()).chain(self.templates.keys()).map(String::as_str)
    }

    /// Whether the variable holds a secret itself, and not the path of a file.
    pub(super) fn is_secret_value(&self, name: &str) -> bool {
        self.secrets.get(name).is_some_and(|used| !used.file)
            || self.templates.get(name).is_some_and(VariableTemplate::has_secrets)
    }

    /// Reports each `${var:NAME}` that a host could not fill in. `is_set` says whether the service has a variable.
    pub(super) fn check_references(
        &self,
        service: &str,
        is_set: impl Fn(&str) -> bool,
        problems: &mut Problems<'_>,
    ) {
        for (variable, template) in &self.templates {
            let Some((key, at)) = self.places.get(variable) else { continue };
            for name in template.variables() {
                let what = match self.secrets.get(name) {
                    Some(used) => format!("`{name}` is a secret: write `${{secret:{}}}`", used.secret),
                    None if self.templates.contains_key(name) => {
                        format!("`{name}` has references itself: repeat its value here")
                    }
                    None if is_set(name) => continue,
                    None => format!(
                        "nothing sets `{name}` for `{service}`; set it under `env`, or write `$${{var:{name}}}` for \
                         the text itself"
                    ),
                };
                problems.add(at.clone(), key, what);
            }
        }
    }
}

/// Where the variables of the app or of a service are, by their keys: `env.A`, `service.web.env.A`.
pub(super) fn positions(parent: &Section<'_, '_>, problems: &Problems<'_>) -> BTreeMap<String, Position> {
    let table = parent.get("env").and_then(|env| env.get_ref().as_table());
    let names = table.into_iter().flat_map(|table| table.iter()).map(|(name, _)| name);
    let env = parent.path_of("env");
    names.map(|name| (format!("{env}.{}", name.get_ref()), problems.position(name.span().start))).collect()
}

/// Parses `[env]` of the app or of a service. `has_port`: the platform may set `PORT` there.
pub(super) fn read(section: &Section<'_, '_>, has_port: bool, problems: &mut Problems<'_>) -> Environment {
    let mut env = Environment::default();
    if section.len() > VARIABLES_MAX {
        problems.add(section.span(), section.path(), format!("at most {VARIABLES_MAX} variables"));
        return env;
    }
    for (key, at) in section.keys_with_spans() {
        let path = section.path_of(key);
        if !is_environment_name(key) {
            problems.add(at, &path, ENVIRONMENT_NAME_RULE);
        } else if is_platform_variable(key) && (has_port || key != "PORT") {
            problems.add(at, &path, format!("`{key}` is set by the platform for each instance"));
        } else if section.get(key).is_some_and(|value| value.get_ref().as_table().is_some()) {
            let used = section.table(key, problems).and_then(|table| read_secret(&table, problems));
            if let Some((used, is_mount)) = used {
                env.secrets.insert(key.to_owned(), used);
                env.mounted_secrets.extend(is_mount.then(|| key.to_owned()));
            }
        } else if let Some((text, at)) = section.string(key, problems) {
            match text.parse::<VariableTemplate>() {
                Ok(template) => {
                    if let Some(text) = template.as_text() {
                        env.values.insert(key.to_owned(), text.to_owned());
                    } else {
                        env.templates.insert(key.to_owned(), template);
                        env.places.insert(key.to_owned(), (path, at));
                    }
                }
                Err(error) => problems.add(at, &path, error.to_string()),
            }
        }
    }
    env
}

/// Parses `{ secret = "shop-db-url" }`. Also returns whether it has `as = "mount"`.
fn read_secret(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<(SecretUse, bool)> {
    table.check_keys(SECRET_KEYS, problems);
    if table.get("secret").is_none() {
        let what = "a variable is a string, or names a secret: `{ secret = \"db-url\" }`";
        problems.add(table.span(), table.path(), what);
        return None;
    }
    let (text, at) = table.string("secret", problems)?;
    let secret = match text.parse::<SecretName>() {
        Ok(secret) => secret,
        Err(error) => {
            problems.add(at, &table.path_of("secret"), error.to_string());
            return None;
        }
    };
    let Some((form, at)) = table.string("as", problems) else {
        return Some((SecretUse { secret, file: false }, false));
    };
    if !["file", "mount"].contains(&form.as_str()) {
        let what = "expected \"file\", for a variable with the path of a file, or \"mount\", for that file without a variable";
        problems.add(at, &table.path_of("as"), what);
    }
    Some((SecretUse { secret, file: true }, form == "mount"))
}
