//! What an edge remembers of a protected app across its deploys: what its rules have refused, and what it has learned.

use super::adaptive::AppDefense;
use super::locked;
use atoll_model::protection::Adaptive;
use atoll_routing::limit::{Tenant, counter_of};
use atoll_wasm::Telemetry;
use aws_lc_rs::hmac;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

/// Maximum rules of an app that are remembered. Those of earlier deploys give way.
const RULES_MAX: usize = 64;
/// Requests that are remembered for each rule.
const RECENT_MAX: usize = 5;

/// The apps that have rules. One is forgotten with its last rule.
#[derive(Debug)]
pub(crate) struct Apps {
    known: Mutex<HashMap<String, Weak<App>>>,
    /// Has a file for each app that the adaptive defense has learned.
    pub(crate) folder: PathBuf,
}

#[derive(Debug)]
pub(crate) struct App {
    /// `org/app`.
    pub(crate) name: String,
    pub(crate) tenant: Tenant,
    /// Keys hashes. It is the same at all edges, and clients don't know it.
    pub(crate) secret: u64,
    /// Signs proof-of-work challenges.
    pub(crate) key: hmac::Key,
    learner: Mutex<Weak<AppDefense>>,
    rules: Mutex<BTreeMap<String, Tally>>,
    /// By the filter's name, with the digest of its module.
    filters: Mutex<BTreeMap<String, (String, Weak<Telemetry>)>>,
}

#[derive(Debug, Default, Serialize)]
struct Tally {
    refused: u64,
    /// Requests that a dry run or `detect` has let pass.
    noted: u64,
    recent: VecDeque<Event>,
}

/// A request that a rule objects to.
#[derive(Debug, Serialize)]
pub(crate) struct Event {
    pub(crate) at_ms: u64,
    pub(crate) request_id: String,
    pub(crate) client: IpAddr,
    /// Method and path. A query may have secrets.
    pub(crate) request: String,
    pub(crate) refused: bool,
    pub(crate) detail: String,
}

impl Apps {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self { known: Mutex::default(), folder: data_dir.join("edge-adaptive") }
    }

    /// Finds or begins an app. One of the same name with another key is another app.
    pub(crate) fn of(&self, name: String, key: &[u8]) -> Arc<App> {
        let (mut known, secret) = (locked(&self.known), counter_of(0, key));
        known.get(&name).and_then(Weak::upgrade).filter(|app| app.secret == secret).unwrap_or_else(|| {
            let key = hmac::Key::new(hmac::HMAC_SHA256, key);
            let app = Arc::new(App {
                tenant: Tenant::named(name.split('/').next().unwrap_or_default()),
                name: name.clone(),
                secret,
                key,
                learner: Mutex::default(),
                rules: Mutex::default(),
                filters: Mutex::default(),
            });
            known.insert(name, Arc::downgrade(&app));
            app
        })
    }

    /// The app's adaptive defense, from now on with these settings.
    pub(crate) fn learner(&self, app: &App, settings: &Adaptive) -> Arc<AppDefense> {
        let mut kept = locked(&app.learner);
        let known = kept.upgrade().inspect(|learner| learner.configure(settings));
        let file = || self.folder.join(format!("{:016x}", counter_of(app.secret, b"file")));
        let learner = known.unwrap_or_else(|| Arc::new(AppDefense::load(file(), settings)));
        *kept = Arc::downgrade(&learner);
        learner
    }

    /// The adaptive defenses that are on, with their apps' names.
    pub(crate) fn learners(&self) -> Vec<(String, Arc<AppDefense>)> {
        let mut known = locked(&self.known);
        known.retain(|_, app| app.strong_count() > 0);
        let of_app =
            |app: Arc<App>| locked(&app.learner).upgrade().map(|learner| (app.name.clone(), learner));
        known.values().filter_map(Weak::upgrade).filter_map(of_app).collect()
    }

    /// Sorted by name.
    pub(crate) fn all(&self) -> Vec<Arc<App>> {
        let mut apps: Vec<_> = locked(&self.known).values().filter_map(Weak::upgrade).collect();
        apps.sort_by(|a, b| a.name.cmp(&b.name));
        apps
    }

    /// What `atoll protection` shows.
    pub(crate) fn describe(&self, name: &str) -> Value {
        let Some(app) = locked(&self.known).get(name).and_then(Weak::upgrade) else {
            return json!({ "rules": {} });
        };
        let adaptive = locked(&app.learner).upgrade().map(|learner| learner.status());
        let filters = app.filters().into_iter();
        let filters: Value = filters
            .map(|(name, own)| (name, json!({ "metrics": own.metrics(), "log": own.lines() })))
            .collect();
        json!({ "rules": *locked(&app.rules), "adaptive": adaptive, "filters": filters })
    }
}

impl App {
    /// A filter's logs and metrics last as long as its module stays the same.
    pub(crate) fn filter_telemetry(&self, name: &str, digest: &str) -> Arc<Telemetry> {
        let mut filters = locked(&self.filters);
        filters.retain(|_, (_, telemetry)| telemetry.strong_count() > 0);
        let known = filters.get(name).filter(|(known, _)| known == digest);
        let telemetry = known.and_then(|(_, telemetry)| telemetry.upgrade()).unwrap_or_default();
        filters.insert(name.to_owned(), (digest.to_owned(), Arc::downgrade(&telemetry)));
        telemetry
    }

    pub(crate) fn filters(&self) -> Vec<(String, Arc<Telemetry>)> {
        locked(&self.filters)
            .iter()
            .filter_map(|(name, (_, telemetry))| Some((name.clone(), telemetry.upgrade()?)))
            .collect()
    }

    pub(crate) fn record(&self, rule: &str, event: Event) {
        let mut rules = locked(&self.rules);
        if rules.len() >= RULES_MAX && !rules.contains_key(rule) {
            let last = |tally: &Tally| tally.recent.front().map(|event| event.at_ms);
            let oldest = rules.values().map(last).min().flatten();
            rules.retain(|_, tally| last(tally) > oldest);
        }
        let tally = rules.entry(rule.to_owned()).or_default();
        *(if event.refused { &mut tally.refused } else { &mut tally.noted }) += 1;
        tally.recent.truncate(RECENT_MAX - 1);
        tally.recent.push_front(event);
    }
}
