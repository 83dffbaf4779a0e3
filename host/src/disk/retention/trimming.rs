//! Removes the files of a run that will not be retained. They go at the next start anyway, and may be what has filled the
//! disk. All functions block.

use super::RetentionRequest;
use super::archive::{PackError, entry_bytes};
use super::selection::{Candidate, Room, UNCLAIMED_BYTES_MAX, select};
use crate::disk::DiskSpace;
use crate::disk::ephemeral_data::with_journals;
use crate::disk::writable::{Entry, WritableFolder, remove_files, walk};
use atoll_model::size::format_size;
use rustix::fs::FileType;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The files that an archive has no room for. It must skip them, because the host may be unable to remove a container's.
#[derive(Debug, Default)]
pub(super) struct Omissions {
    pub files: Vec<Candidate>,
    /// The paths of the omitted files, and the data paths that have no file left.
    pub paths: BTreeSet<PathBuf>,
}

/// Leaves as much of the data as `destination` has room for. Returns the other files that fit, and a line for each loss,
/// also for those that `omitted` had before.
pub(super) fn trim(
    request: &RetentionRequest,
    (destination, assured_bytes): (&Path, u64),
    omitted: &mut Omissions,
) -> (Vec<Candidate>, Vec<String>) {
    let claimed = BTreeSet::from_iter(request.claimed_paths.iter().map(Path::new));
    let (mut files, folder_bytes) = candidates(request, &claimed);
    files.retain(|file| !omitted.paths.contains(&file.path));
    let beyond_reserve = |space: DiskSpace| {
        i128::from(space.free_bytes) - i128::from(space.reserve_bytes() / super::RESERVE_PARTS)
    };
    let free_bytes = || DiskSpace::of(destination).map_or(0, beyond_reserve);
    if request.is_eviction || free_bytes() < UNCLAIMED_BYTES_MAX.into() {
        let data = request.data_paths.iter().chain(&request.other_files).map(Path::new);
        let kept = BTreeSet::from_iter(data.chain(claimed.iter().copied()));
        remove_files(&request.folders, |path| !is_below(path, &kept));
        remove_files(&[WritableFolder { source: request.temporary.clone(), target: PathBuf::new() }], |_| {
            true
        });
    }
    // A file that is removed from an instance's disk image gives the host no room.
    let device = |folder: &Path| folder.metadata().ok().map(|facts| facts.dev());
    if request.folders.iter().any(|folder| device(&folder.source) != device(destination)) {
        files.iter_mut().for_each(|file| file.allocated_bytes = 0);
    }
    let sizes = claimed.iter().filter_map(|path| archived_bytes(request, path, &omitted.paths).ok());
    let claimed_bytes = sizes.fold(0, u64::saturating_add);
    let room = Room { free_bytes: free_bytes(), assured_bytes, claimed_bytes, folder_bytes };
    let (mut kept, lost) = select(files, room);
    let removed = BTreeSet::from_iter(lost.iter().map(|file| file.path.as_path()));
    if !removed.is_empty() {
        remove_files(&request.folders, |path| removed.contains(path));
    }
    omitted.paths.extend(lost.iter().map(|file| file.path.clone()));
    omitted.files.extend(lost);
    let has = |files: &[Candidate], group| files.iter().any(|file| file.group == Some(group));
    let emptied = request
        .data_paths
        .iter()
        .enumerate()
        .filter(|(group, _)| has(&omitted.files, *group) && !has(&kept, *group));
    omitted.paths.extend(emptied.map(|(_, path)| PathBuf::from(path)));
    let losses = describe_losses(&request.data_paths, &kept, &omitted.files);
    kept.retain(|file| file.group.is_none());
    (kept, losses)
}

/// The size of a path in an archive.
pub(super) fn archived_bytes(
    request: &RetentionRequest,
    path: &Path,
    omitted: &BTreeSet<PathBuf>,
) -> std::io::Result<u64> {
    let mut total = 0_u64;
    walk(&request.folders, path, &mut |entry| {
        if !omitted.contains(entry.path) {
            total = total.saturating_add(entry_bytes(entry));
        }
        Ok(())
    })?;
    Ok(total)
}

