//! Gives programs a network namespace of their own, whose only way in and out is the instance's sidecar.

pub(crate) mod identity;

use crate::config::{Config, NetworkMode};
use crate::process::SavedProcess;
use crate::program::launched;
use atoll_model::AppName;
use atoll_process::files::write_atomic;
use atoll_process::network::capture::RESOLVER_ADDRESS;
use atoll_process::network::launcher::{CREATE, JOIN, PROBE};
use atoll_wire::node::{HostNetwork, host_network};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tracing::warn;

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
    match (config.network, engine_network(config)) {
        (NetworkMode::Isolated, Some(network)) => Err(NetworkError::ContainerNetwork(network.to_owned())),
        _ => Ok(()),
    }
}

fn engine_network(config: &Config) -> Option<&str> {
    config.container_network.as_deref().filter(|network| *network != "none")
}

/// What a host does about the networks of new instances.
#[derive(Debug, Clone, Default)]
pub(crate) struct NetworkSupport {
    mode: NetworkMode,
    /// Why it can't isolate them.
    unavailable: Option<String>,
}

impl NetworkSupport {
    /// Blocks for a moment.
    pub(crate) fn detect(config: &Config, program: &Path) -> Result<Self, NetworkError> {
        check(config)?;
        let unavailable = match config.network {
            NetworkMode::Shared => None,
            _ if engine_network(config).is_some() => Some("`host.container_network` is set".to_owned()),
            _ => obstacle(program),
        };
        match (config.network, unavailable) {
            (NetworkMode::Isolated, Some(why)) => Err(NetworkError::Unavailable(why)),
            (mode, unavailable) => {
                if let Some(why) = &unavailable {
                    warn!(
                        why,
                        "instances can't get networks of their own: they reach each other, and can bypass `egress`"
                    );
                }
                Ok(Self { mode, unavailable })
            }
        }
    }

    /// Whether a new instance is isolated, given its platform's default.
    pub(crate) const fn isolates(&self, by_default: bool) -> bool {
        match self.mode {
            NetworkMode::Auto => by_default && self.unavailable.is_none(),
            NetworkMode::Shared => false,
            NetworkMode::Isolated => true,
        }
    }

    pub(crate) fn report(&self) -> HostNetwork {
        let mode = match self.mode {
            NetworkMode::Auto => host_network::Mode::Auto,
            NetworkMode::Shared => host_network::Mode::Shared,
            NetworkMode::Isolated => host_network::Mode::Isolated,
        };
        HostNetwork { mode: mode.into(), unavailable: self.unavailable.clone().unwrap_or_default() }
    }
}

/// Why this machine can't isolate instances, if so. Tries the whole set-up with `program`, which is `atoll`: Ubuntu lets
/// a user create namespaces, and then denies their use. Blocks for a moment.
#[must_use]
pub fn obstacle(program: &Path) -> Option<String> {
    let tried = match Command::new(program).args([PROBE, "/dev/null"]).stdin(Stdio::null()).output() {
        Ok(tried) if tried.status.success() => return None,
        Ok(tried) => tried,
        Err(cause) => return Some(cause.to_string()),
    };
    match String::from_utf8_lossy(&tried.stderr).trim().trim_start_matches("atoll: ") {
        "" => Some(format!("the attempt ended with {}", tried.status)),
        why => Some(why.to_owned()),
    }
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
    fn only_a_host_that_is_told_to_isolate_fails_without_namespaces() {
        let with = |network, program: &str| {
            let support =
                NetworkSupport::detect(&Config { network, ..Config::default() }, Path::new(program));
            support.ok().map(|support| [false, true].map(|by_default| support.isolates(by_default)))
        };
        assert_eq!(with(NetworkMode::Auto, "true"), Some([false, true]));
        assert_eq!(with(NetworkMode::Auto, "false"), Some([false, false]));
        assert_eq!(with(NetworkMode::Shared, "true"), Some([false, false]));
        assert_eq!(with(NetworkMode::Isolated, "true"), Some([true, true]));
        assert_eq!(with(NetworkMode::Isolated, "false"), None);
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
