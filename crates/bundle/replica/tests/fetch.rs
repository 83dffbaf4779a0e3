//! Against a control that is made up, and breaks off when it is told to.

#![allow(clippy::unwrap_used, reason = "tests")]

use atoll_bundle::{Digest, Store};
use atoll_bundle_replica::{Bundles, ProgressReporter};
use atoll_model::Bundle;
use atoll_process::Metrics;
use atoll_testkit::FakeControl;
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::watch;

struct Fixture {
    folder: tempfile::TempDir,
    control: Arc<FakeControl>,
    bundles: Arc<Bundles>,
}

fn fixture() -> Fixture {
    let folder = tempfile::tempdir().unwrap();
    let control = Arc::<FakeControl>::default();
    let bundles = Bundles::open(folder.path(), "host", 0, control.fetch(), &Metrics::new()).unwrap();
    std::fs::create_dir(folder.path().join("instance")).unwrap();
    Fixture { bundles: Arc::new(bundles), control, folder }
}

impl Fixture {
    async fn prepare(&self, bundle: &Bundle, say: &ProgressReporter) -> Result<(), String> {
        let cluster = "default/shop/web".parse().unwrap();
        let above = self.folder.path().join("instance");
        self.bundles.prepare(&cluster, bundle, say, &above, "files", || ()).await
    }

    fn file(&self, path: &str) -> Vec<u8> {
        std::fs::read(self.folder.path().join("instance/files").join(path)).unwrap()
    }

    fn count(&self, store: &str) -> usize {
        Store::open(&self.folder.path().join("bundles").join(store), 0).unwrap().contents().unwrap().len()
    }

    /// Again with what is on the disk.
    fn restart(&mut self) {
        let bundles =
            Bundles::open(self.folder.path(), "host", 0, self.control.fetch(), &Metrics::new()).unwrap();
        self.bundles = Arc::new(bundles);
    }
}

fn say() -> ProgressReporter {
    watch::channel(String::new()).0
}

#[tokio::test]
async fn only_what_is_new_is_fetched_and_control_is_not_needed_again() {
    let mut fixture = fixture();
    let large = vec![3; 50_000];
    let first =
        fixture.control.bundle(&[("a", b"one"), ("sub/b", &large), ("empty", b"")], &[("l", "sub/b")]);
    fixture.prepare(&first, &say()).await.unwrap();
    assert_eq!(fixture.file("l"), large);
    assert_eq!(fixture.file("empty"), b"");
    assert_eq!(fixture.control.sent.load(Relaxed), 50_003);
    let second = fixture.control.bundle(&[("a", b"two"), ("sub/b", &large)], &[]);
    fixture.prepare(&second, &say()).await.unwrap();
    assert_eq!(fixture.file("a"), b"two");
    assert_eq!(fixture.control.sent.load(Relaxed), 50_006);
    fixture.control.away.store(true, Relaxed);
    fixture.restart();
    fixture.prepare(&first, &say()).await.unwrap();
    assert_eq!(fixture.file("a"), b"one");
}

#[tokio::test]
async fn a_fetch_goes_on_where_it_broke_off() {
    let fixture = fixture();
    let (a, b) = (vec![1; 7_000], vec![2; 9_000]);
    let bundle = fixture.control.bundle(&[("a", &a), ("b", &b), ("c", b"")], &[]);
    fixture.control.breaks_after.store(2_500, Relaxed);
    fixture.prepare(&bundle, &say()).await.unwrap();
    assert_eq!((fixture.file("a"), fixture.file("b")), (a, b));
    assert_eq!(fixture.control.sent.load(Relaxed), 16_000, "nothing came twice");
}

#[tokio::test]
async fn control_that_is_away_is_waited_for() {
    let fixture = fixture();
    let bundle = fixture.control.bundle(&[("a", b"one")], &[]);
    fixture.control.away.store(true, Relaxed);
    let (say, mut said) = watch::channel(String::new());
    let waking = async {
        said.wait_for(|said| said.contains("it waits for its files") && said.contains("it sleeps"))
            .await
            .unwrap();
        fixture.control.away.store(false, Relaxed);
    };
    let (prepared, ()) = tokio::join!(fixture.prepare(&bundle, &say), waking);
    prepared.unwrap();
    assert_eq!(*said.borrow(), "");
}

