//! Interpolation: `$NAME`, `${NAME:-default}` and the like, with values from the environment and from `.env`.

use super::secret_table::{SecretTable, is_marker};
use crate::notes::Notes;
use crate::secrets::{is_secret_as_a_whole, is_secret_name};
use crate::tree::{Node, Value};
use crate::{DeployedApp, ImportError, SourceFolder};
use std::collections::{BTreeSet, HashMap};
use std::iter::Peekable;
use std::str::Chars;

/// Maximum nesting of defaults.
const DEPTH_MAX: usize = 16;
/// Maximum length of all values that are filled in, together.
const FILLED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Each gap keeps a copy of its text.
const TEXT_GAPS_MAX: usize = 16;
/// Keys whose values can refer to secrets. Elsewhere, variables are always replaced by their values.
const WITH_SECRETS: [&str; 4] = ["environment", "command", "entrypoint", "test"];

pub(super) struct Variables<'a> {
    folder: &'a dyn SourceFolder,
    deployed: Option<&'a DeployedApp>,
    /// What `.env` sets, with markers.
    pub(super) defined: HashMap<String, String>,
    /// What the earlier lines of an `env_file` set, while it is read.
    pub(super) local: HashMap<String, String>,
    pub(super) secrets: SecretTable,
    /// The inputs of the service that is being read: see [`atoll_model::ServiceSpec::compose_inputs`].
    pub(super) used: BTreeSet<String>,
    /// Compose itself sets `COMPOSE_PROJECT_NAME` to this.
    pub(super) project_name: Option<String>,
    filled_bytes: usize,
}

/// Where a text is.
#[derive(Clone, Copy)]
pub(super) struct Place<'p> {
    pub(super) line: usize,
    pub(super) key: &'p str,
    /// Whether the result may have markers.
    pub(super) takes_secrets: bool,
}

/// A piece of a text.
enum Part {
    Text(char),
    /// `${NAME:-operand}`: `operator` is `-`, and with the colon, an empty value counts as none.
    Variable {
        name: String,
        has_colon: bool,
        operator: Option<char>,
        operand: Vec<Self>,
    },
}

impl<'a> Variables<'a> {
    pub(super) fn new(folder: &'a dyn SourceFolder, deployed: Option<&'a DeployedApp>) -> Self {
        let (defined, local, secrets, used) = Default::default();
        Self { folder, deployed, defined, local, secrets, used, project_name: None, filled_bytes: 0 }
    }

    /// A variable that configures Compose itself, such as `COMPOSE_PROFILES`.
    pub(super) fn setting(&self, name: &str) -> Option<String> {
        let defined = || self.secrets.reveal(self.defined.get(name)?);
        self.folder.variable(name).or_else(defined).filter(|value| !value.is_empty())
    }

    /// Fills in all texts of a value.
    pub(super) fn interpolate(
        &mut self,
        node: &mut Node,
        key: &str,
        notes: &mut Notes,
    ) -> Result<(), ImportError> {
        self.interpolate_at(node, Place { line: node.line, key, takes_secrets: false }, notes)
    }

    fn interpolate_at(
        &mut self,
        node: &mut Node,
        place: Place<'_>,
        notes: &mut Notes,
    ) -> Result<(), ImportError> {
        match &mut node.value {
            Value::Null => {}
            Value::Text(text) => *text = self.expand(text, Place { line: node.line, ..place }, notes)?,
            Value::List(items) => {
                items.iter_mut().try_for_each(|item| self.interpolate_at(item, place, notes))?
            }
            Value::Map(entries) => {
                for entry in
                    entries.iter_mut().filter(|entry| place.takes_secrets || !entry.key.starts_with("x-"))
                {
                    let key = format!("{}.{}", place.key, entry.key);
                    let is_own = WITH_SECRETS.contains(&entry.key.as_str()) && !place.key.ends_with(".args");
                    let place =
                        Place { line: entry.line, key: &key, takes_secrets: place.takes_secrets || is_own };
                    self.interpolate_at(&mut entry.node, place, notes)?;
                }
            }
        }
        Ok(())
    }

