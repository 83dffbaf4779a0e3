//! Runs a container as an instance would have it, to find out whether the engine works.

use super::error::ContainerError;
use super::user_ranges::SPARE_RANGE;
use super::{ContainerEnvironment, Containers, LocalImage, Mount};
use atoll_bundle_replica::ProgressReporter;
use atoll_model::ServiceSpec;
use atoll_model::container::ContainerSpec;
use http::Method;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Signals another process, as PostgreSQL does for a checkpoint, and reports the result in the volume.
const SCRIPT: &str = "if (kill -CONT 1); then echo delivered; else echo refused; fi >/volume/signal";

impl Containers {
    /// Checks that the engine answers.
    pub(crate) async fn ping(&self) -> Result<(), String> {
        let engine = self.engine().map_err(|error| error.to_string())?;
        engine
            .ask(Method::GET, "/containers/json?limit=1", None)
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    }

    /// Runs the image in `layout`, which has a shell, with `volume`, which does not exist yet. Then removes the container.
    pub(crate) async fn probe(&self, name: &str, layout: &Path, volume: &Path) -> Result<(), String> {
        let container = ContainerSpec { read_only: Some(false), ..ContainerSpec::default() };
        let spec = ServiceSpec {
            run: ["/bin/sh", "-c", SCRIPT].map(String::from).into(),
            container,
            ..ServiceSpec::default()
        };
        let progress = ProgressReporter::new(String::new());
        let image = self.fetch_image("", &spec, layout, async { Ok(String::new()) }, &progress).await;
        let image = image.map_err(|error| error.to_string())?;
        let status = self.run_to_end(name, (&spec, &image), volume).await;
        self.remove(name).await;
        if let Ok(engine) = self.engine() {
            let _swept_later =
                engine.ask(Method::DELETE, &format!("/images/{}", image.reference), None).await;
        }
        let status = status.map_err(|error| error.to_string())?;
        match fs::read_to_string(volume.join("signal")).unwrap_or_default().trim() {
            "delivered" => Ok(()),
            "refused" => Err(
                "a container's processes can't signal each other, so databases would fail; with AppArmor, \
                              podman needs the runtime runc, not crun"
                    .to_owned(),
            ),
            _ => Err(format!("a container exited with status {status}, and did not write to its volume")),
        }
    }

    async fn run_to_end(
        &self,
        name: &str,
        (spec, image): (&ServiceSpec, &LocalImage),
        volume: &Path,
    ) -> Result<u64, ContainerError> {
        let created = fs::create_dir(volume)
            .and_then(|()| fs::set_permissions(volume, fs::Permissions::from_mode(0o777)));
        created.map_err(ContainerError::Disk)?;
        let environment = ContainerEnvironment {
            mounts: vec![Mount {
                source: volume.to_owned(),
                target: "/volume".to_owned(),
                is_writable: true,
            }],
            network: "none".to_owned(),
            ..ContainerEnvironment::default()
        };
        let first_id = self.maps_users(spec, image).await?.then_some(SPARE_RANGE);
        self.create(name, (spec, image), environment, first_id).await?;
        let engine = self.engine()?;
        engine.ask(Method::POST, &format!("/containers/{name}/start"), None).await?;
        Ok(engine.wait(name).await?)
    }
}
