//! Makes a rule set of directives. What is wrong fails the load; what this engine can't do is skipped and named.

mod actions;
mod files;
mod operators;
mod prepare;
mod syntax;

use std::collections::HashMap;
use std::path::Path;

use self::actions::Actions;
use self::files::Directive;
use self::operators::PhraseFiles;
use crate::limit::Budget;
use crate::rule::{Link, Piece, Rule, Step};
use crate::{RuleSet, platform};

pub(crate) const DEBIAN_RULES: &str = "/usr/share/modsecurity-crs/owasp-crs.load";
/// How the names of directives start that configure ModSecurity itself. Here those are the edge's matter.
const SETTINGS: &str = "secargument secaudit seccollection seccomponent secconn seccookie secdata secdebug secgeo \
                        sechttpbl secpcre secrequestbody secresponsebody secruleengine secserver secstatus sectmp \
                        secunicode secupload secwebapp secxml secparsexml";

#[derive(Debug, thiserror::Error)]
#[error("{place}: {problem}")]
pub struct LoadError {
    /// A file, with a line if there is one.
    place: String,
    problem: String,
}

enum Problem {
    Wrong(String),
    Unsupported(String),
}

#[derive(Default)]
struct Loader {
    phases: [Vec<Step>; 2],
    defaults: [Actions; 2],
    /// Where each rule is.
    places: HashMap<u32, String>,
    phrase_files: PhraseFiles,
    skipped: Vec<String>,
}

pub(crate) fn load(path: Option<&Path>) -> Result<RuleSet, LoadError> {
    if path.is_none() && !Path::new(DEBIAN_RULES).exists() {
        let problem = "there are no rules; run `apt install modsecurity-crs`, or name a folder of rules";
        return Err(LoadError::new(DEBIAN_RULES, problem));
    }
    let path = path.unwrap_or_else(|| Path::new(DEBIAN_RULES));
    let mut loader = Loader::default();
    for chain in files::read(path)?.chunk_by(|directive, _| is_chained(directive)) {
        let place = chain[0].place();
        match loader.take(chain) {
            Ok(()) => {}
            Err(Problem::Wrong(problem)) => return Err(LoadError { place, problem }),
            Err(Problem::Unsupported(why)) => {
                let id = parts(&chain[0]).and_then(|(_, _, actions)| actions.id());
                let what = id.map_or_else(|_| chain[0].name.clone(), |id| format!("rule {id}"));
                loader.skipped.push(format!("{what} ({place}): {why}"));
            }
        }
    }
    loader.finish(path)
}

impl LoadError {
    fn new(place: impl ToString, problem: impl Into<String>) -> Self {
        Self { place: place.to_string(), problem: problem.into() }
    }
}

impl Loader {
    fn take(&mut self, chain: &[Directive]) -> Result<(), Problem> {
        let name = chain[0].name.to_ascii_lowercase();
        match (name.as_str(), &chain[0].arguments[..]) {
            ("secrule" | "secaction", _) => self.add_rule(chain)?,
            ("secmarker", [marker]) => {
                self.phases.iter_mut().for_each(|steps| steps.push(Step::Marker(marker.clone())))
            }
            ("secdefaultaction", [actions]) => {
                let actions = Actions::parse(actions)?;
                if let Some(defaults) = self.defaults.get_mut(actions.phase()? - 1) {
                    *defaults = actions;
                }
            }
            ("secruleremovebyid" | "secruleremovebytag" | "secruleremovebymsg", which @ [_, ..]) => {
                let (selection, budget) = (syntax::selection(&name, &which.join(" "))?, Budget::new(0));
                for steps in &mut self.phases {
                    steps.retain(|step| !matches!(step, Step::Rule(rule) if selection.takes(rule, &budget)));
                }
            }
            (
                "secruleupdatetargetbyid" | "secruleupdatetargetbytag" | "secruleupdatetargetbymsg",
                [which, targets],
            ) => {
                self.update(&name, which, |_, link, _| syntax::add_targets(link, targets))?;
            }
            ("secruleupdateactionbyid", [which, actions]) => {
                let actions = Actions::parse(actions)?;
                self.update(&name, which, |rule, link, defaults| actions.apply(rule, link, defaults))?;
            }
            ("secrulescript" | "secremoterules", _) => {
                return Err(Problem::Unsupported("it is not supported".into()));
            }
            _ if SETTINGS.split(' ').any(|setting| name.starts_with(setting)) => {}
            (_, arguments) => {
                let (name, count) = (&chain[0].name, arguments.len());
                return Err(Problem::Wrong(format!(
                    "`{name:.40}` with {count} arguments is no directive; check its spelling and quotes, and \
                     whether the line before lacks a `\\`"
                )));
            }
        }
        Ok(())
    }