#[tokio::test]
async fn what_is_wrong_is_said_and_leaves_nothing() {
    let mut fixture = fixture();
    let bundle = fixture.control.bundle(&[("a", b"one")], &[]);
    fixture.control.refuses.store(true, Relaxed);
    assert_eq!(fixture.prepare(&bundle, &say()).await.unwrap_err(), "not for you");
    fixture.control.refuses.store(false, Relaxed);
    fixture.control.lies.store(true, Relaxed);
    assert!(fixture.prepare(&bundle, &say()).await.unwrap_err().contains("another content"));
    fixture.control.lies.store(false, Relaxed);
    let full =
        Bundles::open(fixture.folder.path(), "host", u64::MAX / 2, fixture.control.fetch(), &Metrics::new());
    fixture.bundles = Arc::new(full.unwrap());
    assert!(fixture.prepare(&bundle, &say()).await.unwrap_err().contains("no room"));
    fixture.restart();
    for (text, size) in [
        ("atoll bundle 1\nfolder\t../x\n", 0),
        ("atoll bundle 1\nlink\t/etc\tx\n", 0),
        ("atoll bundle 1\nlink\t..\tx\n", 0),
        ("nonsense", 0),
        ("atoll bundle 1\nfolder\tx\n", 1),
    ] {
        let hostile = fixture.control.announce(text, size);
        fixture.prepare(&hostile, &say()).await.unwrap_err();
    }
    assert_eq!(std::fs::read_dir(fixture.folder.path().join("instance")).unwrap().count(), 0);
    assert_eq!(fixture.count("lists"), 1);
    fixture.prepare(&bundle, &say()).await.unwrap();
}

#[tokio::test]
async fn a_damaged_content_is_fetched_again() {
    let fixture = fixture();
    let bundle = fixture.control.bundle(&[("a", b"one")], &[]);
    fixture.prepare(&bundle, &say()).await.unwrap();
    let digest = Digest::of(b"one").to_string();
    let path = fixture.folder.path().join("bundles/contents").join(&digest[..2]).join(&digest);
    std::fs::remove_file(&path).unwrap();
    std::fs::write(&path, "evil, and longer").unwrap();
    fixture.prepare(&bundle, &say()).await.unwrap();
    assert_eq!(fixture.file("a"), b"one");
    std::fs::remove_file(&path).unwrap();
    std::fs::write(&path, "two").unwrap();
    fixture.prepare(&bundle, &say()).await.unwrap();
    assert_eq!(fixture.file("a"), b"one");
}

#[tokio::test]
async fn instances_of_one_bundle_fetch_it_once() {
    let fixture = fixture();
    let bundle = fixture.control.bundle(&[("a", &[9; 4_000])], &[]);
    for name in ["i", "j", "k"] {
        std::fs::create_dir(fixture.folder.path().join(name)).unwrap();
    }
    let prepare = |name: &'static str| {
        let (bundles, bundle) = (Arc::clone(&fixture.bundles), bundle.clone());
        let above = fixture.folder.path().join(name);
        async move {
            let cluster = "default/shop/web".parse().unwrap();
            bundles.prepare(&cluster, &bundle, &say(), &above, "files", || ()).await.unwrap();
        }
    };
    tokio::join!(prepare("i"), prepare("j"), prepare("k"));
    assert_eq!(fixture.control.sent.load(Relaxed), 4_000);
}

#[tokio::test]
async fn what_no_instance_uses_goes_after_a_while() {
    let fixture = fixture();
    let old = fixture.control.bundle(&[("a", b"old"), ("b", b"both")], &[]);
    let new = fixture.control.bundle(&[("a", b"new"), ("b", b"both")], &[]);
    fixture.prepare(&old, &say()).await.unwrap();
    fixture.prepare(&new, &say()).await.unwrap();
    let in_use = HashSet::from([new.digest.parse().unwrap()]);
    fixture.bundles.sweep(&in_use, Duration::from_secs(60)).unwrap();
    assert_eq!(fixture.count("contents"), 3);
    fixture.bundles.sweep(&in_use, Duration::ZERO).unwrap();
    assert_eq!(fixture.count("lists"), 1);
    assert_eq!(fixture.count("contents"), 2);
    fixture.control.away.store(true, Relaxed);
    fixture.prepare(&new, &say()).await.unwrap();
}
