//! Asks hosts directly whether they answer. Gossip needs seconds to notice a silent host, and a change in that time
//! could start a second copy of what runs there.

use crate::api::Api;
use crate::state::attach::AskError;
use atoll_model::NodeName;
use futures_util::{StreamExt as _, stream};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum hosts that one request asks at the same time.
const CONCURRENCY_MAX: usize = 64;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::api) struct ProbeParams {
    pub probe: bool,
}

/// Returns those of `hosts` that don't answer now.
pub(super) async fn silent_hosts(api: &Api, hosts: BTreeSet<NodeName>) -> BTreeSet<NodeName> {
    let mut answers = stream::iter(hosts)
        .map(|host| {
            let attached = api.attached.clone();
            async move { (attached.read_health(&host, PROBE_TIMEOUT).await, host) }
        })
        .buffer_unordered(CONCURRENCY_MAX);
    let mut silent = BTreeSet::new();
    while let Some((answer, host)) = answers.next().await {
        if matches!(answer, Err(AskError::NotAttached(_) | AskError::Timeout | AskError::Gone)) {
            silent.insert(host);
        }
    }
    silent
}
