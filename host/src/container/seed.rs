//! Gives a new volume the files and the owner that its image has at that path.
//!
//! Engines do that for their named volumes only. So a container that never runs gets one, which is bound to a folder
//! beside the volume: whatever becomes of that copy, the engine never has a volume's data to remove.

use super::engine::{Engine, EngineError};
use super::error::ContainerError;
use super::spec::Mount;
use http::Method;
use serde_json::json;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

/// The command of the container, which no image has.
const NO_PROGRAM: &str = "/atoll-seed";

/// Whether no container has had the folder: it is as the host has made it. Blocks.
pub(super) fn is_new(folder: &Path) -> io::Result<bool> {
    let facts = fs::metadata(folder)?;
    let is_untouched = facts.uid() == rustix::process::geteuid().as_raw() && facts.mode() & 0o7777 == 0o700;
    Ok(is_untouched && fs::read_dir(folder)?.next().is_none())
}

/// Fills a new volume. `name` is free for a container and a named volume.
pub(super) async fn seed(
    engine: &Engine,
    name: &str,
    image: &str,
    volume: &Mount,
) -> Result<(), ContainerError> {
    let folder = volume.source.clone();
    let staged =
        folder.with_file_name(format!(".{}.seed", folder.file_name().unwrap_or_default().to_string_lossy()));
    remove(engine, name).await?;
    let empty = staged.clone();
    super::blocking(move || {
        atoll_bundle::remove_tree(&empty)?;
        fs::create_dir(&empty)?;
        // It stays so if the image has nothing there: any user can then write.
        fs::set_permissions(&empty, Permissions::from_mode(0o777))
    })
    .await?;
    let copied = copy(engine, name, image, &staged, &volume.target).await;
    remove(engine, name).await?;
    copied.map_err(|cause| ContainerError::Seed { path: volume.target.clone(), cause })?;
    super::blocking(move || move_in(&staged, &folder)).await
}

async fn copy(engine: &Engine, name: &str, image: &str, to: &Path, path: &str) -> Result<(), EngineError> {
    let volume = json!({ "Name": name, "DriverOpts": { "type": "none", "o": "bind", "device": to } });
    engine.ask(Method::POST, "/volumes/create", Some(&volume)).await?;
    let mount = json!({ "Type": "volume", "Source": name, "Target": path });
    let container = json!({
        "Image": image, "Entrypoint": [NO_PROGRAM], "Healthcheck": { "Test": ["NONE"] },
        "HostConfig": { "NetworkMode": "none", "Mounts": [mount] },
    });
    // Docker copies now, and podman in the next step, before it looks for the program.
    engine.ask(Method::POST, &format!("/containers/create?name={name}"), Some(&container)).await?;
    match engine.initialize(name).await {
        Err(error) if !error.to_string().contains(NO_PROGRAM) => Err(error),
        _ => Ok(()),
    }
}

pub(super) async fn remove(engine: &Engine, name: &str) -> Result<(), EngineError> {
    engine.remove(name).await?;
    match engine.ask(Method::DELETE, &format!("/volumes/{name}"), None).await {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

/// The volume's folder stays, since the instance's container has mounted it already.
fn move_in(staged: &Path, folder: &Path) -> io::Result<()> {
    let facts = fs::metadata(staged)?;
    // After a power cut, the files would be there without their content, and the volume would not count as new.
    rustix::fs::syncfs(fs::File::open(staged)?)?;
    for entry in fs::read_dir(staged)? {
        let entry = entry?;
        fs::rename(entry.path(), folder.join(entry.file_name()))?;
    }
    chown(folder, Some(facts.uid()), Some(facts.gid()))?;
    fs::set_permissions(folder, Permissions::from_mode(facts.mode() & 0o3777))?;
    fs::remove_dir(staged)?;
    fs::File::open(folder)?.sync_all()
}
