//! Contexts: the platforms that the CLI can talk to. They are in
//! `$XDG_CONFIG_HOME/atoll/contexts.toml`, mode 0600, which is changed under a lock and replaced as
//! a whole.

mod session;

pub(crate) use session::{SessionFile, StoredSession, is_same_platform};

use crate::failure::{self, Exit, Failure, Outcome};
use atoll_os::{files, text};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long to wait for another process's change.
const LOCK_WAIT: Duration = Duration::from_secs(5);

/// The failure of a user who has no platform yet.
pub(crate) const NONE_SELECTED: &str = "no platform is selected";

/// Maximum length of a context's name.
pub(crate) const NAME_BYTES_MAX: usize = 40;

/// Maximum size of the file.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Context {
    /// The API's address: `https://…`, or `http://…` on loopback. Those of several control nodes have commas between them.
    pub api: String,
    /// Bearer token. A context in which a person has signed in has a session instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The only trusted CA for the API's certificate, in PEM. Without it, the machine's CAs are trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

/// The contents of the contexts file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Contexts {
    /// The context to use if none is named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
    #[serde(rename = "context")]
    pub contexts: BTreeMap<String, Context>,
}

#[derive(Debug, Clone)]
pub(crate) struct ContextsFile {
    path: PathBuf,
}

impl ContextsFile {
    /// Returns the user's contexts file.
    pub(crate) fn of_user() -> Outcome<Self> {
        let home = || match cfg!(windows) {
            true => std::env::var_os("APPDATA").map(PathBuf::from),
            false => std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".config")),
        };
        let base =
            std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).filter(|p| p.is_absolute()).or_else(home);
        let base = base.ok_or_else(|| {
            Failure::failed("cannot find the contexts file: neither XDG_CONFIG_HOME nor HOME is set")
                .fix("set HOME, or choose the platform with ATOLL_API and ATOLL_TOKEN")
        })?;
        Ok(Self::at(base.join("atoll").join("contexts.toml")))
    }

    pub(crate) fn at(path: PathBuf) -> Self {
        Self { path }
    }

    /// The folder that has the file.
    pub(crate) fn folder(&self) -> &Path {
        self.path.parent().unwrap_or_else(|| Path::new("."))
    }

    /// Reads the file. A missing file is empty.
    pub(crate) fn read(&self) -> Outcome<Contexts> {
        let text = match text::read_file(&self.path, FILE_BYTES_MAX) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Contexts::default()),
            Err(error) => return Err(failure::io(format!("cannot read {}", self.path.display()), &error)),
        };
        toml::from_str(&text).map_err(|error| {
            Failure::failed(format!("the contexts file is not valid: {}", error.message()))
                .place(self.path.display().to_string())
                .fix("correct the file, or remove it and add the contexts again")
        })
    }

    /// Reads the file, applies `edit` and writes it back, under a lock.
    pub(crate) fn change<T>(&self, edit: impl FnOnce(&mut Contexts) -> Outcome<T>) -> Outcome<T> {
        let folder = self.folder();
        files::private_dir(folder)
            .map_err(|error| failure::io(format!("cannot create {}", folder.display()), &error))?;
        let _lock = self.lock()?;
        let mut contexts = self.read()?;
        let answer = edit(&mut contexts)?;
        let text = toml::to_string(&contexts).map_err(|error| Failure::failed(error.to_string()))?;
        files::write_atomic(&self.path, text.as_bytes(), 0o600)
            .map_err(|error| failure::io(format!("cannot write {}", self.path.display()), &error))?;
        Ok(answer)
    }

    fn lock(&self) -> Outcome<files::FileLock> {
        let path = self.path.with_extension("lock");
        let until = Instant::now() + LOCK_WAIT;
        loop {
            match files::lock(&path) {
                Ok(lock) => return Ok(lock),
                // Changes take milliseconds, so the lock is free again soon.
                Err(files::LockError::Held { .. }) if Instant::now() < until => {
                    std::thread::sleep(Duration::from_millis(10));
                }
                Err(error) => return Err(Failure::failed(error.to_string())),
            }
        }
    }
}

