//! DNS on a node: control and edges serve the platform's zone if `[dns]` is configured.

use crate::config::NodeConfig;
use crate::config::dns::zone;
use crate::context::NodeContext;
use anyhow::Context;
use atoll_dns::ZoneKey;
use atoll_process::files::write_atomic;
use atoll_wire::node::FetchZoneKeyRequest;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::Code;
use tonic::transport::Channel;

/// The key that signs answers, in the node's data folder: a node that starts without control signs too.
const KEY_FILE: &str = "dns-zone.key";
/// Time between two looks at control's key. It stays the same, unless control's store was lost.
const KEY_EVERY: Duration = Duration::from_secs(600);
const KEY_RETRY: Duration = Duration::from_secs(5);

/// Open DNS sockets, and what is needed to answer queries.
#[derive(Debug)]
pub(crate) struct Dns {
    bound: atoll_dns::BoundServer,
    handles: atoll_dns::Handles,
    key: KeyFile,
    node_plane: Channel,
}

impl Dns {
    /// Opens the sockets.
    pub(crate) fn bind(context: &NodeContext, node_plane: Channel) -> anyhow::Result<Self> {
        let config = &context.config;
        let zone = zone(config).context("`dns.zone` is missing")?;
        let zone =
            atoll_dns::origin(zone).with_context(|| format!("cannot serve DNS for the zone {zone:?}"))?;
        let bound = atoll_dns::bind(config.dns.clone(), &context.metrics, &context.sockets)?;
        for address in bound.addresses() {
            tracing::info!(%address, %zone, "answering DNS over UDP and TCP");
        }
        let (key, keys) = KeyFile::open(&config.data_dir);
        let handles = atoll_dns::Handles {
            key: keys,
            name: config.name.clone(),
            zone,
            gossip: context.gossip.clone(),
            tasks: context.tasks.clone(),
            drain: context.drain.clone(),
        };
        Ok(Self { bound, handles, key, node_plane })
    }

    pub(crate) fn addresses(&self) -> &[SocketAddr] {
        self.bound.addresses()
    }

    /// Starts to answer queries.
    pub(crate) fn run(self) {
        let Self { bound, handles, key, node_plane } = self;
        let drain = handles.drain.clone();
        handles.tasks.spawn("dns key", async move {
            tokio::select! {
                () = key.follow(node_plane) => {}
                () = drain.forced() => {}
            }
        });
        bound.run(handles);
    }
}

/// The key that signs answers, on disk and in use.
#[derive(Debug)]
struct KeyFile {
    path: PathBuf,
    bytes: Vec<u8>,
    used: watch::Sender<Option<Arc<ZoneKey>>>,
}

impl KeyFile {
    fn open(data_dir: &Path) -> (Self, watch::Receiver<Option<Arc<ZoneKey>>>) {
        let path = data_dir.join(KEY_FILE);
        let bytes = std::fs::read(&path).unwrap_or_default();
        let key = ZoneKey::open(&bytes).ok().map(Arc::new);
        let (used, keys) = watch::channel(key);
        (Self { path, bytes, used }, keys)
    }

    /// Fetches the key from control, again and again; never returns.
    async fn follow(mut self, node_plane: Channel) {
        let mut client = NodePlaneClient::new(node_plane);
        loop {
            let wait = match client.fetch_zone_key(FetchZoneKeyRequest {}).await {
                Ok(reply) => {
                    self.take(reply.into_inner().key);
                    KEY_EVERY
                }
                // COMPAT(7e089ae): control is of an earlier version.
                Err(status) if status.code() == Code::Unimplemented => KEY_EVERY,
                Err(status) => {
                    tracing::debug!(message = status.message(), "control gives no key for DNS; trying again");
                    KEY_RETRY
                }
            };
            tokio::time::sleep(wait).await;
        }
    }

    fn take(&mut self, bytes: Vec<u8>) {
        if bytes == self.bytes {
            return;
        }
        match ZoneKey::open(&bytes) {
            Ok(key) => {
                if let Err(error) = write_atomic(&self.path, &bytes, 0o600) {
                    tracing::warn!(%error, path = %self.path.display(), "the key for DNS can't be kept");
                }
                self.used.send_replace(Some(Arc::new(key)));
                self.bytes = bytes;
            }
            Err(error) => tracing::warn!(%error, "control's key for DNS can't be used"),
        }
    }
}

/// Returns the addresses at which clients reach an edge. Addresses that edges share come before its own, because
/// routers know better than DNS which edge is near.
pub(crate) fn advertised_edge(config: &NodeConfig, listening: &[SocketAddr]) -> Vec<IpAddr> {
    match config.anycast.addresses.as_slice() {
        shared if !shared.is_empty() && config.dns.advertise.is_empty() => {
            shared.iter().map(|address| address.ip()).collect()
        }
        _ => {
            // Only who is selected by a network's name is reached there.
            let is_in_network = |ip: &IpAddr| config.edge.networks.values().flatten().any(|own| own == ip);
            let mut all = advertised(config, listening);
            all.retain(|ip| !is_in_network(ip));
            all
        }
    }
}

/// Returns the addresses at which clients reach these listeners: the configured ones, or else those
/// on which the node listens.
pub(crate) fn advertised(config: &NodeConfig, listening: &[SocketAddr]) -> Vec<IpAddr> {
    if listening.is_empty() {
        return Vec::new();
    }
    if !config.dns.advertise.is_empty() {
        return config.dns.advertise.clone();
    }
    let mut addresses: Vec<IpAddr> =
        listening.iter().map(SocketAddr::ip).filter(|ip| !ip.is_unspecified()).collect();
    addresses.sort();
    addresses.dedup();
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(extra: &str) -> NodeConfig {
        let text = format!(
            r#"
            name = "fra1-edge"
            site = "fra1"
            region = "fra"
            roles = ["edge"]
            data_dir = "/tmp/x"
            [join]
            control = ["127.0.0.1:7000"]
            [edge]
            https = ["127.0.0.1:8443"]
            {extra}
        "#
        );
        toml::from_str(&text).unwrap()
    }

    #[test]
    fn what_is_advertised_is_what_is_reached() {
        let listening = ["0.0.0.0:443", "192.0.2.1:443", "192.0.2.1:444"].map(|text| text.parse().unwrap());
        assert_eq!(advertised(&config(""), &listening), ["192.0.2.1".parse::<IpAddr>().unwrap()]);
        let told = config("[dns]\nadvertise = [\"203.0.113.5\"]");
        assert_eq!(advertised(&told, &listening), ["203.0.113.5".parse::<IpAddr>().unwrap()]);
        assert!(advertised(&told, &[]).is_empty());
        let shared = config("[anycast]\naddresses = [\"198.51.100.7\"]");
        assert_eq!(advertised_edge(&shared, &listening), ["198.51.100.7".parse::<IpAddr>().unwrap()]);
        assert_eq!(advertised_edge(&told, &listening), advertised(&told, &listening));
    }
}
