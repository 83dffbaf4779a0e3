//! Runs a service's command `before` a backup, and stops it before its dump takes the room that the service needs.

use super::dump_folder::DumpFolder;
use super::partial_dumps::PartialDumps;
use crate::check::CheckError;
use crate::disk::DiskSpace;
use crate::expand::expand;
use crate::process::ExitInfo;
use crate::procfs::is_alive;
use crate::sandbox::vm::{DROP_CACHES, GUEST_BUSYBOX};
use crate::streams::command::RunningCommand;
use crate::streams::{ExecTarget, Streams};
use crate::volumes::Volumes;
use crate::volumes::size::{self, SizeLimit};
use atoll_model::ObjectId;
use atoll_model::size::format_size;
use atoll_process::files::blocking;
use rustix::process::Signal;
use std::path::Path;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(3_600);
const DROP_CACHES_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// After SIGTERM, a command is killed once it has taken this much time or space.
const GRACE: Duration = Duration::from_secs(5);
const GRACE_BYTES: u64 = 32 << 20;
/// In a volume beyond its limit, a command starts only with this much room until the program would be killed.
const RETRY_ROOM_BYTES: u64 = 192 << 20;
/// The time for a write in progress, after SIGSTOP.
const PAUSE_DELAY: Duration = Duration::from_millis(200);
const LEFTOVERS_ADVICE: &str = "Delete what the command has left in the volume, or the service may run out of room; \
                                the host does that for a dump in $ATOLL_DUMP_DIR";

/// Makes a microVM see the new dump folder, and not the files of the previous one.
async fn drop_guest_caches(streams: &Streams, instance: &ExecTarget) -> Result<(), String> {
    let words = [GUEST_BUSYBOX, "sh", "-c", DROP_CACHES].map(str::to_owned).into();
    match timeout(DROP_CACHES_TIMEOUT, streams.spawn(instance.surroundings.clone(), words).await?.wait())
        .await
    {
        Ok((exit, _)) if exit.status == 0 => Ok(()),
        _ => {
            Err("it was not started, because its virtual machine does not respond: see `atoll logs`"
                .to_owned())
        }
    }
}

/// Runs the command beside the instance that has the volumes. The error is for the app's developer.
pub(crate) async fn run(
    streams: &Streams,
    (volumes, set): (&Volumes, &ObjectId),
    mut instance: ExecTarget,
    words: &[String],
) -> Result<Option<DumpFolder>, String> {
    let dump = blocking(|| DumpFolder::create(&mut instance, words))?;
    if dump.is_some() && instance.surroundings.enclosure.has_vm() {
        drop_guest_caches(streams, &instance).await?;
    }
    let image = volumes.image_of(set);
    let image_bytes = blocking(|| image.size_bytes());
    let kill_limits = blocking(|| size::unenforced(instance.volume_limits, image_bytes));
    let limits =
        Vec::from_iter(kill_limits.iter().map(|limit| SizeLimit { includes_dump: true, ..limit.clone() }));
    let excess = size::room(&limits).await.err();
    if let Some(full) = &excess
        && size::room(&kill_limits).await.unwrap_or(0) < RETRY_ROOM_BYTES
    {
        return Err(format!("it was not started, because {full}; or delete an earlier dump"));
    }
    blocking(|| volumes.allow_dumps(set, &limits)).map_err(|error| error.to_string())?;

    let words = words.iter().map(|word| expand(word, &instance.surroundings.environment));
    let words = words.collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?;
    let name = words.first().cloned().unwrap_or_default();
    let space = blocking(|| DiskSpace::of(&image.folder)).map_err(|cause| cause.to_string())?;
    let floor = floor_bytes(space);
    let exceeded = async {
        // The command may begin by removing the remains of its last run.
        if excess.is_some() {
            let _has_grown =
                timeout(GRACE, free_below(&image.folder, space.free_bytes.saturating_sub(GRACE_BYTES))).await;
        }
        size::exceeded(&limits).await
    };
    let abort = async {
        tokio::select! {
            full = exceeded => format!("it was stopped, because {full}"),
            free = free_below(&image.folder, floor) => match (format_size(free), image_bytes.map(format_size)) {
                (free, Some(size)) => format!(
                    "it was stopped, because the volumes had only {free} of {size} left. Raise their `size` in atoll.toml, and deploy"
                ),
                (free, None) => format!(
                    "it was stopped, because the host's disk had only {free} left. Move the volumes, or ask the operator for room"
                ),
            },
            () = sleep(TIMEOUT) => format!("`{name}` did not end within an hour"),
        }
    };
    let command = streams.spawn(instance.surroundings, words).await?;
    let result = match supervise(command, &image.folder, abort).await {
        Ok(result) => result,
        Err((cause, partial_dumps)) => {
            // This removes the folder, so that only the files outside of it are named.
            let advice = dump.map_or(LEFTOVERS_ADVICE, |_| "$ATOLL_DUMP_DIR was removed").to_owned();
            return Err([vec![cause], blocking(|| partial_dumps.clean_up()), vec![advice]]
                .concat()
                .join(". "));
        }
    };
    // The end of a program signals the commands beside it, and a shell with a trap then exits with 0.
    if !instance.program.is_some_and(|saved| is_alive(saved.pid, saved.start_time)) {
        return Err("the service's program has ended meanwhile, as in a deploy or a restart".to_owned());
    }
    match result {
        // A restore would refuse a backup that does not fit.
        (ExitInfo { status: 0, .. }, _) => {
            blocking(|| dump.iter().try_for_each(DumpFolder::check_written))?;
            size::room(&limits).await.map(|_| dump).map_err(|full| format!("with its output, {full}"))
        }
        // A container engine reports SIGKILL as a shell does.
        (ExitInfo { status: 137, .. } | ExitInfo { signal: 9, .. }, _) => Err(format!(
            "`{name}` was killed, as when its instance stops, or for lack of memory: see `atoll logs`"
        )),
        (ExitInfo { status, signal: 0 }, errors) => {
            Err(CheckError::failed(&name, &format!("exit status: {status}"), &errors).to_string())
        }
        (ExitInfo { signal, .. }, _) => Err(format!("`{name}` was ended by signal {signal}")),
    }
}