    fn add_rule(&mut self, chain: &[Directive]) -> Result<(), Problem> {
        let links = chain.iter().map(parts).collect::<Result<Vec<_>, _>>()?;
        let (id, phase) = (links[0].2.id()?, links[0].2.phase()?);
        if chain.last().is_some_and(is_chained) || links[1..].iter().any(|(_, _, actions)| actions.has("id"))
        {
            return Err(Problem::Wrong(
                "no SecRule without an id follows `chain`; add one, or remove it".into(),
            ));
        }
        if let Some(place) = self.places.insert(id, chain[0].place())
            && self.rules().any(|rule| rule.id == id)
        {
            return Err(Problem::Wrong(format!(
                "the rule at {place} has the id {id} too; change one of them"
            )));
        }
        if id == platform::SETUP_CHECK_RULE && !self.is_set_up() {
            return Err(Problem::Wrong(
                "the Core Rule Set needs its crs-setup.conf; put it beside the rules".into(),
            ));
        }
        let Some(defaults) = self.defaults.get(phase - 1) else {
            let why = Problem::Unsupported("it is about responses, and only requests are inspected".into());
            return if platform::CORE_RULES.contains(&id) { Ok(()) } else { Err(why) };
        };
        let mut rule = Rule { id, ..Rule::default() };
        for (directive, (targets, operator, actions)) in chain.iter().zip(links) {
            let mut link = Link::default();
            syntax::add_targets(&mut link, targets)?;
            (link.is_negated, link.operator) =
                operators::parse(operator, directive.folder(), &mut self.phrase_files)?;
            // Only the first link says what the rule does.
            let owner = if rule.links.is_empty() { &mut rule } else { &mut Rule::default() };
            defaults.apply(owner, &mut link, defaults)?;
            actions.apply(owner, &mut link, defaults)?;
            rule.links.push(link);
        }
        platform::spare_harmless(&mut rule);
        self.phases[phase - 1].push(Step::Rule(rule));
        Ok(())
    }

    fn update(
        &mut self,
        directive: &str,
        which: &str,
        change: impl Fn(&mut Rule, &mut Link, &Actions) -> Result<(), Problem>,
    ) -> Result<(), Problem> {
        let selection = syntax::selection(directive, which)?;
        let budget = Budget::new(usize::MAX);
        for (steps, defaults) in self.phases.iter_mut().zip(&self.defaults) {
            for step in steps {
                if let Step::Rule(rule) = step
                    && selection.takes(rule, &budget)
                {
                    let mut link = std::mem::take(&mut rule.links[0]);
                    let outcome = change(rule, &mut link, defaults);
                    rule.links[0] = link;
                    outcome?;
                }
            }
        }
        Ok(())
    }

    fn rules(&self) -> impl Iterator<Item = &Rule> {
        self.phases.iter().flatten().filter_map(|step| match step {
            Step::Rule(rule) => Some(rule),
            Step::Marker(_) => None,
        })
    }

    fn is_set_up(&self) -> bool {
        let mut assignments = self.rules().flat_map(|rule| &rule.links).flat_map(|link| &link.assignments);
        assignments.any(|it| matches!(&it.name.0[..], [Piece::Text(name)] if name == b"crs_setup_version"))
    }

    fn finish(mut self, path: &Path) -> Result<RuleSet, LoadError> {
        if self.rules().next().is_none() {
            let why = self.skipped.first().map_or("put them into files named *.conf", String::as_str);
            return Err(LoadError::new(
                path.display(),
                format!("there are no rules that can be used; {why}"),
            ));
        }
        // A jump to nowhere would pass over all rules that follow.
        for steps in &self.phases {
            for (index, step) in steps.iter().enumerate() {
                if let Step::Rule(Rule { id, skip_after: Some(wanted), .. }) = step
                    && !steps[index..]
                        .iter()
                        .any(|step| matches!(step, Step::Marker(marker) if marker == wanted))
                {
                    let problem = format!("the rule skips to nowhere; add `SecMarker {wanted}` after it");
                    return Err(LoadError::new(&self.places[id], problem));
                }
            }
        }
        let judges_score = self.places.contains_key(platform::JUDGING_RULES.start());
        let (slots, literals) = prepare::prepare(&mut self.phases);
        Ok(RuleSet { phases: self.phases, slots, literals, judges_score, skipped: self.skipped })
    }
}

fn is_chained(directive: &Directive) -> bool {
    parts(directive).is_ok_and(|(_, _, actions)| actions.has("chain"))
}

/// Variables, operator and actions.
fn parts(directive: &Directive) -> Result<(&str, &str, Actions), Problem> {
    match (directive.name.to_ascii_lowercase().as_str(), &directive.arguments[..]) {
        ("secaction", [actions]) => Ok(("REQUEST_METHOD", "@unconditionalMatch", Actions::parse(actions)?)),
        ("secrule", [targets, operator]) => Ok((targets, operator, Actions::default())),
        ("secrule", [targets, operator, actions]) => Ok((targets, operator, Actions::parse(actions)?)),
        _ => Err(Problem::Wrong(
            r#"write a rule, and each link of a chain, as SecRule VARIABLES "OPERATOR" "ACTIONS""#.into(),
        )),
    }
}
