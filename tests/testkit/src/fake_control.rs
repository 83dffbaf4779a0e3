//! A source of bundles that breaks off when it is told to.

use atoll_bundle::{Digest, Entry, List};
use atoll_bundle_replica::{Fetch, FetchError};
use atoll_model::Bundle;
use atoll_wire::node::{BundlePiece, FetchBundleRequest};
use futures_util::{FutureExt, StreamExt, stream};
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

/// Has everything, and answers as it is set to.
#[derive(Debug, Default)]
pub struct FakeControl {
    contents: Mutex<HashMap<Digest, Vec<u8>>>,
    lists: Mutex<HashMap<String, String>>,
    /// It does not answer.
    pub away: AtomicBool,
    /// It refuses.
    pub refuses: AtomicBool,
    /// It sends other bytes than it should.
    pub lies: AtomicBool,
    /// Each answer breaks off after this many bytes; 0: never.
    pub breaks_after: AtomicU64,
    /// Bytes of contents sent.
    pub sent: AtomicU64,
}

impl FakeControl {
    /// Makes a bundle of executable files and of links.
    pub fn bundle(&self, files: &[(&str, &[u8])], links: &[(&str, &str)]) -> Bundle {
        let mut entries = Vec::new();
        for (path, content) in files {
            let sha256 = Digest::of(content);
            self.contents.lock().unwrap().insert(sha256, content.to_vec());
            let (path, size) = ((*path).to_owned(), content.len() as u64);
            entries.push(Entry::File { path, executable: true, size, sha256 });
        }
        for (path, target) in links {
            entries.push(Entry::Link { path: (*path).to_owned(), target: (*target).to_owned() });
        }
        let list = List::new(entries).unwrap();
        self.announce(list.text(), list.size())
    }

    /// A list as it is, checked or not.
    pub fn announce(&self, text: &str, size: u64) -> Bundle {
        let digest = Digest::of(text.as_bytes()).to_string();
        self.lists.lock().unwrap().insert(digest.clone(), text.to_owned());
        Bundle { digest, size }
    }

    /// What a node fetches with.
    pub fn fetch(self: &Arc<Self>) -> Fetch {
        let control = Arc::clone(self);
        Arc::new(move |request| {
            let answer = control.answer(&request);
            async move { Ok(stream::iter(answer?).boxed()) }.boxed()
        })
    }

    fn answer(
        &self,
        request: &FetchBundleRequest,
    ) -> Result<Vec<Result<BundlePiece, FetchError>>, FetchError> {
        if self.away.load(Relaxed) {
            return Err(FetchError::Away("it sleeps".to_owned()));
        }
        if self.refuses.load(Relaxed) {
            return Err(FetchError::Refused("not for you".to_owned()));
        }
        let mut pieces = Vec::new();
        if request.contents.is_empty() {
            let text = self.lists.lock().unwrap()[&request.digest].clone();
            pieces.push(Ok(BundlePiece { index: 0, data: text.into_bytes() }));
            return Ok(pieces);
        }
        let mut left = match self.breaks_after.load(Relaxed) {
            0 => u64::MAX,
            bytes => bytes,
        };
        for (index, want) in (0..).zip(&request.contents) {
            let content = self.contents.lock().unwrap()[&want.sha256.parse().unwrap()].clone();
            for chunk in content[want.offset as usize..].chunks(1000) {
                if left == 0 {
                    pieces.push(Err(FetchError::Away("it fell over".to_owned())));
                    return Ok(pieces);
                }
                let take = chunk.len().min(left as usize);
                left -= take as u64;
                self.sent.fetch_add(take as u64, Relaxed);
                let mut data = chunk[..take].to_vec();
                if self.lies.load(Relaxed) {
                    data[0] ^= 1;
                }
                pieces.push(Ok(BundlePiece { index, data }));
            }
        }
        Ok(pieces)
    }
}