/// The selected platform, and its name in messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SelectedContext {
    /// The context's name, or `ATOLL_API`.
    pub name: String,
    pub context: Context,
}

/// How the user selected a platform.
#[derive(Debug, Clone, Default)]
pub(crate) struct ContextSelection {
    /// `--context`.
    pub flag: Option<String>,
    /// `ATOLL_CONTEXT`.
    pub variable: Option<String>,
    /// `ATOLL_API`.
    pub api: Option<String>,
    /// `ATOLL_TOKEN`.
    pub token: Option<String>,
    /// Contents of the file that `ATOLL_CA` names.
    pub ca: Option<String>,
}

impl ContextSelection {
    /// Whether the environment is enough to reach the platform, so that no contexts file is needed.
    pub(crate) fn is_complete(&self) -> bool {
        let plain = |api: &String| api.starts_with("http://");
        self.flag.is_none() && self.api.as_ref().is_some_and(|api| self.ca.is_some() || plain(api))
    }

    /// Selects the platform: `--context`, else `ATOLL_API`, else `ATOLL_CONTEXT`, else the current
    /// context. `ATOLL_TOKEN` and `ATOLL_CA` override the context's token and CA.
    pub(crate) fn resolve(&self, contexts: &Contexts) -> Outcome<SelectedContext> {
        if let (None, Some(api)) = (&self.flag, &self.api) {
            let ca = self.ca.clone().or_else(|| pinned_for(api, contexts));
            let context = Context { api: api.clone(), token: self.token.clone(), ca };
            return Ok(SelectedContext { name: "ATOLL_API".to_owned(), context });
        }
        let name = self.flag.as_ref().or(self.variable.as_ref()).or(contexts.current.as_ref()).ok_or_else(|| {
            Failure::new(Exit::Usage, NONE_SELECTED)
                .fix("start one with `atoll dev`, sign in to one with `atoll login`, select one with `atoll context use NAME`, or set ATOLL_API and ATOLL_TOKEN")
        })?;
        let mut context = contexts.contexts.get(name).cloned().ok_or_else(|| unknown(name, contexts))?;
        if self.token.is_some() {
            context.token.clone_from(&self.token);
        }
        if self.ca.is_some() {
            context.ca.clone_from(&self.ca);
        }
        Ok(SelectedContext { name: name.clone(), context })
    }
}

/// Returns the CA that a context pins for the same address.
fn pinned_for(api: &str, contexts: &Contexts) -> Option<String> {
    let same = |context: &&Context| context.api.trim_end_matches('/') == api.trim_end_matches('/');
    contexts.contexts.values().find(same).and_then(|context| context.ca.clone())
}

/// Checks the name of a new context.
pub(crate) fn check_name(name: &str) -> Outcome {
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
    match (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        true => Ok(()),
        false => {
            Err(Failure::usage("a context's name must consist of 1 to 40 letters, digits, `-`, `_` and `.`"))
        }
    }
}

