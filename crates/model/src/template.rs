//! Values of variables that refer to secrets and other variables: `postgres://app:${secret:db-password}@db/app`.
//!
//! Only `${secret:` and `${var:` begin a reference. Every other `$` is text, so that values which programs expand
//! themselves need no escapes. Directly before `{secret:` or `{var:`, `$$` stands for one `$`.

use crate::names::{NameError, SecretName};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

const REFERENCES_MAX: usize = 16;
const SECRET: &str = "{secret:";
const VARIABLE: &str = "{var:";
/// All but the unreserved characters of RFC 3986, so that the result is right in every component of a URL.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A text with references. It holds the names of secrets, never their values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct VariableTemplate(Vec<Part>);

string_schema!(VariableTemplate);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(String),
    Secret(SecretName, Encoding),
    Variable(String),
}

/// Whether a secret is percent-encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encoding {
    /// Only if it stands inside a URL.
    Automatic,
    Url,
    Raw,
}

/// Why a text is no template. The messages repeat nothing of it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// A reference has no closing brace.
    #[error("a reference is not closed with `}}`; write `$${{` for the text itself")]
    Unclosed,
    /// `${secret:…}` has an invalid name.
    #[error("in `${{secret:…}}`, {0}")]
    Secret(NameError),
    /// `${secret:NAME:…}` has an unknown suffix.
    #[error("a secret's name can only be followed by `:url` (percent-encoded) or `:raw` (as it is)")]
    Encoding,
    /// `${var:…}` has an invalid name.
    #[error("in `${{var:…}}`, a name is letters, digits and `_`")]
    Variable,
    /// It has too many references.
    #[error("a value has at most {REFERENCES_MAX} references")]
    TooMany,
}

impl VariableTemplate {
    /// The template that stands for exactly this text.
    #[must_use]
    pub fn literal(text: &str) -> Self {
        Self(vec![Part::Text(text.to_owned())])
    }

    /// Its value, if it has no references.
    #[must_use]
    pub fn as_text(&self) -> Option<&str> {
        match self.0.as_slice() {
            [] => Some(""),
            [Part::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// The secrets that it refers to.
    pub fn secrets(&self) -> impl Iterator<Item = &SecretName> {
        self.0.iter().filter_map(|part| if let Part::Secret(name, _) = part { Some(name) } else { None })
    }

    /// The same, to rename them.
    pub fn secrets_mut(&mut self) -> impl Iterator<Item = &mut SecretName> {
        self.0.iter_mut().filter_map(|part| if let Part::Secret(name, _) = part { Some(name) } else { None })
    }

    /// Whether its value must be kept secret.
    #[must_use]
    pub fn has_secrets(&self) -> bool {
        self.secrets().next().is_some()
    }

    /// The variables that it refers to.
    pub fn variables(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|part| if let Part::Variable(name) = part { Some(&**name) } else { None })
    }

    /// Fills in the references; `None` if a secret is missing. Values are not expanded again.
    pub fn render<'v>(
        &self,
        secret: impl Fn(&SecretName) -> Option<&'v str>,
        variable: impl Fn(&str) -> &'v str,
    ) -> Option<String> {
        let (mut value, mut is_in_url) = (String::new(), false);
        for part in &self.0 {
            let text = match part {
                Part::Text(text) => text.as_str(),
                Part::Variable(name) => variable(name),
                Part::Secret(name, encoding) => {
                    match (encoding, is_in_url) {
                        (Encoding::Url, _) | (Encoding::Automatic, true) => {
                            value.extend(utf8_percent_encode(secret(name)?, ESCAPED));
                        }
                        (Encoding::Raw, _) | (Encoding::Automatic, false) => value.push_str(secret(name)?),
                    }
                    continue;
                }
            };
            is_in_url = ends_in_url(text, is_in_url);
            value.push_str(text);
        }
        Some(value)
    }
}

/// A URL begins at `://`. It ends at white space, at a quote, or at the `;` of a connection string.
fn ends_in_url(text: &str, begins_in_url: bool) -> bool {
    match text.rsplit_once(|char: char| char.is_whitespace() || matches!(char, '"' | '\'' | ';')) {
        Some((_, last_word)) => last_word.contains("://"),
        None => begins_in_url || text.contains("://"),
    }
}

fn opens_reference(text: &str) -> bool {
    text.starts_with(SECRET) || text.starts_with(VARIABLE)
}

/// Splits a text around its first run of `$`.
fn split_at_dollars(text: &str) -> Option<(&str, usize, &str)> {
    let (before, from_dollar) = text.split_at(text.find('$')?);
    let after = from_dollar.trim_start_matches('$');
    Some((before, from_dollar.len() - after.len(), after))
}

/// Parses `{secret:NAME` or `{var:NAME`.
fn reference(text: &str) -> Result<Part, TemplateError> {
    if let Some(name) = text.strip_prefix(VARIABLE) {
        let is_name = !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
        return is_name.then(|| Part::Variable(name.to_owned())).ok_or(TemplateError::Variable);
    }
    let text = text.strip_prefix(SECRET).unwrap_or(text);
    let (name, encoding) = match text.split_once(':') {
        None => (text, Encoding::Automatic),
        Some((name, "url")) => (name, Encoding::Url),
        Some((name, "raw")) => (name, Encoding::Raw),
        Some(_) => return Err(TemplateError::Encoding),
    };
    Ok(Part::Secret(name.parse().map_err(TemplateError::Secret)?, encoding))
}

impl FromStr for VariableTemplate {
    type Err = TemplateError;