    /// Fills in one text.
    pub(super) fn expand(
        &mut self,
        text: &str,
        place: Place<'_>,
        notes: &mut Notes,
    ) -> Result<String, ImportError> {
        let wrong = |what: &str| ImportError::new(place.line, what);
        if text.contains(is_marker) {
            return Err(wrong("a value has a private character beyond U+FFFFF, which can't be imported"));
        }
        let parts = parse(&mut text.chars().peekable(), 0).ok_or_else(|| {
            wrong("a `${` begins no variable; write `${NAME}`, `${NAME:-default}`, or `$$` for a `$`")
        })?;
        let filled = self.fill(&parts, place, notes);
        match self.filled_bytes > FILLED_BYTES_MAX || self.secrets.is_full() {
            true => Err(wrong("the variables have too many values, or too long ones")),
            false => Ok(filled),
        }
    }

    fn fill(&mut self, parts: &[Part], place: Place<'_>, notes: &mut Notes) -> String {
        let (mut text, mut gaps) = (String::new(), Vec::new());
        for part in parts {
            match part {
                Part::Text(char) => text.push(*char),
                Part::Variable { .. } if self.filled_bytes > FILLED_BYTES_MAX => break,
                Part::Variable { name, has_colon, operator, operand } => {
                    let value =
                        self.value(name, place, notes).filter(|value| !(*has_colon && value.is_empty()));
                    let is_unset = value.is_none() && place.takes_secrets;
                    let value = match (value, operator) {
                        (Some(_), Some('+')) => self.fill(operand, place, notes),
                        (Some(value), _) => value,
                        (None, Some('+')) => String::new(),
                        (None, Some('-')) => {
                            let default = self.fill(operand, place, notes);
                            self.marked(name, default, place)
                        }
                        (None, _) => self.unset(name, operator.is_some(), place, notes),
                    };
                    self.filled_bytes += value.len();
                    // A default that is just another variable has its own gap, if any.
                    let is_gap = is_unset && !matches!(operand[..], [Part::Variable { .. }]);
                    gaps.extend(is_gap.then(|| (name.clone(), text.len()..text.len() + value.len())));
                    text += &value;
                }
            }
        }
        for (name, range) in gaps.into_iter().take(TEXT_GAPS_MAX) {
            self.secrets.note_gap(name, &text, range);
        }
        text
    }

    /// A variable's value: from the environment, from a file, or else the deployed app's secret of that name.
    pub(super) fn value(&mut self, name: &str, place: Place<'_>, notes: &mut Notes) -> Option<String> {
        if name == "PWD" {
            // Files use it for paths in their own folder.
            return Some(".".to_owned());
        }
        let own = self.folder.variable(name).filter(|value| !value.contains(is_marker));
        if let Some(value) = own.or_else(|| self.defined.get(name).or_else(|| self.local.get(name)).cloned())
        {
            // An empty value is how a user gives a variable up.
            self.used.extend((!value.is_empty()).then(|| name.to_owned()));
            return match place.takes_secrets {
                true => {
                    self.secrets.note_variable(name, &value);
                    Some(self.marked(name, value, place))
                }
                false => self.secrets.reveal(&value),
            };
        }
        if name == "COMPOSE_PROJECT_NAME" && self.project_name.is_some() {
            return self.project_name.clone();
        }
        // Before any default: a deploy from a machine without `.env` must not reset a password.
        let deployed = self.deployed?;
        if place.takes_secrets && deployed.secrets.contains(name) {
            notes.lost(
                place.line,
                place.key,
                format!("`{name}` is not set here, so the app's secret keeps its value"),
            );
            self.used.insert(name.to_owned());
            return Some(self.secrets.named(name, None).to_string());
        }
        if deployed.compose_inputs.contains(name) {
            let what = format!(
                "`{name}` had a value in the last deploy, and has none here: set it in `.env` or in the environment, or \
                 deploy once with `{name}=` to go without it"
            );
            notes.todo(place.line, place.key, what);
        }
        None
    }

    /// A marker in the place of a value that is a secret.
    pub(super) fn marked(&mut self, name: &str, value: String, place: Place<'_>) -> String {
        let is_secret = is_secret_as_a_whole(name, &value) || self.secrets.secret_variables.contains(name);
        match place.takes_secrets && !value.contains(is_marker) && is_secret {
            true => self.secrets.named(name, Some(value)).to_string(),
            false => value,
        }
    }

