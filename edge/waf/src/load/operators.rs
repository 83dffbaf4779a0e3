//! Reads operators, and the files that they name.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use ipnet::IpNet;

use super::syntax::{self, template};
use super::{Problem, files};
use crate::rule::operator::{self, Operator, Phrases};

/// Several rules use the same long lists.
pub(super) type PhraseFiles = HashMap<PathBuf, Arc<Phrases>>;

/// Whether the operator is negated, and the operator.
pub(super) fn parse(text: &str, folder: &Path, known: &mut PhraseFiles) -> Result<(bool, Operator), Problem> {
    let (is_negated, text) = text.strip_prefix('!').map_or((false, text), |text| (true, text.trim_start()));
    let (name, argument) = match text.strip_prefix('@') {
        Some(text) => {
            text.split_once([' ', '\t']).map_or((text, ""), |(name, rest)| (name, rest.trim_start()))
        }
        None => ("rx", text),
    };
    let operator = match name.to_ascii_lowercase().as_str() {
        "rx" if syntax::first_macro(argument).is_some() => {
            Operator::PatternWithMacros(template(argument)?, Mutex::default())
        }
        "rx" => Operator::Pattern(syntax::pattern(argument)?.into()),
        "pm" => Operator::Phrases(phrases(argument.split_whitespace())?),
        "pmf" | "pmfromfile" => Operator::Phrases(phrases_of_files(folder, argument, known)?),
        "ipmatch" => networks(argument.split(','))?,
        "ipmatchf" | "ipmatchfromfile" => networks(entries(&data(folder, argument)?))?,
        "streq" => Operator::Text(template(argument)?, |value, argument| value == argument),
        "beginswith" => Operator::Text(template(argument)?, <[u8]>::starts_with),
        "endswith" => Operator::Text(template(argument)?, <[u8]>::ends_with),
        "contains" | "strmatch" => Operator::Text(template(argument)?, operator::contains),
        "containsword" => Operator::Text(template(argument)?, operator::contains_word),
        "within" => Operator::Text(template(argument)?, |value, list| operator::contains(list, value)),
        "eq" => Operator::Number(template(argument)?, Ordering::is_eq),
        "ge" => Operator::Number(template(argument)?, Ordering::is_ge),
        "gt" => Operator::Number(template(argument)?, Ordering::is_gt),
        "le" => Operator::Number(template(argument)?, Ordering::is_le),
        "lt" => Operator::Number(template(argument)?, Ordering::is_lt),
        "detectsqli" => Operator::SqlInjection,
        "detectxss" => Operator::ScriptInjection,
        "validateurlencoding" => Operator::Check(operator::has_bad_url_escape),
        "validateutf8encoding" => Operator::Check(|value| str::from_utf8(value).is_err()),
        "validatebyterange" => {
            let mut allowed = Box::new([false; 256]);
            syntax::ranges::<u8>(argument)?
                .into_iter()
                .flatten()
                .for_each(|byte| allowed[usize::from(byte)] = true);
            Operator::BytesOutside(allowed)
        }
        "unconditionalmatch" => Operator::Always,
        "nomatch" => Operator::Check(|_| false),
        _ => return Err(Problem::Unsupported(format!("the operator @{name} is not supported"))),
    };
    Ok((is_negated, operator))
}

fn data(folder: &Path, names: &str) -> Result<String, Problem> {
    let read = |name| {
        let file = folder.join(name);
        files::text(&file).map_err(|problem| Problem::Wrong(format!("{}: {problem}", file.display())))
    };
    Ok(names.split_whitespace().map(read).collect::<Result<Vec<_>, _>>()?.join("\n"))
}

fn entries(data: &str) -> impl Iterator<Item = &str> {
    data.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn phrases_of_files(folder: &Path, names: &str, known: &mut PhraseFiles) -> Result<Arc<Phrases>, Problem> {
    let key = folder.join(names);
    if !known.contains_key(&key) {
        known.insert(key.clone(), phrases(entries(&data(folder, names)?))?);
    }
    Ok(known[&key].clone())
}

fn phrases<'a>(phrases: impl Iterator<Item = &'a str>) -> Result<Arc<Phrases>, Problem> {
    let built = Phrases::new(&phrases.collect::<Vec<_>>());
    built.map(Arc::new).map_err(|error| Problem::Unsupported(error.to_string()))
}

fn networks<'a>(texts: impl Iterator<Item = &'a str>) -> Result<Operator, Problem> {
    let network = |text: &str| {
        let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        network
            .map_err(|_| Problem::Wrong(format!("`{text:.60}` is no network; write it like 203.0.113.0/24")))
    };
    let networks = texts.map(str::trim).map(network).collect::<Result<_, _>>()?;
    Ok(Operator::Networks(IpNet::aggregate(&networks)))
}
