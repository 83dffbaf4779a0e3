//! Reads the process that podman would start in a container, so that a microVM can start it instead.

use super::engine::Engine;
use super::error::ContainerError;
use http::Method;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::process::Command;

/// The `process` of a `config.json`, as the OCI runtime specification has it. Its environment has secrets.
#[derive(Deserialize)]
pub(crate) struct OciProcess {
    args: Vec<String>,
    #[serde(default)]
    env: Vec<String>,
    pub cwd: PathBuf,
    pub user: OciUser,
}

/// The ids of a process within its container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OciUser {
    pub uid: u32,
    pub gid: u32,
    #[serde(default)]
    pub additional_gids: Vec<u32>,
}

#[derive(Deserialize)]
struct OciConfig {
    process: OciProcess,
}

impl OciProcess {
    /// The container must be initialized.
    pub(crate) async fn read(engine: &Engine, container: &str) -> Result<Self, ContainerError> {
        let facts = engine.ask_podman(Method::GET, &format!("/containers/{container}/json"), None).await?;
        let file = facts["OCIConfigPath"]
            .as_str()
            .ok_or_else(|| engine.broken("it names no OCIConfigPath"))?
            .to_owned();
        super::blocking(move || Ok(serde_json::from_slice::<OciConfig>(&std::fs::read(file)?)?.process)).await
    }

    /// The command for a microVM's launcher, which looks its program up in the guest.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(self.args.first().map_or("", String::as_str));
        command.args(self.args.iter().skip(1)).current_dir("/");
        command.env_clear().envs(self.env.iter().filter_map(|entry| entry.split_once('=')));
        command
    }
}
