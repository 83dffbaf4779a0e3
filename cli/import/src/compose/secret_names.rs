//! Names the secrets that the file does not name itself.
//!
//! A secret must never take over the name of another service's: that service's instances and earlier revisions would get its
//! value. So the names depend on who uses a secret, and not on the order of the file.

use super::Draft;
use super::secret_table::{SecretTable, is_marker};
use crate::DeployedApp;
use crate::app::{Probe, Setting};
use crate::names::SecretNames;
use std::collections::{BTreeSet, HashMap, HashSet};

type Services<'d> = BTreeSet<&'d str>;

pub(super) fn settle(drafts: &[Draft], table: &mut SecretTable, deployed: &DeployedApp) {
    let mut users: HashMap<char, Services<'_>> = HashMap::new();
    for draft in drafts {
        for marker in texts(draft).flat_map(|text| text.chars()).filter(|char| is_marker(*char)) {
            users.entry(marker).or_default().insert(&draft.service.name);
        }
    }
    let services = Services::from_iter(drafts.iter().map(|draft| draft.service.name.as_str()));
    let (mut names, mut counts, mut unnamed) =
        (SecretNames::default(), HashMap::<String, usize>::new(), Vec::new());
    let mut taken = HashSet::new();
    for (marker, secret) in table.iter_mut() {
        match secret.base_name.clone().zip(users.get(&marker)) {
            Some((base, users)) => {
                *counts.entry(base.clone()).or_default() += 1;
                unnamed.push((&mut secret.name, base, users));
            }
            None => taken.extend([names.make(&secret.name)]),
        }
    }
    unnamed.retain_mut(|(name, base, users)| {
        let is_own = |(stored, before): &(&String, &BTreeSet<String>)| {
            let mut remaining =
                before.iter().map(String::as_str).filter(|user| services.contains(user)).peekable();
            is_made_of(stored, base, users)
                && remaining.peek().is_some()
                && remaining.all(|user| users.contains(user))
        };
        let kept =
            deployed.secret_users.iter().filter(is_own).find(|(stored, _)| taken.insert((*stored).clone()));
        if let Some((stored, _)) = kept {
            **name = names.make(stored);
        }
        kept.is_none()
    });
    for (name, base, users) in unnamed {
        let prefix = format!("{}-", users.first().unwrap_or(&""));
        let is_alone = counts.get(&base) == Some(&1) && !deployed.secrets.contains(&base);
        let wanted = if is_alone || base.starts_with(&prefix) { base } else { prefix + &base };
        // An unused secret of that name is the service's own, from a failed deploy or an earlier revision.
        let mut candidates = std::iter::repeat_with(|| names.make(&wanted));
        *name = candidates.find(|name| !deployed.secret_users.contains_key(name)).unwrap_or_default();
    }
}

/// Whether a stored name is `base`, perhaps with one of its users in front and a number behind.
fn is_made_of(stored: &str, base: &str, users: &Services<'_>) -> bool {
    let unnumbered = stored.rsplit_once('-').filter(|(_, number)| number.parse::<u32>().is_ok());
    let prefixes = [Some(stored), unnumbered.map(|(name, _)| name)].map(|name| name?.strip_suffix(base));
    let is_user = |prefix: &str| prefix.strip_suffix('-').is_some_and(|service| users.contains(service));
    prefixes.into_iter().flatten().any(|prefix| prefix.is_empty() || is_user(prefix))
}

/// The texts of a service that can have markers.
fn texts(draft: &Draft) -> impl Iterator<Item = &String> {
    let variables = draft.service.env.iter().filter_map(|variable| match &variable.value {
        Setting::Text(text) | Setting::SecretFile(text) | Setting::SecretMount(text) => Some(text),
        _ => None,
    });
    let checks = draft.service.checks.iter();
    let checks =
        checks.filter_map(|check| if let Probe::Exec(words) = &check.probe { Some(words) } else { None });
    variables.chain(draft.words()).chain(checks.flatten())
}
