//! Passes a program's environment through the launchers that start it.
//!
//! Launchers run with the host's privileges, and the variables are a tenant's: `LD_PRELOAD` would load the tenant's code
//! into them. So each launcher gets the variables under names with one more prefix, and removes it for the next process.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::process::Command;

const PREFIX: &str = "ATOLL_DEFERRED_";

/// The name under which a launcher gets a variable.
#[must_use]
pub fn deferred_name(name: &OsStr) -> OsString {
    let mut deferred = OsString::from(PREFIX);
    deferred.push(name);
    deferred
}

/// The environment of the process that this launcher starts.
#[must_use]
pub fn next_environment() -> BTreeMap<OsString, OsString> {
    undefer(std::env::vars_os())
}

/// The command that this launcher becomes.
#[must_use]
pub fn next_command(program: &OsStr, arguments: &[OsString]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments).env_clear().envs(next_environment());
    command
}

/// Variables without the prefix are the host's own, or come from a host of an earlier version.
fn undefer(variables: impl Iterator<Item = (OsString, OsString)>) -> BTreeMap<OsString, OsString> {
    let mut next = BTreeMap::new();
    for (name, value) in variables {
        match name.as_bytes().strip_prefix(PREFIX.as_bytes()) {
            Some(inner) => drop(next.insert(OsStr::from_bytes(inner).to_owned(), value)),
            None => drop(next.entry(name).or_insert(value)),
        }
    }
    next
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_process_gets_a_variable_under_its_name() {
        let own = ["LD_PRELOAD", "ATOLL_DEFERRED_LD_AUDIT"]
            .map(|name| (OsString::from(name), OsString::from("a.so")));
        let outer = own.clone().map(|(name, value)| (deferred_name(&deferred_name(&name)), value));
        let inner = undefer(outer.into_iter());
        assert!(inner.keys().all(|name| name.as_bytes().starts_with(PREFIX.as_bytes())), "{inner:?}");
        assert_eq!(undefer(inner.into_iter()), own.into());
    }
}