/// Takes a part out of an archive that has failed: the path that is to blame, or else the least valuable, whose removal
/// makes room. Returns false if nothing is left.
pub(super) fn give_up(
    request: &RetentionRequest,
    PackError { path: culprit, cause }: PackError,
    (paths, others): (&mut Vec<String>, &mut Vec<PathBuf>),
    losses: &mut Vec<String>,
) -> bool {
    let blamed = culprit.and_then(|culprit| paths.iter().position(|path| Path::new(path) == culprit));
    if blamed.is_none() && !others.is_empty() {
        let files = BTreeSet::from_iter(std::mem::take(others));
        remove_files(&request.folders, |file| files.contains(file));
        losses.extend((!paths.is_empty()).then(|| format!("its other new files are lost: {cause}")));
        return true;
    }
    let Some(index) = blamed.or_else(|| paths.len().checked_sub(1)) else { return false };
    let path = paths.remove(index);
    let is_kept = |file: &Path| paths.iter().any(|kept| file.starts_with(kept));
    remove_files(&request.folders, |file| file.starts_with(&path) && !is_kept(file));
    losses.push(loss(&path, paths, cause));
    true
}

fn is_below(path: &Path, paths: &BTreeSet<&Path>) -> bool {
    path.ancestors().any(|above| paths.contains(above))
}

/// The files that no volume waits for, and the size of their folders and links in an archive.
fn candidates(request: &RetentionRequest, claimed: &BTreeSet<&Path>) -> (Vec<Candidate>, u64) {
    let data = request.data_paths.iter().enumerate().map(|(group, path)| (path, Some(group)));
    let (mut files, mut folder_bytes, mut seen) = (Vec::new(), 0, claimed.clone());
    for (path, group) in data.chain(request.other_files.iter().map(|path| (path, None))) {
        let mut add = |entry: &Entry<'_>| {
            match entry.file_type() {
                _ if is_below(entry.path, &seen) => {}
                FileType::RegularFile => files.push(Candidate {
                    path: entry.path.to_owned(),
                    group,
                    bytes: entry_bytes(entry),
                    allocated_bytes: entry.allocated_bytes(),
                }),
                _ => folder_bytes += entry_bytes(entry),
            }
            Ok(())
        };
        let _fails_again_when_packed = walk(&request.folders, path.as_ref(), &mut add).is_err();
        seen.insert(path.as_ref());
    }
    (files, folder_bytes)
}

fn describe_losses(paths: &[String], kept: &[Candidate], lost: &[Candidate]) -> Vec<String> {
    let count = |files: &[Candidate], group| files.iter().filter(|file| file.group == group).count();
    let retained = paths.iter().enumerate().filter(|(group, _)| count(kept, Some(*group)) > 0);
    let retained = Vec::from_iter(retained.map(|(_, path)| path.clone()));
    let cause =
        format!("the host keeps at most {}, and less on a low disk", format_size(UNCLAIMED_BYTES_MAX));
    let of_path = |(group, path): (usize, &String)| match (count(kept, Some(group)), count(lost, Some(group)))
    {
        (_, 0) => None,
        (0, _) => Some(loss(path, &retained, &cause)),
        (kept, lost) => Some(format!("`{path}` has lost {lost} of its {} files: {cause}", kept + lost)),
    };
    let others = Some(count(lost, None)).filter(|count| *count > 0);
    let largest = lost.iter().filter(|file| file.group.is_none()).max_by_key(|file| file.bytes);
    let of_others = others.zip(largest).map(|(count, file)| {
        let name = escaped(&file.path);
        format!("{count} of its other new files could not be retained; the largest is `{name:.100}`")
    });
    let unlisted =
        BTreeSet::from_iter(kept.iter().filter(|file| file.group.is_none()).map(|file| &file.path));
    let incomplete =
        Vec::from_iter(lost.iter().filter_map(Candidate::journal_of).filter(|one| unlisted.contains(one)));
    let of_logs = incomplete.first().map(|first| {
        format!(
            "{} retained databases lack their logs, and are incomplete; one is `{:.100}`",
            incomplete.len(),
            escaped(first)
        )
    });
    paths.iter().enumerate().filter_map(of_path).chain(of_others).chain(of_logs).collect()
}

fn escaped(path: &Path) -> String {
    path.to_string_lossy().escape_debug().to_string()
}

/// The line for a path of which nothing is retained.
pub(super) fn loss(path: &str, retained: &[String], cause: impl Display) -> String {
    // Without its log, a SQLite database is outdated, or has no tables at all.
    let database = retained.iter().find(|kept| with_journals(kept, true).iter().any(|own| own == path));
    let effect = database.map(|database| format!(". The retained `{database}` is incomplete without it"));
    format!("`{path}` is lost, and could not be retained: {cause}{}", effect.unwrap_or_default())
}