    /// A secret that the user is to set, for a variable that looks like one, if the manifest is for a person.
    pub(super) fn missing_secret(&mut self, name: &str) -> Option<String> {
        (self.deployed.is_none() && is_secret_name(name)).then(|| self.secrets.named(name, None).to_string())
    }

    fn unset(&mut self, name: &str, is_required: bool, place: Place<'_>, notes: &mut Notes) -> String {
        if let Some(marker) = place.takes_secrets.then(|| self.missing_secret(name)).flatten() {
            return marker;
        }
        let fix = "set it in `.env` or in the environment";
        match is_required {
            true => {
                notes.todo(place.line, place.key, format!("`{name}` is required, and has no value: {fix}"))
            }
            false => {
                notes.assumed(place.line, place.key, format!("`{name}` is empty, as under Compose: {fix}"))
            }
        }
        String::new()
    }
}

/// Parses to the end, or in braces to their end. `None` if a `${` is malformed.
fn parse(chars: &mut Peekable<Chars<'_>>, depth: usize) -> Option<Vec<Part>> {
    let (mut parts, mut open_braces) = (Vec::new(), 0_usize);
    while let Some(char) = chars.next() {
        parts.push(match char {
            '}' if depth > 0 && open_braces == 0 => return Some(parts),
            '$' if chars.next_if_eq(&'$').is_some() => Part::Text('$'),
            '$' if chars.next_if_eq(&'{').is_some() => braces(chars, depth)?,
            '$' => name(chars).map_or(Part::Text('$'), |name| Part::Variable {
                name,
                has_colon: false,
                operator: None,
                operand: Vec::new(),
            }),
            other => {
                open_braces =
                    (open_braces + usize::from(other == '{')).saturating_sub(usize::from(other == '}'));
                Part::Text(other)
            }
        });
    }
    (depth == 0).then_some(parts)
}

fn name(chars: &mut Peekable<Chars<'_>>) -> Option<String> {
    chars.peek().filter(|char| char.is_ascii_alphabetic() || **char == '_')?;
    Some(std::iter::from_fn(|| chars.next_if(|char| char.is_ascii_alphanumeric() || *char == '_')).collect())
}

fn braces(chars: &mut Peekable<Chars<'_>>, depth: usize) -> Option<Part> {
    let name = name(chars)?;
    let has_colon = chars.next_if_eq(&':').is_some();
    let (operator, operand) = match chars.next()? {
        '}' if !has_colon => (None, Vec::new()),
        operator @ ('-' | '+' | '?') if depth < DEPTH_MAX => (Some(operator), parse(chars, depth + 1)?),
        _ => return None,
    };
    Some(Part::Variable { name, has_colon, operator, operand })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Files;

    #[test]
    fn variables_are_filled_in_as_by_compose() {
        let folder = Files(&[("$A", "shell"), ("$EMPTY", "")]);
        let mut variables = Variables::new(&folder, None);
        variables
            .defined
            .extend([("A", "file"), ("B", "b")].map(|(name, value)| (name.into(), value.into())));
        let place = Place { line: 1, key: "key", takes_secrets: false };
        let mut expand = |text: &str| variables.expand(text, place, &mut Notes::default()).ok();
        for (text, filled) in [
            ("$A ${B}c $$A $1 $", "shell bc $A $1 $"),
            ("${X-${Y:-$B}}:80", "b:80"),
            ("${EMPTY-a}|${EMPTY:-a}", "|a"),
            ("${EMPTY+a}|${EMPTY:+a}|${X+a}", "a||"),
            ("${X:-{\"a\":{}}}!", "{\"a\":{}}!"),
            ("$X${B:?no}", "b"),
        ] {
            assert_eq!(expand(text).as_deref(), Some(filled), "{text}");
        }
        for text in ["${", "${A", "${A:-b", "${A/b/c}", "${}", "\u{100000}", &"${A:-".repeat(100_000)] {
            assert_eq!(expand(text), None);
        }
    }
}
