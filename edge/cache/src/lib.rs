//! The edge's cache. It responds from memory, and fetches what it lacks once for all requests that wait for it.
//!
//! [`rfc9111`] has the standard's rules, [`index`] the stored responses, [`in_flight`] those being fetched, and
//! [`serve`] combines them. The cache is empty after a restart: nothing is on disk.

pub mod answer;
mod changed;
mod compressing;
pub mod counts;
pub mod encoding;
pub mod fetch;
pub(crate) mod in_flight;
pub mod index;
pub mod key;
pub mod metrics;
pub mod object;
pub mod pressure;
pub mod purge;
pub mod rfc9111;
pub mod serve;
pub mod shareable;
pub mod status;
pub mod store;
pub mod tags;

use arc_swap::ArcSwap;
use atoll_process::fair_share::FairSemaphore;
use atoll_proxy::Body;
use atoll_routing::fields::may_override_method;
use atoll_wire::record;
use changed::ChangedResources;
use counts::Counts;
use http::header::HeaderMap;
use http::{Method, Request};
use http_body::Body as _;
use index::Index;
use object::Object;
use purge::{PurgeEffect, Purges};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether the cache may respond: only to a GET or HEAD that has no body and no field that overrides its method.
pub fn is_for_cache(request: &Request<Body>) -> bool {
    matches!(*request.method(), Method::GET | Method::HEAD)
        && request.body().is_end_stream()
        && !overrides_method(request.headers())
}

/// Whether a field may override the method.
#[must_use]
pub fn overrides_method(fields: &HeaderMap) -> bool {
    fields.keys().any(|name| may_override_method(name.as_str()))
}

/// Maximum concurrent direct fetches after a shared fetch fails, and again of those that stop waiting for one.
const DIRECT_FETCHES_MAX: usize = 64;

/// The cache, shared by all workers.
#[derive(Debug)]
pub struct Cache {
    pub index: Arc<Index>,
    pub purges: ArcSwap<Purges>,
    /// Set while this edge may have missed purges. Until it has caught up, stored responses are validated before use.
    pub(crate) behind: Arc<AtomicBool>,
    pub counts: Counts,
    /// Resources that were changed through this edge, and that other edges may still have stored as they were.
    pub changed: ChangedResources,
    /// Permits for direct fetches after a shared fetch fails.
    pub(crate) direct_fetches: FairSemaphore,
    /// Permits for requests that stop waiting for a shared fetch.
    pub(crate) early_fetches: FairSemaphore,
    /// Permits for compressing stored bodies.
    pub(crate) compressing: FairSemaphore,
    /// Permits for the compressions that run or wait.
    pub(crate) compression_queue: FairSemaphore,
}

impl Cache {
    /// Creates a cache of at most `bytes_max`. Bodies larger than `object_max` are not stored.
    pub fn new(bytes_max: u64, object_max: u64, behind: Arc<AtomicBool>) -> Arc<Self> {
        Arc::new(Self {
            index: Arc::new(Index::new(bytes_max, object_max)),
            purges: ArcSwap::default(),
            behind,
            counts: Counts::default(),
            changed: ChangedResources::default(),
            direct_fetches: FairSemaphore::new("cache-retries", DIRECT_FETCHES_MAX),
            early_fetches: FairSemaphore::new("cache-bypasses", DIRECT_FETCHES_MAX),
            compressing: FairSemaphore::new("cache-compressions", compressing::CONCURRENT_MAX),
            compression_queue: FairSemaphore::new("cache-compression-queue", compressing::QUEUED_MAX),
        })
    }

    /// Whether purges affect a stored response, including those that this edge may have missed.
    pub(crate) fn fate(&self, object: &Object) -> PurgeEffect {
        let known = object.fate(&self.purges.load());
        if self.behind.load(Ordering::Acquire) { known.max(PurgeEffect::Stale) } else { known }
    }

    /// Applies the new purges in an app's record. Only one task may call it.
    ///
    /// `key_target` maps a host's path and query to the form that the app's rules give it in cache keys, if that
    /// differs.
    pub fn purge(
        &self,
        app: &str,
        received: &record::Purges,
        key_target: impl Fn(&str, &str) -> Option<String>,
    ) {
        let mut purges = Purges::clone(&self.purges.load());
        purges.apply(app, received, key_target);
        self.purges.store(Arc::new(purges));
    }
}
