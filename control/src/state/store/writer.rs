//! The writer thread: takes the waiting changes, runs them one by one, and commits them together.

use super::change::Change;
use super::engine::Engine;
use super::image::Writes;
use super::{DesiredRecord, Shared, StoreError};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use tokio::sync::{mpsc, oneshot};

/// Maximum changes in one commit.
const GROUP_MAX: usize = 64;

type Feeder = mpsc::Sender<Vec<DesiredRecord>>;

/// A change that waits in the queue.
pub(super) struct Job {
    run: Mutation,
    /// Tells the caller the commit's revision, or the error.
    finish: Box<dyn FnOnce(Result<u64, StoreError>) + Send>,
}

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Job")
    }
}

/// Prepares a caller's change for the queue.
pub(super) fn job(mutation: Mutation, answer: oneshot::Sender<Result<u64, StoreError>>) -> Job {
    // The writer's thread runs it, in the span of the call or the loop that wants it.
    let span = tracing::Span::current();
    let run = Box::new(move |transaction: &mut Change<'_>| span.in_scope(|| mutation(transaction)));
    // Sending fails only if the caller has gone away.
    Job { run, finish: Box::new(move |revision| drop(answer.send(revision))) }
}

/// Writes to a transaction, and returns whether to keep the writes.
pub(super) type Mutation = Box<dyn FnOnce(&mut Change<'_>) -> bool + Send>;

/// Runs until every handle to the store is dropped.
pub(super) fn run(mut disk: Box<dyn Engine>, shared: &Shared, mut jobs: mpsc::Receiver<Job>, feed: Feeder) {
    let mut waiting = Vec::with_capacity(GROUP_MAX);
    while jobs.blocking_recv_many(&mut waiting, GROUP_MAX) > 0 {
        group(&mut *disk, shared, &feed, std::mem::take(&mut waiting));
        if shared.reserving.swap(false, Ordering::AcqRel) {
            disk.reserve();
        }
        if shared.closing.load(Ordering::Acquire) {
            return disk.close();
        }
        let migration = shared.migration.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(Migration(migrate)) = migration {
            migrate(&mut disk, shared);
        }
    }
}

/// Moves the store to another engine. It runs between two commits, so no change can be lost.
pub(super) struct Migration(pub(super) Box<MigrationStep>);

type MigrationStep = dyn FnOnce(&mut Box<dyn Engine>, &Shared) + Send;

impl std::fmt::Debug for Migration {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Migration")
    }
}

fn group(disk: &mut dyn Engine, shared: &Shared, feed: &Feeder, jobs: Vec<Job>) {
    if let Err(error) = recover(disk, shared, feed) {
        for job in jobs {
            (job.finish)(Err(error.clone()));
        }
        return;
    }
    let before = *shared.revision.borrow();
    let mut revision = before;
    let mut writes = Writes::new();
    let mut desired = Vec::new();
    let mut answers = Vec::with_capacity(jobs.len());
    {
        let image = shared.image.read().unwrap_or_else(PoisonError::into_inner);
        for job in jobs {
            let mut change = Change::new(&image, &writes, revision);
            let keep = catch_unwind(AssertUnwindSafe(|| (job.run)(&mut change))).unwrap_or(false);
            let Change { own, desired: records, revision: used, skipped, .. } = change;
            if keep && (skipped || !(own.is_empty() && records.is_empty())) {
                revision = used.max(revision + 1);
                writes.extend(own);
                desired.extend(records);
            }
            answers.push((job.finish, revision));
        }
    }
    if revision == before {
        // The group only read, or was rejected: there is nothing to commit.
        answers.into_iter().for_each(|(finish, revision)| finish(Ok(revision)));
        return;
    }
    match disk.commit(&writes, revision) {
        Ok(()) => {
            apply(shared, writes, revision);
            if !desired.is_empty() {
                publish(shared, feed, desired);
            }
            answers.into_iter().for_each(|(finish, revision)| finish(Ok(revision)));
        }
        Err(error) => {
            tracing::error!(%error, "changes were refused: the control store could not be written");
            answers.into_iter().for_each(|(finish, _)| finish(Err(error.clone())));
        }
    }
}

/// Reloads the store after a disk failure. The content on disk applies, even for changes whose outcome was unknown.
fn recover(disk: &mut dyn Engine, shared: &Shared, feed: &Feeder) -> Result<(), StoreError> {
    if !disk.is_broken() {
        return Ok(());
    }
    let (image, revision) = disk.reopen()?;
    tracing::info!(revision, "the control store is open again");
    shared.change_image(|old| *old = image);
    shared.revision.send_replace(revision);
    shared.gap.store(true, Ordering::Release);
    publish(shared, feed, Vec::new());
    Ok(())
}

fn apply(shared: &Shared, writes: Writes, revision: u64) {
    shared.change_image(|image| image.apply(writes, revision));
    shared.revision.send_replace(revision);
}

/// Hands records to the publisher. When its queue is full it is a thousand batches behind already, and
/// is told to compare everything instead.
fn publish(shared: &Shared, feed: &Feeder, desired: Vec<DesiredRecord>) {
    if feed.try_send(desired).is_err() {
        shared.gap.store(true, Ordering::Release);
    }
}
