//! Gives programs a network namespace of their own, whose only way in and out is the instance's sidecar.

use crate::config::{Config, NetworkMode};
use crate::process::SavedProcess;
use crate::program::launched;
use atoll_model::AppName;
use atoll_process::files::write_atomic;
use atoll_process::network::capture::RESOLVER_ADDRESS;
use atoll_process::network::launcher::{CREATE, JOIN, PROBE};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The instance's `/etc/resolv.conf`, within its folder.
const RESOLV_CONF: &str = "resolv.conf";

/// Why a host can't isolate its instances, although it is told to.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// Containers would have a way out beside their sidecar.
    #[error("`host.container_network = \"{0}\"` leads past the sidecars: remove it")]
    ContainerNetwork(String),
    /// The machine does not allow it.
    #[error("this machine does not allow it ({0}); `host.network = \"shared\"` does without")]
    Unavailable(String),
}

/// Starts commands in an instance's network.
#[derive(Debug, Clone)]
pub(crate) struct NetworkLauncher {
    program: PathBuf,
    resolv_conf: String,
}

impl NetworkLauncher {
    /// `program` runs [`atoll_process::network::launcher`], and `folder` is the instance's.
    pub(crate) fn new(program: &Path, folder: &Path) -> Self {
        Self { program: program.to_owned(), resolv_conf: folder.join(RESOLV_CONF).display().to_string() }
    }

    /// Wraps a command, so that it gets a new network. See [`CREATE`] for its standard input.
    pub(crate) fn create(&self, command: &Command) -> Command {
        launched(command, &self.program, &[CREATE, &self.resolv_conf])
    }

    /// Wraps a command, so that it runs in the network of a process.
    pub(crate) fn join(&self, command: &Command, first: &SavedProcess) -> Command {
        let (pid, start_time) = (first.pid.to_string(), first.start_time.to_string());
        launched(command, &self.program, &[JOIN, &self.resolv_conf, &pid, &start_time])
    }
}

/// Writes the `resolv.conf` of an instance into its folder, and returns its path.
pub(crate) fn write_resolv_conf(folder: &Path, app: &AppName) -> io::Result<PathBuf> {
    let path = folder.join(RESOLV_CONF);
    let text = resolv_conf(app, &std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default());
    if std::fs::read(&path).ok().as_deref() != Some(text.as_bytes()) {
        write_atomic(&path, text.as_bytes(), 0o644)?;
    }
    Ok(path)
}

/// The app's services come before the host's own search domains.
fn resolv_conf(app: &AppName, of_host: &str) -> String {
    let search = |line: &'_ str| {
        line.strip_prefix("search").or_else(|| line.strip_prefix("domain")).map(str::to_owned)
    };
    let domains = of_host.lines().rev().find_map(search).unwrap_or_default();
    let domains: String =
        domains.split_whitespace().filter(|name| *name != ".").flat_map(|name| [" ", name]).collect();
    format!("nameserver {RESOLVER_ADDRESS}\nsearch {app}.internal{domains}\n")
}

/// Checks the settings, and changes nothing.
pub(crate) fn check(config: &Config) -> Result<(), NetworkError> {
    match (config.network, config.container_network.as_deref()) {
        (NetworkMode::Isolated, Some(network)) if network != "none" => {
            Err(NetworkError::ContainerNetwork(network.to_owned()))
        }
        _ => Ok(()),
    }
}

/// Tries the whole set-up: Ubuntu lets a user create namespaces, and then denies their use. Blocks for a moment.
pub(crate) fn probe(config: &Config, program: &Path) -> Result<(), NetworkError> {
    check(config)?;
    if config.network == NetworkMode::Shared {
        return Ok(());
    }
    let tried = Command::new(program).args([PROBE, "/dev/null"]).stdin(Stdio::null()).output();
    let tried = tried.map_err(|cause| NetworkError::Unavailable(cause.to_string()))?;
    let why = String::from_utf8_lossy(&tried.stderr);
    let failed = || NetworkError::Unavailable(why.trim().trim_start_matches("atoll: ").to_owned());
    tried.status.success().then_some(()).ok_or_else(failed)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_app_is_searched_before_the_host_s_domains() {
        let of = |host| resolv_conf(&"shop".parse().unwrap(), host);
        assert_eq!(of("nameserver 127.0.0.53\nsearch .\n"), "nameserver 198.18.0.2\nsearch shop.internal\n");
        assert!(
            of("domain a.example\nsearch b.example c.example\n")
                .ends_with("shop.internal b.example c.example\n")
        );
    }

    #[test]
    fn containers_get_no_second_way_out() {
        let with = |network: &str| Config {
            network: NetworkMode::Isolated,
            container_network: Some(network.to_owned()),
            ..Config::default()
        };
        assert!(check(&with("none")).is_ok() && check(&with("bridge")).is_err());
    }
}
