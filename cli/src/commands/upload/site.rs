//! Packs the folder of a static site.

use atoll_bundle::{PackError, PackedBundle, pack};
use atoll_model::files::{FilePatternError, Files};
use std::path::Path;

/// Why a site can't be packed.
#[derive(Debug, thiserror::Error)]
pub(super) enum SitePackError {
    #[error("there is no folder `{0}`: build the site first")]
    Missing(String),
    #[error(transparent)]
    Folder(#[from] FilePatternError),
    #[error(transparent)]
    Pack(#[from] PackError),
    #[error(transparent)]
    Site(#[from] atoll_site::SiteError),
}

/// A bundle with the visible files of `site`, a folder below `top`. Blocks.
pub(super) fn bundle(top: &Path, site: &str) -> Result<PackedBundle, SitePackError> {
    if !top.join(site).is_dir() {
        return Err(SitePackError::Missing(site.to_owned()));
    }
    // What is left out later need not be read.
    let left_out = if site == "." {
        [".*", "!/.well-known", "node_modules/"].map(String::from).into()
    } else {
        Vec::new()
    };
    // From the top, so that no link on the way is followed.
    let packed = pack(top, &Files { listed: vec![format!("{site}/").parse()?], left_out }, &mut |_| {})?;
    Ok(PackedBundle { list: atoll_site::published(&packed.list, site)?, ..packed })
}
