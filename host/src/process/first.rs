//! The first process of a container, through which checks and the sidecar reach its network.

use super::SavedProcess;
use atoll_process::NetworkNamespace;
use atoll_wire::sidecar;
use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};

/// The first process of an instance's container, which has its network. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct FirstProcess {
    state: Arc<Mutex<(Option<SavedProcess>, Option<NetworkNamespace>)>>,
    /// The instance's address, if it has a network identity.
    pub address: Option<Ipv4Addr>,
}

impl FirstProcess {
    pub(crate) fn new(known: Option<SavedProcess>, address: Option<Ipv4Addr>) -> Self {
        Self { state: Arc::new(Mutex::new((known, None))), address }
    }

    pub(crate) fn set(&self, process: Option<SavedProcess>) {
        *self.state.lock().unwrap_or_else(PoisonError::into_inner) = (process, None);
    }

    pub(crate) fn get(&self) -> Option<SavedProcess> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).0.clone()
    }

    /// What the sidecar is told about it.
    pub(crate) fn told(&self) -> sidecar::Container {
        let process = self.get();
        process.map_or_else(Default::default, |process| sidecar::Container {
            pid: process.pid,
            start_time: process.start_time,
        })
    }

    /// The container's network. It stays open until there is another process.
    pub(crate) fn network(&self) -> io::Result<NetworkNamespace> {
        let mut known = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(network) = &known.1 {
            return Ok(network.clone());
        }
        let starts = || io::Error::new(io::ErrorKind::NotFound, "its container is being started");
        let process = known.0.clone().ok_or_else(starts)?;
        let network = NetworkNamespace::of_process(process.pid, process.start_time)?;
        known.1 = Some(network.clone());
        Ok(network)
    }
}
