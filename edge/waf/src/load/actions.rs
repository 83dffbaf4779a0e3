//! Reads the actions of a rule.

use super::Problem;
use super::syntax::{self, template};
use crate::body::Processor;
use crate::platform;
use crate::rule::{Assignment, Change, Control, Disruption, Engine, Link, Rule};
use crate::transform::Transform;
use crate::variables::Collection;

/// They are read elsewhere, or have no bearing on a verdict.
const INERT: &str = "id phase chain accuracy auditlog noauditlog initcol logdata maturity rev severity status ver \
                     xmlns setenv expirevar";

/// Names in lower case, with their values.
#[derive(Default)]
pub(super) struct Actions(Vec<(String, String)>);

impl Actions {
    pub(super) fn parse(text: &str) -> Result<Self, Problem> {
        let mut actions = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let (name, after) = rest.split_at(rest.find([':', ',']).unwrap_or(rest.len()));
            let after = after.strip_prefix(':').unwrap_or(after).trim_start();
            let (value, after) = match after.strip_prefix('\'') {
                Some(quoted) => {
                    let end = quoted.match_indices('\'').find(|(at, _)| !quoted[..*at].ends_with('\\'));
                    let unclosed =
                        || Problem::Wrong(format!("the quote after `{name}:` isn't closed; close it"));
                    let (end, _) = end.ok_or_else(unclosed)?;
                    (&quoted[..end], &quoted[end + 1..])
                }
                None => after.split_once(',').map_or((after, ""), |(value, after)| (value.trim_end(), after)),
            };
            actions.push((name.trim().to_ascii_lowercase(), value.replace("\\'", "'")));
            rest = after.trim_start_matches([',', ' ', '\t']);
        }
        Ok(Self(actions))
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.value(name).is_some()
    }

    pub(super) fn id(&self) -> Result<u32, Problem> {
        let missing = || Problem::Wrong("the rule has no id; give it one, such as `id:1000`".into());
        syntax::number(self.value("id").ok_or_else(missing)?)
    }

    pub(super) fn phase(&self) -> Result<usize, Problem> {
        match self.value("phase") {
            None | Some("request") => Ok(2),
            Some("response") => Ok(4),
            Some("logging") => Ok(5),
            Some(phase @ ("1" | "2" | "3" | "4" | "5")) => syntax::number(phase),
            Some(phase) => Err(Problem::Wrong(format!("there is no phase {phase:.40}; write 1 or 2"))),
        }
    }

    pub(super) fn apply(&self, rule: &mut Rule, link: &mut Link, defaults: &Self) -> Result<(), Problem> {
        for (name, value) in &self.0 {
            match name.as_str() {
                _ if let Some(disruption) = disruption(name, value) => rule.disruption = disruption,
                "block" => {
                    let default = defaults.0.iter().find_map(|(name, value)| disruption(name, value));
                    rule.disruption = default.unwrap_or_default();
                }
                "msg" => rule.message = without_macros(value),
                "tag" => rule.tags.push(value.clone()),
                "log" | "nolog" => rule.is_quiet = name == "nolog",
                "skip" => rule.skip = syntax::number(value)?,
                "skipafter" => rule.skip_after = Some(value.clone()),
                "capture" => link.captures = true,
                "multimatch" => link.tests_each_stage = true,
                "t" if value == "none" => link.transforms.clear(),
                "t" => link.transforms.push(Transform::named(value).ok_or_else(|| unsupported(name, value))?),
                "setvar" => link.assignments.extend(assignment(rule, value)?),
                "ctl" => link.controls.extend(control(value)?),
                _ if INERT.split(' ').any(|inert| inert == name) => {}
                _ => return Err(unsupported(name, value)),
            }
        }
        Ok(())
    }

    fn value(&self, wanted: &str) -> Option<&str> {
        self.0.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str())
    }
}

fn unsupported(name: &str, value: &str) -> Problem {
    let colon = if value.is_empty() { "" } else { ":" };
    Problem::Unsupported(format!("the action {name}{colon}{value} is not supported"))
}

fn disruption(name: &str, value: &str) -> Option<Disruption> {
    match (name, value) {
        ("pass", _) => Some(Disruption::Pass),
        ("deny" | "drop" | "redirect", _) => Some(Disruption::Deny),
        ("allow", "phase") => Some(Disruption::AllowPhase),
        ("allow", _) => Some(Disruption::Allow),
        _ => None,
    }
}

/// A macro could bring a secret into the log.
fn without_macros(mut rest: &str) -> String {
    let mut text = String::new();
    while let Some((before, _, after)) = syntax::first_macro(rest) {
        text.extend([before, "..."]);
        rest = after;
    }
    (text + rest).replace(" (...)", "")
}

fn assignment(rule: &Rule, text: &str) -> Result<Option<Assignment>, Problem> {
    let expanded = text.replace("%{rule.id}", &rule.id.to_string()).replace("%{rule.msg}", &rule.message);
    let (variable, value) = expanded.split_once('=').unwrap_or((&expanded, "1"));
    let variable = variable.to_ascii_lowercase();
    let (collection, name) =
        variable.trim_start_matches('!').split_once('.').ok_or_else(|| unsupported("setvar", text))?;
    // Rules that would read it are skipped and named. Those that only write still find what they look for.
    if syntax::is_persistent(collection) {
        return Ok(None);
    }
    if syntax::collection(collection)? != Collection::Transaction {
        return Err(unsupported("setvar", text));
    }
    if platform::is_tuned(name) {
        return Ok(None);
    }
    let change = match value.split_at_checked(1) {
        _ if variable.starts_with('!') => Change::Remove,
        Some(("+", amount)) => Change::Add { sign: 1, amount: template(amount)? },
        Some(("-", amount)) => Change::Add { sign: -1, amount: template(amount)? },
        _ => Change::Set(template(&platform::amend(rule.id, value))?),
    };
    Ok(Some(Assignment {
        name: template(name)?,
        slot: None,
        change,
        score_level: platform::score_level(name),
    }))
}

fn control(text: &str) -> Result<Option<Control>, Problem> {
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    let name = name.to_ascii_lowercase();
    Ok(Some(match (name.as_str(), value.to_ascii_lowercase().as_str()) {
        ("ruleengine", "on") => Control::Engine(Engine::On),
        ("ruleengine", "off") => Control::Engine(Engine::Off),
        ("ruleengine", "detectiononly") => Control::Engine(Engine::DetectionOnly),
        ("requestbodyaccess", access @ ("on" | "off")) => Control::BodyAccess(access == "on"),
        ("requestbodyprocessor", _) if let Some(processor) = Processor::named(value) => {
            Control::Processor(processor)
        }
        ("ruleremovebyid" | "ruleremovebytag" | "ruleremovebymsg", _) => {
            Control::Remove(syntax::selection(&name, value)?)
        }
        ("ruleremovetargetbyid" | "ruleremovetargetbytag" | "ruleremovetargetbymsg", _) => {
            let (which, target) = value.split_once(';').ok_or_else(|| unsupported("ctl", text))?;
            Control::Exclude(syntax::selection(&name, which)?, syntax::target(target)?)
        }
        ("auditengine" | "auditlogparts" | "debugloglevel" | "forcerequestbodyvariable", _) => {
            return Ok(None);
        }
        _ => return Err(unsupported("ctl", text)),
    }))
}
