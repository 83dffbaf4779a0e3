//! Moves a container's writable layer into a disk image, which gives it a hard limit (decision 127).
//!
//! Engines limit a layer only on XFS with project quotas. But overlayfs follows links to its upper and work directories,
//! and an engine that removes the container removes only the links.

use super::engine::Engine;
use super::error::ContainerError;
use crate::system_tools::run_unconfined;
use http::Method;
use std::path::{Path, PathBuf};

/// Moves each argument but the first into the first, and leaves a link. The node's unit can't write to the engine's folder.
const SCRIPT: &str =
    r#"for old; do new="$0/${old##*/}"; rm -rf "$new"; mv -T "$old" "$new"; ln -s "$new" "$old"; done"#;

/// Moves the layer of a container that is not mounted. One of another storage driver stays where it is.
pub(super) async fn relocate(engine: &Engine, name: &str, to: &Path) -> Result<(), ContainerError> {
    let facts = engine.ask(Method::GET, &format!("/containers/{name}/json"), None).await?;
    let folder = |key: &str, last: &str| {
        let path = PathBuf::from(facts["GraphDriver"]["Data"][key].as_str()?);
        (path.is_absolute() && path.ends_with(last)).then_some(path)
    };
    let Some((upper, work)) = folder("UpperDir", "diff").zip(folder("WorkDir", "work")) else {
        return Ok(());
    };
    let to = to.to_owned();
    super::blocking(move || run_unconfined("sh", &[&"-ec", &SCRIPT, &to, &upper, &work])).await
}