/// Waits for the command. After an abort, returns the cause and its unfinished files.
async fn supervise(
    command: RunningCommand,
    folder: &Path,
    abort: impl Future<Output = String>,
) -> Result<(ExitInfo, Vec<u8>), (String, PartialDumps)> {
    let (find_family, mut exit) = (command.family_finder(), std::pin::pin!(command.wait()));
    let cause = tokio::select! {
        exit = &mut exit => return Ok(exit),
        cause = abort => cause,
    };
    // A container's command may write before the engine names its process.
    let search = async {
        loop {
            match find_family() {
                Some(family) => return family,
                None => sleep(POLL_INTERVAL).await,
            }
        }
    };
    let Ok(family) = timeout(GRACE, search).await else { return Err((cause, PartialDumps::default())) };
    blocking(|| family.signal(Signal::STOP));
    sleep(PAUSE_DELAY).await;
    let (dumps, free) = blocking(|| {
        let dumps = PartialDumps::of(&family.members(), folder);
        let free = DiskSpace::of(folder).map_or(0, |space| space.free_bytes);
        family.signal(Signal::TERM);
        family.signal(Signal::CONT);
        (dumps, free)
    });
    let has_ended = tokio::select! {
        _ = &mut exit => true,
        _ = timeout(GRACE, free_below(folder, free - GRACE_BYTES.min(free / 2))) => false,
    };
    blocking(|| family.signal(Signal::KILL));
    if !has_ended {
        let _is_stuck = timeout(GRACE, exit).await;
    }
    Err((cause, dumps))
}

/// The free space at which the command is stopped: ahead of evictions, yet a small dump works on a disk that is low.
fn floor_bytes(start: DiskSpace) -> u64 {
    let reserve = start.reserve_bytes();
    (reserve / 4 * 3).min(start.free_bytes - (reserve / 10).min(start.free_bytes / 2))
}

async fn free_below(folder: &Path, floor: u64) -> u64 {
    loop {
        sleep(POLL_INTERVAL).await;
        if let Ok(DiskSpace { free_bytes, .. }) = blocking(|| DiskSpace::of(folder))
            && free_bytes < floor
        {
            return free_bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dump_gets_some_room_and_never_the_last() {
        let floors = [9_000, 800, 400, 60]
            .map(|free_bytes| floor_bytes(DiskSpace { total_bytes: 10_000, free_bytes }));
        assert_eq!(floors, [750, 700, 300, 30]);
    }
}
