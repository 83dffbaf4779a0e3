//! The hostname and the address of an instance.

use crate::state::InstanceRecord;
use atoll_model::{RegionName, ServiceName};
use atoll_process::files::keep;
use atoll_process::network::inbound::INGRESS_ADDRESS;
use atoll_process::network::launcher::HOSTNAME_FILE;
use atoll_routing::instance_address::{instance_address, service_address};
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

#[derive(Debug, Clone)]
pub(crate) struct NetworkIdentity {
    pub hostname: String,
    pub address: Ipv4Addr,
}

/// Servers such as RabbitMQ find their data by the hostname. A restore changes the id of volumes, a recovery their
/// region and a preview their app, so only the service's name is stable.
pub(crate) fn hostname(instance: &InstanceRecord) -> Option<String> {
    instance.spec.network_identity.then(|| match &instance.spec.hostname {
        Some(hostname) if !instance.is_job => hostname.clone(),
        None if !instance.is_job && instance.volumes.is_some() => instance.cluster.service.to_string(),
        _ => instance.instance.to_string(),
    })
}

impl NetworkIdentity {
    /// `None` if its manifest asks for none, or its host can't give it one.
    pub(crate) fn of(instance: &InstanceRecord, region: &RegionName, lacks_tap: bool) -> Option<Self> {
        let (is_possible, cluster) = (instance.is_isolated && !lacks_tap, instance.cluster.to_string());
        Some(Self {
            hostname: hostname(instance).filter(|_| is_possible)?,
            address: if instance.has_service_address {
                service_address(&cluster)
            } else {
                instance_address(&cluster, region.as_str(), &instance.hostname())
            },
        })
    }

    /// The variable by which gunicorn and uvicorn trust the edges' forwarding headers. The app's own value wins.
    pub(crate) fn trusted_proxies() -> (String, String) {
        ("FORWARDED_ALLOW_IPS".to_owned(), format!("127.0.0.1,::1,{INGRESS_ADDRESS}"))
    }

    /// Writes the file from which a program's launcher takes the hostname. Blocks.
    pub(crate) fn write_hostname(&self, folder: &Path) -> io::Result<PathBuf> {
        let path = folder.join(HOSTNAME_FILE);
        keep(&path, self.hostname.as_bytes(), 0o644).map(|_| path)
    }

    /// Writes a container's `/etc/hosts`, where its engine would give the hostname to 127.0.0.1. The service's name is
    /// left to the resolver, which knows the other instances too.
    pub(crate) fn write_hosts(&self, folder: &Path, service: &ServiceName) -> io::Result<PathBuf> {
        let (Self { hostname, address }, path) = (self, folder.join("hosts"));
        let own =
            if hostname == service.as_str() { String::new() } else { format!("{address}\t{hostname}\n") };
        let text = format!("127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n{own}");
        keep(&path, text.as_bytes(), 0o644)?;
        Ok(path)
    }
}
