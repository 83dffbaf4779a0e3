#![allow(clippy::unwrap_used, reason = "tests")]
use crate::attributes::Attributes;
use crate::message::{BLOCK_BYTES, Message};
use crate::{Receiver, Sender, TransferError};
use proptest::prelude::*;
use rustix::fs::{CWD, FileType, Mode, XattrFlags};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const BLOCK: u64 = BLOCK_BYTES as u64;

struct Pair {
    top: tempfile::TempDir,
    original: PathBuf,
    copy: PathBuf,
    sender: Sender,
    receiver: Receiver,
}

impl Pair {
    fn new() -> Self {
        let (top, names) = (tempfile::tempdir().unwrap(), ["data".to_owned()]);
        let (from, to) = (top.path().join("from"), top.path().join("to"));
        [&from.join("data"), &to].into_iter().try_for_each(fs::create_dir_all).unwrap();
        let (sender, receiver) = (Sender::new(&from, &names, true), Receiver::new(&to, &names, true, 0));
        let (sender, receiver) = (sender.unwrap(), receiver.unwrap());
        Self { top, original: from.join("data"), copy: to.join("data"), sender, receiver }
    }

    fn send(&mut self, is_last: bool) -> Vec<u8> {
        let mut bytes = Vec::new();
        assert_eq!(self.sender.pass(&mut bytes, is_last, &|| false).unwrap().sent_bytes, bytes.len() as u64);
        bytes
    }

    fn receive(&mut self, mut bytes: &[u8]) -> Result<(), TransferError> {
        self.receiver.pass(&mut bytes, &|| false)
    }

    /// Returns the bytes sent.
    fn pass(&mut self, is_last: bool) -> u64 {
        let bytes = self.send(is_last);
        self.receive(&bytes).unwrap();
        bytes.len() as u64
    }

    #[track_caller]
    fn assert_same(&self) {
        assert!(describe(&self.original) == describe(&self.copy));
    }
}

/// Reads a tree without the crate's own code.
fn describe(top: &Path) -> BTreeMap<PathBuf, (String, Vec<u8>)> {
    let (mut all, mut pending) = (BTreeMap::new(), vec![top.to_owned()]);
    while let Some(path) = pending.pop() {
        let facts = path.symlink_metadata().unwrap();
        let content = if facts.is_file() { fs::read(&path).unwrap() } else { Vec::new() };
        if facts.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
        let facts =
            (facts.mode(), facts.uid(), facts.nlink(), facts.modified().unwrap(), path.read_link().ok());
        all.insert(path.strip_prefix(top).unwrap().to_owned(), (format!("{facts:?}"), content));
    }
    all
}

#[derive(Debug, Clone)]
enum Edit {
    Write(String, u64, usize, u8),
    Resize(String, u64),
    Folder(String),
    Remove(String),
    Rename(String, String),
    HardLink(String, String),
    Symlink(String),
    Chmod(String, u32),
    Pass,
}

fn edit() -> impl Strategy<Value = Edit> {
    let path = || "[ab](/[ab])?|c";
    let offset = || prop_oneof![(0..4_u64).prop_map(|blocks| blocks * BLOCK), 0..4 * BLOCK];
    prop_oneof![
        4 => (path(), offset(), 0..2 * BLOCK_BYTES, 0..3_u8).prop_map(|(a, b, c, d)| Edit::Write(a, b, c, d)),
        2 => (path(), offset()).prop_map(|(a, b)| Edit::Resize(a, b)),
        2 => path().prop_map(Edit::Folder),
        1 => path().prop_map(Edit::Remove),
        2 => (path(), path()).prop_map(|(a, b)| Edit::Rename(a, b)),
        2 => (path(), path()).prop_map(|(a, b)| Edit::HardLink(a, b)),
        1 => path().prop_map(Edit::Symlink),
        1 => (path(), 0..0o100_u32).prop_map(|(a, b)| Edit::Chmod(a, 0o700 | b)),
        4 => Just(Edit::Pass),
    ]
}

