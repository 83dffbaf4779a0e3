//! The firewall's rule set, and the settings with which an app applies it.

use atoll_model::protection::{FirewallMode, FirewallRule};
use atoll_process::text::chain;
use atoll_waf::{Request, RuleSet, Tuning, Verdict};
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;
use tracing::{info, warn};

/// The rule set. An operator's own is loaded at the start, so that a mistake in it shows then. Debian's is loaded once an
/// app wants it.
#[derive(Debug)]
pub(crate) struct Engine {
    rules: OnceLock<Result<RuleSet, String>>,
    wanted: Once,
}

fn load(path: Option<&Path>) -> Result<RuleSet, String> {
    let rules = RuleSet::load(path)
        .map_err(|error| format!("the firewall's rules can't be loaded: {}", chain(&error)))?;
    rules.skipped().iter().for_each(|why| warn!(why, "a rule of the firewall is left out"));
    info!(rules = rules.len(), "the firewall's rules are loaded");
    Ok(rules)
}

impl Engine {
    pub(crate) fn open(path: Option<&Path>) -> Result<Self, String> {
        let own = path.map(|path| load(Some(path))).transpose()?;
        Ok(Self { rules: own.map_or_else(OnceLock::new, |rules| Ok(rules).into()), wanted: Once::new() })
    }

    /// The rules. Blocks while they are loaded.
    pub(crate) fn rules(&self) -> Result<&RuleSet, String> {
        self.rules.get_or_init(|| load(None)).as_ref().map_err(String::clone)
    }

    /// The rules, if that needs no waiting.
    pub(crate) fn loaded(&self) -> Result<&RuleSet, String> {
        self.rules
            .get()
            .map_or_else(|| Err("the firewall's rules are not loaded yet".to_owned()), |_| self.rules())
    }
}

/// An app's settings, in the form in which they are applied.
#[derive(Debug, Clone)]
pub(crate) struct Firewall(Arc<(FirewallRule, Vec<RangeInclusive<u32>>)>);

impl Firewall {
    pub(crate) fn new(spec: &FirewallRule, engine: &Arc<Engine>) -> Self {
        if spec.mode != FirewallMode::Off {
            let loading = Arc::clone(engine);
            // Without the thread, the first request loads them.
            engine
                .wanted
                .call_once(|| drop(std::thread::Builder::new().spawn(move || drop(loading.rules()))));
        }
        Self(Arc::new((spec.clone(), spec.except.iter().map(|ids| ids.0.clone()).collect())))
    }

    pub(crate) fn is_on(&self) -> bool {
        self.0.0.mode != FirewallMode::Off
    }

    /// How much of a request's body is inspected.
    pub(crate) fn body_bytes(&self) -> u64 {
        self.0.0.body_bytes
    }

    pub(crate) fn blocks(&self) -> bool {
        self.0.0.mode == FirewallMode::Block
    }

    /// Says why a request is an attack: which rules have matched what, scrubbed.
    pub(crate) fn objection(&self, rules: &RuleSet, request: &Request<'_>) -> Option<String> {
        self.body_objection(request).or_else(|| objection_in(&rules.inspect(request, &self.tuning())))
    }

    /// Returns what [`Self::objection`] does, or `None` if that takes longer than about `time_max`.
    pub(crate) fn try_objection(
        &self,
        rules: &RuleSet,
        request: &Request<'_>,
        time_max: Duration,
    ) -> Option<Option<String>> {
        match self.body_objection(request) {
            None => rules.try_inspect(request, &self.tuning(), time_max).as_ref().map(objection_in),
            objection => Some(objection),
        }
    }

    fn body_objection(&self, request: &Request<'_>) -> Option<String> {
        (self.0.0.whole_body && !request.is_body_whole)
            .then(|| "the body is a stream, or longer than `body`".to_owned())
    }

    fn tuning(&self) -> Tuning<'_> {
        let (FirewallRule { paranoia, threshold, .. }, except) = &*self.0;
        Tuning { paranoia: *paranoia, threshold: *threshold, except }
    }
}

fn objection_in(verdict: &Verdict) -> Option<String> {
    let findings = || verdict.findings.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    verdict.blocks.then(|| format!("score {}: {}", verdict.score, findings()))
}
