//! Packs the files that a container mounts.

use atoll_bundle::{Entry, List, ListError, PackError, PackedBundle, pack};
use atoll_model::container::FileMount;
use atoll_model::files::{FilePatternError, Files};
use std::path::Path;

/// Why the sources of mounts can't be packed.
#[derive(Debug, thiserror::Error)]
pub(super) enum MountError {
    #[error(transparent)]
    Source(#[from] FilePatternError),
    #[error(transparent)]
    Pack(#[from] PackError),
    #[error(transparent)]
    List(#[from] ListError),
}

impl MountError {
    /// Whether a link leads to anything but the mounted files.
    pub(super) const fn is_outward_link(&self) -> bool {
        matches!(
            self,
            Self::Pack(PackError::List(
                ListError::Target { .. } | ListError::Leaves { .. } | ListError::Dangling { .. }
            ))
        )
    }
}

/// A bundle with the sources below [`FileMount::FOLDER`], and the layout of the image if the deploy has built it. Blocks.
pub(super) fn bundle(
    folder: &Path,
    mounts: &[FileMount],
    image: Option<&PackedBundle>,
) -> Result<PackedBundle, MountError> {
    let pattern = |mount: &FileMount| match folder.join(&mount.source).is_dir() {
        true => format!("{}/", mount.source).parse(),
        false => mount.source.parse(),
    };
    let files = Files { listed: mounts.iter().map(pattern).collect::<Result<_, _>>()?, left_out: Vec::new() };
    let PackedBundle { list, mut sources, passed } = pack(folder, &files, &mut |_| {})?;
    let mut entries = list.entries().to_vec();
    for entry in &mut entries {
        let (Entry::File { path, .. } | Entry::Link { path, .. } | Entry::Folder { path }) = entry;
        *path = format!("{}/{path}", FileMount::FOLDER);
    }
    if let Some(image) = image {
        entries.extend_from_slice(image.list.entries());
        sources.extend(image.sources.clone());
    }
    Ok(PackedBundle { list: List::new(entries)?, sources, passed })
}