/// Many edits don't fit the tree, and fail.
fn apply(top: &Path, edit: &Edit) -> std::io::Result<()> {
    let open = |path| File::options().create(true).write(true).truncate(false).open(top.join(path));
    match edit {
        Edit::Write(path, at, length, byte) => open(path)?.write_all_at(&vec![*byte; *length], *at),
        Edit::Resize(path, size) => open(path)?.set_len(*size),
        Edit::Folder(path) => fs::create_dir(top.join(path)),
        Edit::Remove(path) => atoll_bundle::remove_tree(&top.join(path)),
        Edit::Rename(from, to) => fs::rename(top.join(from), top.join(to)),
        Edit::HardLink(from, _) if !top.join(from).symlink_metadata()?.is_file() => Ok(()),
        Edit::HardLink(from, to) => fs::hard_link(top.join(from), top.join(to)),
        Edit::Symlink(path) => symlink("nowhere/else", top.join(path)),
        Edit::Chmod(path, mode) => fs::set_permissions(top.join(path), fs::Permissions::from_mode(*mode)),
        Edit::Pass => Ok(()),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_copy_follows_any_edits(edits in proptest::collection::vec(edit(), 0..40)) {
        let mut pair = Pair::new();
        for edit in &edits {
            let _does_not_fit = apply(&pair.original, edit);
            if matches!(edit, Edit::Pass) {
                pair.pass(false);
            }
        }
        pair.pass(true);
        pair.assert_same();
    }

    #[test]
    fn a_damaged_pass_never_gives_a_wrong_copy(at in any::<prop::sample::Index>(), bit in 0..8_u8) {
        let mut pair = Pair::new();
        fs::write(pair.original.join("file"), "rows").unwrap();
        symlink("file", pair.original.join("link")).unwrap();
        let mut bytes = pair.send(true);
        *at.get_mut(&mut bytes) ^= 1_u8 << bit;
        // A damaged size can make a huge sparse file.
        let steps = std::cell::Cell::new(0);
        if pair.receiver.pass(&mut &bytes[..], &|| steps.replace(steps.get() + 1) > 100).is_ok() {
            pair.assert_same();
        }
    }
}

#[test]
fn passes_succeed_while_the_tree_changes() {
    use proptest::strategy::ValueTree;
    let (mut pair, is_over) = (Pair::new(), AtomicBool::new(false));
    let original = pair.original.clone();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let (mut runner, edits) = (proptest::test_runner::TestRunner::deterministic(), edit());
            while !is_over.load(Ordering::Relaxed) {
                let _does_not_fit = apply(&original, &edits.new_tree(&mut runner).unwrap().current());
            }
        });
        let passes = (0..100).try_for_each(|_| {
            let mut bytes = Vec::new();
            pair.sender.pass(&mut bytes, false, &|| false).and_then(|_| pair.receive(&bytes))
        });
        is_over.store(true, Ordering::Relaxed);
        passes.unwrap();
    });
    pair.pass(true);
    pair.assert_same();
}

#[test]
fn only_changed_blocks_are_sent_and_holes_stay() {
    let mut pair = Pair::new();
    pair.sender.settled_after = Duration::ZERO;
    let file = File::create(pair.original.join("db")).unwrap();
    file.write_all_at(&vec![1; 20 * BLOCK_BYTES], 1_000 * BLOCK).unwrap();
    assert_eq!(pair.pass(false) / BLOCK, 20);
    assert_eq!(pair.pass(false) / BLOCK, 0);
    // A program that hides its write.
    let (modified, changed) =
        file.metadata().map(|facts| (facts.modified().unwrap(), facts.ctime_nsec())).unwrap();
    while file.metadata().unwrap().ctime_nsec() == changed {
        file.write_all_at(b"row", 1_005 * BLOCK).and_then(|()| file.set_modified(modified)).unwrap();
    }
    assert_eq!(pair.pass(true) / BLOCK, 1);
    pair.assert_same();
    assert!(pair.copy.join("db").metadata().unwrap().blocks() * 512 < 40 * BLOCK);
}