/// The failure for an unknown context.
pub(crate) fn unknown(name: &str, contexts: &Contexts) -> Failure {
    let known: Vec<&str> = contexts.contexts.keys().map(String::as_str).collect();
    let fix = if known.is_empty() {
        "add one with `atoll context add`, or start one with `atoll dev`".to_owned()
    } else {
        format!("the contexts are {}", known.join(", "))
    };
    Failure::usage(format!("there is no context `{}`", crate::out::harmless(name))).fix(fix)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn context(api: &str) -> Context {
        Context { api: api.to_owned(), token: Some("t".to_owned()), ca: None }
    }

    #[test]
    fn a_change_is_kept_and_private() {
        let folder = tempfile::tempdir().unwrap();
        let file = ContextsFile::at(folder.path().join("atoll/contexts.toml"));
        assert_eq!(file.read().unwrap(), Contexts::default());
        file.change(|contexts| {
            contexts.contexts.insert("dev".to_owned(), context("http://127.0.0.1:1"));
            contexts.current = Some("dev".to_owned());
            Ok(())
        })
        .unwrap();
        assert_eq!(file.read().unwrap().current.as_deref(), Some("dev"));
        assert_eq!(std::fs::metadata(&file.path).unwrap().permissions().mode() & 0o777, 0o600);
        let refused: Outcome = file.change(|contexts| {
            contexts.contexts.clear();
            Err(Failure::failed("no"))
        });
        assert!(refused.is_err());
        assert_eq!(file.read().unwrap().contexts.len(), 1);
    }

    #[test]
    fn changes_at_the_same_time_are_all_kept() {
        let folder = tempfile::tempdir().unwrap();
        let file = ContextsFile::at(folder.path().join("contexts.toml"));
        std::thread::scope(|scope| {
            for i in 0..8 {
                let file = file.clone();
                scope.spawn(move || {
                    file.change(|contexts| {
                        contexts.contexts.insert(format!("c{i}"), context("http://127.0.0.1:1"));
                        Ok(())
                    })
                    .unwrap();
                });
            }
        });
        assert_eq!(file.read().unwrap().contexts.len(), 8);
    }

    #[test]
    fn a_broken_file_is_not_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let file = ContextsFile::at(folder.path().join("contexts.toml"));
        std::fs::write(&file.path, "curent = \"x\"").unwrap();
        assert!(file.change(|_| Ok(())).unwrap_err().what.contains("not valid"));
        assert_eq!(std::fs::read_to_string(&file.path).unwrap(), "curent = \"x\"");
    }

    #[test]
    fn the_nearest_choice_wins() {
        let mut contexts = Contexts { current: Some("a".to_owned()), ..Contexts::default() };
        contexts.contexts.insert("a".to_owned(), context("http://127.0.0.1:1"));
        contexts.contexts.insert("b".to_owned(), context("http://127.0.0.1:2"));
        let name = |choice: &ContextSelection| choice.resolve(&contexts).map(|chosen| chosen.name);
        assert_eq!(name(&ContextSelection::default()).unwrap(), "a");
        let variable = ContextSelection { variable: Some("b".to_owned()), ..ContextSelection::default() };
        assert_eq!(name(&variable).unwrap(), "b");
        let api = ContextSelection { api: Some("http://127.0.0.1:3".to_owned()), ..variable };
        assert_eq!(name(&api).unwrap(), "ATOLL_API");
        let flag = ContextSelection { flag: Some("a".to_owned()), token: Some("u".to_owned()), ..api };
        let chosen = flag.resolve(&contexts).unwrap();
        assert_eq!((chosen.name.as_str(), chosen.context.token.as_deref()), ("a", Some("u")));
        let pinned = ContextSelection { ca: Some("pem".to_owned()), ..flag };
        assert_eq!(pinned.resolve(&contexts).unwrap().context.ca.as_deref(), Some("pem"));
        let wrong = ContextSelection { flag: Some("c".to_owned()), ..ContextSelection::default() };
        let failure = wrong.resolve(&contexts).unwrap_err();
        assert_eq!(failure.exit, Exit::Usage);
        assert!(failure.fix.unwrap().contains("a, b"));
        assert_eq!(ContextSelection::default().resolve(&Contexts::default()).unwrap_err().exit, Exit::Usage);
    }

    #[test]
    fn the_environment_suffices_unless_a_context_may_pin_the_ca() {
        let of = |api: &str| ContextSelection { api: Some(api.to_owned()), ..ContextSelection::default() };
        assert!(of("http://127.0.0.1:3").is_complete() && !ContextSelection::default().is_complete());
        let secure = of("https://control.example:7400/");
        assert!(!secure.is_complete());
        assert!(ContextSelection { ca: Some("pem".to_owned()), ..secure.clone() }.is_complete());
        let mut contexts = Contexts::default();
        assert_eq!(secure.resolve(&contexts).unwrap().context.ca, None);
        let pinned = Context { ca: Some("pem".to_owned()), ..context("https://control.example:7400") };
        contexts.contexts.insert("c".to_owned(), pinned);
        assert_eq!(secure.resolve(&contexts).unwrap().context.ca.as_deref(), Some("pem"));
    }
}
