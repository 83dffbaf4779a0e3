//! Names an organization's control group in the way of the engine's cgroup driver.

use super::engine::{Engine, EngineError};
use crate::cgroups::OrgCgroups;
use http::Method;
use tokio::sync::Mutex;

/// The driver's name, once it is known: podman takes seconds to tell it.
#[derive(Debug, Default)]
pub(super) struct CgroupDriver(Mutex<Option<String>>);

impl CgroupDriver {
    /// `None` if the engine can't use the host's groups.
    pub(super) async fn parent(
        &self,
        engine: &Engine,
        cgroups: &OrgCgroups,
    ) -> Result<Option<String>, EngineError> {
        let mut driver = self.0.lock().await;
        if driver.is_none() {
            let info = engine.ask(Method::GET, "/info", None).await?;
            let is_rootless = info["SecurityOptions"].to_string().contains("rootless");
            *driver =
                Some(info["CgroupDriver"].as_str().filter(|_| !is_rootless).unwrap_or_default().to_owned());
        }
        Ok(match driver.as_deref() {
            Some("systemd") => Some(cgroups.slice.clone()),
            Some("cgroupfs") => Some(format!("/{}", cgroups.instances_path())),
            _ => None,
        })
    }

    /// After a failure: the engine may have got another driver.
    pub(super) async fn forget(&self) {
        *self.0.lock().await = None;
    }
}