    fn from_str(mut rest: &str) -> Result<Self, TemplateError> {
        let (mut parts, mut text, mut references) = (Vec::new(), String::new(), 0);
        while let Some((before, dollars, after)) = split_at_dollars(rest) {
            let is_special = opens_reference(after);
            text.push_str(before);
            text.push_str(&"$".repeat(if is_special { dollars / 2 } else { dollars }));
            rest = after;
            if !is_special || dollars.is_multiple_of(2) {
                continue;
            }
            references += 1;
            if references > REFERENCES_MAX {
                return Err(TemplateError::TooMany);
            }
            let (inner, after) = rest.split_once('}').ok_or(TemplateError::Unclosed)?;
            parts.extend((!text.is_empty()).then(|| Part::Text(std::mem::take(&mut text))));
            parts.push(reference(inner)?);
            rest = after;
        }
        text.push_str(rest);
        parts.extend((!text.is_empty()).then_some(Part::Text(text)));
        Ok(Self(parts))
    }
}

impl fmt::Display for VariableTemplate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, part) in self.0.iter().enumerate() {
            match part {
                Part::Variable(name) => write!(f, "${VARIABLE}{name}}}")?,
                Part::Secret(name, Encoding::Automatic) => write!(f, "${SECRET}{name}}}")?,
                Part::Secret(name, Encoding::Url) => write!(f, "${SECRET}{name}:url}}")?,
                Part::Secret(name, Encoding::Raw) => write!(f, "${SECRET}{name}:raw}}")?,
                Part::Text(text) => {
                    let (mut rest, is_last) = (text.as_str(), index + 1 == self.0.len());
                    while let Some((before, dollars, after)) = split_at_dollars(rest) {
                        let is_special = opens_reference(after) || (after.is_empty() && !is_last);
                        write!(f, "{before}{}", "$".repeat(if is_special { 2 * dollars } else { dollars }))?;
                        rest = after;
                    }
                    f.write_str(rest)?;
                }
            }
        }
        Ok(())
    }
}

impl TryFrom<String> for VariableTemplate {
    type Error = TemplateError;

    fn try_from(text: String) -> Result<Self, TemplateError> {
        text.parse()
    }
}

impl From<VariableTemplate> for String {
    fn from(template: VariableTemplate) -> Self {
        template.to_string()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use proptest::prelude::*;

    fn rendered(text: &str) -> String {
        let template: VariableTemplate = text.parse().unwrap();
        template.render(|_| Some("p@ /ü${var:A}"), |_| "http://api").unwrap()
    }

    #[test]
    fn a_secret_is_escaped_only_inside_a_url() {
        let (raw, escaped) = ("p@ /ü${var:A}", "p%40%20%2F%C3%BC%24%7Bvar%3AA%7D");
        for (text, secret) in [
            ("postgres://app:${secret:a}@db/app", escaped),
            ("-Durl=jdbc:postgresql://db/app?password=${secret:a}", escaped),
            ("${secret:a}", raw),
            ("${secret:a}/path", raw),
            ("url=http://db password=${secret:a}", raw),
            ("Endpoint=sb://bus/;Key=${secret:a}", raw),
            ("{\"url\":\"http://db\",\"key\":\"${secret:a}\"}", raw),
        ] {
            assert_eq!(rendered(text), text.replace("${secret:a}", secret));
        }
        assert_eq!(rendered("a://${secret:a}:${secret:b}@c"), format!("a://{escaped}:{escaped}@c"));
        assert_eq!(rendered("${var:API_URL}/?key=${secret:a}"), format!("http://api/?key={escaped}"));
        assert_eq!(rendered("https://${secret:a:raw} ${secret:a:url}"), format!("https://{raw} {escaped}"));
    }

    #[test]
    fn other_dollar_signs_are_text() {
        for text in ["", "$", "$$", "a$b", "${HOME}", "$${A}", "${A:-b}", "${env:A}", "$2y$10$abc", "${"] {
            assert_eq!(text.parse::<VariableTemplate>().unwrap().as_text(), Some(text));
        }
        assert_eq!(rendered("$${secret:a} $${var:"), "${secret:a} ${var:");
        assert_eq!(rendered("$$${var:A}"), "$http://api");
    }

    #[test]
    fn broken_references_are_refused() {
        let error = |text: &str| text.parse::<VariableTemplate>().unwrap_err();
        assert_eq!(error("${secret:a"), TemplateError::Unclosed);
        assert_eq!(error("${secret:}"), TemplateError::Secret(NameError::Secret));
        assert_eq!(error("${secret:a:hex}"), TemplateError::Encoding);
        assert_eq!(error("${var:a b}"), TemplateError::Variable);
        assert_eq!(error(&"${var:A}".repeat(17)), TemplateError::TooMany);
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_back(text in r"(\$|\{secret:a\}|\{var:|\}|ü|a){0,12}") {
            let literal: VariableTemplate = VariableTemplate::literal(&text).to_string().parse().unwrap();
            prop_assert_eq!(literal.as_text(), Some(text.as_str()));
            if let Ok(template) = text.parse::<VariableTemplate>() {
                prop_assert_eq!(template.to_string(), text);
            }
        }
    }
}