#[test]
fn special_files_and_attributes_are_kept() {
    let mut pair = Pair::new();
    let (folder, file) = (pair.original.join("closed"), pair.original.join("closed/file"));
    fs::create_dir(&folder).unwrap();
    fs::write(&file, "one").unwrap();
    rustix::fs::mknodat(CWD, pair.original.join("fifo"), FileType::Fifo, Mode::RWXU, 0).unwrap();
    let has_extended = rustix::fs::setxattr(&file, "user.kind", b"row", XattrFlags::empty()).is_ok();
    let _needs_root = std::os::unix::fs::chown(&file, Some(999), None);
    let socket = std::os::unix::net::UnixListener::bind(pair.original.join("socket")).unwrap();
    for text in ["two", "three"] {
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600))
            .and_then(|()| fs::write(&file, text))
            .unwrap();
        [&file, &folder]
            .iter()
            .try_for_each(|path| fs::set_permissions(path, fs::Permissions::from_mode(0o500)))
            .unwrap();
        pair.pass(false);
    }
    assert!(!pair.copy.join("socket").exists());
    fs::remove_file(socket.local_addr().unwrap().as_pathname().unwrap()).unwrap();
    pair.pass(true);
    pair.assert_same();
    let length = rustix::fs::getxattr(pair.copy.join("closed/file"), "user.kind", &mut [0_u8; 8][..]);
    assert_eq!(length.ok(), has_extended.then_some(3));
    atoll_bundle::remove_tree(pair.top.path()).unwrap();
}

#[test]
fn a_copy_that_was_changed_or_has_no_room_is_refused() {
    let mut pair = Pair::new();
    fs::write(pair.original.join("file"), "rows").unwrap();
    pair.pass(false);
    fs::write(pair.copy.join("file"), "other").unwrap();
    let bytes = pair.send(true);
    assert!(matches!(pair.receive(&bytes), Err(TransferError::Mismatch)));
    let mut full = Receiver::new(pair.copy.parent().unwrap(), &["data".to_owned()], true, u64::MAX).unwrap();
    assert!(matches!(full.pass(&mut &bytes[..], &|| false), Err(TransferError::DiskFull)));
}

#[test]
fn nothing_outside_of_the_volumes_is_touched() {
    let name = |text: &str| text.as_bytes().to_vec();
    let link = |target| Message::Symlink {
        name: name("link"),
        target: name(target),
        attributes: Attributes::default(),
    };
    for messages in [
        vec![Message::Open { name: name("../../outside") }],
        vec![Message::Enter { name: name("..") }],
        vec![link("../../outside"), Message::Open { name: name("link") }],
        vec![link("../.."), Message::Enter { name: name("link") }],
        vec![link("../.."), Message::HardLink { name: name("a"), path: name("data/link/outside") }],
        vec![Message::HardLink { name: name("a"), path: name("data/../../outside") }],
        vec![
            Message::Leave { attributes: Attributes { mode: 0o700, ..Attributes::default() } },
            Message::Open { name: name(".identity.json") },
        ],
    ] {
        let mut pair = Pair::new();
        pair.receiver = Receiver::new(pair.copy.parent().unwrap(), &["data".to_owned()], false, 0).unwrap();
        fs::write(pair.top.path().join("outside"), "kept").unwrap();
        let mut bytes = Vec::new();
        [Message::Enter { name: name("data") }]
            .iter()
            .chain(&messages)
            .for_each(|message| message.encode(&mut bytes));
        let error = pair.receiver.pass(&mut &bytes[..], &|| false).unwrap_err();
        assert!(!matches!(error, TransferError::Connection(_)), "{messages:?} were accepted");
        assert_eq!(pair.top.path().join("outside").metadata().unwrap().nlink(), 1);
    }
}
