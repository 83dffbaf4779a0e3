//! Names that a manifest accepts.

use crate::Options;
use crate::app::{App, Setting};
use crate::notes::Notes;
use crate::tree::LocatedText;
use atoll_model::AppName;
use atoll_model::names::NAME_BYTES_MAX;
use std::collections::{HashMap, HashSet};

/// Maximum length of a secret's name.
const SECRET_CHARS_MAX: usize = 64;
/// Maximum length of an app's name that is made of something. Leaves room for services' names in host names.
const APP_CHARS_MAX: usize = 32;

/// Makes a name of at most `chars_max` characters, if the text has a letter.
pub(crate) fn name(text: &str, chars_max: usize) -> Option<String> {
    let text = text.to_lowercase();
    let words: Vec<&str> =
        text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let name = words.join("-");
    let mut name: String =
        name.trim_start_matches(|c: char| !c.is_ascii_lowercase()).chars().take(chars_max).collect();
    name.truncate(name.trim_end_matches('-').len());
    (!name.is_empty()).then_some(name)
}

/// Writes a signal as a manifest has it: `quit` and `3` are `SIGQUIT`.
pub(crate) fn signal(text: &str) -> Option<String> {
    const SIGNALS: [(&str, &str); 8] = [
        ("HUP", "1"),
        ("INT", "2"),
        ("QUIT", "3"),
        ("KILL", "9"),
        ("USR1", "10"),
        ("USR2", "12"),
        ("TERM", "15"),
        ("WINCH", "28"),
    ];
    let text = text.to_uppercase();
    let text = text.strip_prefix("SIG").unwrap_or(&text);
    SIGNALS
        .iter()
        .find(|(name, number)| text == *name || text == *number)
        .map(|(name, _)| format!("SIG{name}"))
}

/// Makes an app's name of any text, such as a folder's name.
#[must_use]
pub fn app_name(text: &str) -> Option<AppName> {
    name(text, APP_CHARS_MAX)?.parse().ok()
}

/// Chooses the app's name: the user's, the source's, or the fallback.
pub(crate) fn choose_app(options: &Options<'_>, said: Option<LocatedText>, notes: &mut Notes) -> AppName {
    if let Some(app) = options.app {
        return app.clone();
    }
    let Some(said) = said else { return options.fallback_app.clone() };
    let app = said
        .text
        .parse()
        .ok()
        .or_else(|| app_name(&said.text))
        .unwrap_or_else(|| options.fallback_app.clone());
    if app.as_str() != said.text {
        notes.lost(
            said.line,
            "app",
            format!("the name became `{app}`: names have a-z, 0-9 and single dashes"),
        );
    }
    app
}

/// Makes services' names, each one once.
pub(crate) struct ServiceNames {
    taken: HashSet<String>,
    chars_max: usize,
}

impl ServiceNames {
    pub(crate) fn new(app: &AppName) -> Self {
        // `<service>--<app>` is a label of a host name.
        let room = atoll_model::app::LABEL_BYTES_MAX.saturating_sub(app.as_str().len() + 2);
        Self { taken: HashSet::new(), chars_max: room.min(NAME_BYTES_MAX) }
    }

    pub(crate) fn make(&mut self, text: &str) -> String {
        let base = name(text, self.chars_max).unwrap_or_else(|| "service".to_owned());
        let mut chosen = base.clone();
        for number in 2.. {
            if self.taken.insert(chosen.clone()) {
                break;
            }
            let end = format!("-{number}");
            let kept: String = base.chars().take(self.chars_max.saturating_sub(end.len())).collect();
            chosen = format!("{}{end}", kept.trim_end_matches('-'));
        }
        chosen
    }
}

/// Names the secrets that have no name yet: `<app>-<variable>`, or `<app>-<service>-<variable>` for a service's own.
pub(crate) fn name_secrets(app: &mut App, name: &AppName) {
    let mut names = SecretNames::default();
    let services = app.services.iter().flat_map(|service| &service.env);
    for variable in app.env.iter().chain(services) {
        if let Setting::Secret(Some(known)) = &variable.value {
            names.taken.insert(known.clone(), 1);
        }
    }
    let own = |service: &str| format!("{name}-{service}");
    let envs = app.services.iter_mut().map(|service| (own(&service.name), &mut service.env));
    for (owner, env) in std::iter::once((name.to_string(), &mut app.env)).chain(envs) {
        for variable in env {
            if variable.value == Setting::Secret(None) {
                let end = variable.name.to_lowercase().replace('_', "-");
                variable.value = Setting::Secret(Some(names.make(&format!("{owner}-{end}"))));
            }
        }
    }
}

/// Makes secrets' names, each one once.
#[derive(Default)]
pub(crate) struct SecretNames {
    /// Each name with the last number that was added to it.
    taken: HashMap<String, usize>,
}

impl SecretNames {
    pub(crate) fn make(&mut self, text: &str) -> String {
        let base: String = text.chars().take(SECRET_CHARS_MAX).collect();
        let mut chosen = base.clone();
        while self.taken.contains_key(&chosen) {
            let number = self.taken.entry(base.clone()).or_insert(1);
            *number += 1;
            let end = format!("-{number}");
            let kept: String = base.chars().take(SECRET_CHARS_MAX - end.len()).collect();
            chosen = kept + &end;
        }
        self.taken.insert(chosen.clone(), 1);
        chosen
    }
}
