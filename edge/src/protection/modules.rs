//! The compiled modules of filters. Their files stay on the disk, so the edge needs control only for a deploy.

use super::locked;
use atoll_bundle::{Digest, Entry};
use atoll_bundle_replica::{Bundles, FetchBackoff};
use atoll_model::protection::FilterRule;
use atoll_model::{Bundle, ClusterName};
use atoll_wasm::Module;
use std::collections::HashMap;
use std::error::Error;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tracing::warn;

/// A module that some filter names. Equal ones share it, and it is freed with the last of them.
#[derive(Debug)]
pub(crate) struct ModuleSlot {
    bundle: Bundle,
    /// A service of the latest app that wants it, for which control hands it out.
    owner: Mutex<ClusterName>,
    module: OnceLock<Module>,
    /// What the loader does, or why it has failed. Changes with `module` too.
    status: watch::Sender<String>,
}

impl ModuleSlot {
    /// The error says why it is not there.
    pub(crate) fn get(&self) -> Result<&Module, String> {
        self.module
            .get()
            .ok_or_else(|| format!("a filter's module is not loaded yet: {}", *self.status.borrow()))
    }

    pub(crate) async fn loaded(&self) {
        let _never_closed = self.status.subscribe().wait_for(|_| self.module.get().is_some()).await.is_ok();
    }

    async fn load(&self, bundles: &Arc<Bundles>) -> Result<Module, Box<dyn Error + Send + Sync>> {
        let owner = locked(&self.owner).clone();
        let list = bundles.ready(&owner, self.bundle.digest.parse()?, &self.bundle, &self.status).await?;
        let &[Entry::File { sha256, .. }] = list.entries() else {
            return Err("its bundle is not one file".into());
        };
        let bundles = Arc::clone(bundles);
        tokio::task::spawn_blocking(move || {
            Ok(Module::compile(&bundles.read_or_remove(&sha256, FilterRule::MODULE_BYTES_MAX)?)?)
        })
        .await?
    }
}

/// The modules of all apps.
#[derive(Debug, Default)]
pub(crate) struct Modules {
    by_digest: Mutex<HashMap<String, Weak<ModuleSlot>>>,
    /// Those that the loader has not seen yet.
    new: Mutex<Vec<Weak<ModuleSlot>>>,
    added: Notify,
}

impl Modules {
    pub(crate) fn want(&self, owner: ClusterName, bundle: &Bundle) -> Arc<ModuleSlot> {
        let mut by_digest = locked(&self.by_digest);
        if let Some(slot) = by_digest.get(&bundle.digest).and_then(Weak::upgrade) {
            *locked(&slot.owner) = owner;
            return slot;
        }
        let status = watch::Sender::new("it is being fetched".to_owned());
        let slot = Arc::new(ModuleSlot {
            bundle: bundle.clone(),
            owner: owner.into(),
            module: OnceLock::new(),
            status,
        });
        by_digest.insert(bundle.digest.clone(), Arc::downgrade(&slot));
        locked(&self.new).push(Arc::downgrade(&slot));
        self.added.notify_one();
        slot
    }

    /// The bundles that must stay on the disk.
    pub(crate) fn in_use(&self) -> Vec<Digest> {
        let mut by_digest = locked(&self.by_digest);
        by_digest.retain(|_, slot| slot.strong_count() > 0);
        by_digest.keys().filter_map(|digest| digest.parse().ok()).collect()
    }

    /// Loads what is wanted; never returns.
    pub(crate) async fn run(self: Arc<Self>, bundles: Arc<Bundles>) {
        let mut tasks = JoinSet::new();
        loop {
            self.added.notified().await;
            while tasks.try_join_next().is_some() {}
            for slot in locked(&self.new).drain(..) {
                tasks.spawn(load_while_wanted(slot, Arc::clone(&bundles)));
            }
        }
    }
}

async fn load_while_wanted(slot: Weak<ModuleSlot>, bundles: Arc<Bundles>) {
    let mut backoff = FetchBackoff::default();
    while let Some(slot) = slot.upgrade() {
        match slot.load(&bundles).await {
            Ok(module) => {
                slot.module.get_or_init(|| module);
                return slot.status.send_modify(String::clear);
            }
            Err(error) if slot.status.send_replace(error.to_string()) != error.to_string() => {
                warn!(bundle = slot.bundle.digest, %error, "a filter's module can't be loaded; trying again");
            }
            Err(_logged) => {}
        }
        backoff.wait().await;
    }
}
