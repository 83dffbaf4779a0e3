//! Keeps a copy of a server from starting unless somebody confirms it. In gossip the later process wins, so the copy
//! would take the node's place with older volumes, or an older store.

use crate::config::NodeConfig;
use anyhow::bail;
use atoll_identity::Identity;
use atoll_model::Role;
use atoll_process::{files, network};
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;

/// The address at which the node ran last, in the data folder.
const ADDRESS_FILE: &str = "gossip-address";
/// The MAC addresses of the machine on which it ran last, one in each line.
const HARDWARE_FILE: &str = "mac-addresses";
const INTERFACES: &str = "/sys/class/net";
/// Marks a data folder as a copy, so that it stays off while the original restarts.
const MARKER_FILE: &str = "clone-of";

/// Fails if this node still runs where this data folder was used last, or if that was another machine.
pub(crate) async fn check(config: &NodeConfig, identity: &Identity) -> anyhow::Result<()> {
    if !config.roles.has(Role::Host) && !config.roles.has(Role::Control) {
        return Ok(());
    }
    let read =
        |name| std::fs::read_to_string(config.data_dir.join(name)).ok()?.trim().parse::<SocketAddr>().ok();
    let is_free = |address| UdpSocket::bind(address).is_ok();
    // If this process's own port is taken, the answer could come from this machine.
    let last = read(ADDRESS_FILE)
        .filter(|last| is_free(config.gossip.listen) && !(network::is_local(last.ip()) && is_free(*last)));
    let hardware_file = config.data_dir.join(HARDWARE_FILE);
    let hardware = std::fs::read_to_string(&hardware_file).unwrap_or_default();
    let original = match (read(MARKER_FILE), last) {
        (Some(original), _) => original,
        (None, Some(last)) if is_other_machine(&hardware, &mac_addresses(INTERFACES.as_ref())) => last,
        (None, Some(last)) if atoll_gossip::node_at(identity, last).await.as_ref() == Some(&config.name) => {
            last
        }
        (None, _) => return Ok(()),
    };
    let marker = config.data_dir.join(MARKER_FILE);
    files::keep(&marker, format!("{original}\n").as_bytes(), 0o600)?;
    // Removing the marker is all that it takes to confirm.
    files::keep(&hardware_file, b"", 0o600)?;
    bail!(
        "this machine is a clone: {} was running at {original}, where it may have newer data. Empty {} to join it as \
         another node. If the original is gone for good, remove {} to go on with this copy's data",
        config.name,
        config.data_dir.display(),
        marker.display()
    )
}

/// Saves the addresses by which a copy of this data folder knows its original.
pub(crate) fn save_address(config: &NodeConfig, advertised: SocketAddr) {
    for (name, text) in
        [(ADDRESS_FILE, format!("{advertised}\n")), (HARDWARE_FILE, mac_addresses(INTERFACES.as_ref()))]
    {
        if let Err(error) = files::keep(&config.data_dir.join(name), text.as_bytes(), 0o600) {
            tracing::warn!(%error, "cannot save the node's address; a clone of this machine would take its place");
        }
    }
}

/// The permanent addresses of the network cards. A container has none, and gets a new random one at each start.
fn mac_addresses(interfaces: &Path) -> String {
    let permanent = |folder: &Path| {
        let read = |name| std::fs::read_to_string(folder.join(name)).ok();
        (folder.join("device").exists() && read("addr_assign_type")?.trim() == "0")
            .then(|| read("address"))?
    };
    std::fs::read_dir(interfaces)
        .into_iter()
        .flatten()
        .filter_map(|entry| permanent(&entry.ok()?.path()))
        .collect()
}

fn is_other_machine(before: &str, now: &str) -> bool {
    !before.is_empty() && !now.is_empty() && !now.lines().any(|address| before.contains(address))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn only_network_cards_identify_a_machine() {
        let interfaces = tempfile::tempdir().unwrap();
        for (name, child, assignment) in
            [("eth0", "device", "0\n"), ("lo", "", "0\n"), ("usb0", "device", "1\n")]
        {
            let folder = interfaces.path().join(name);
            std::fs::create_dir_all(folder.join(child)).unwrap();
            std::fs::write(folder.join("addr_assign_type"), assignment).unwrap();
            std::fs::write(folder.join("address"), format!("{name}\n")).unwrap();
        }
        let now = mac_addresses(interfaces.path());
        for (before, expected) in [("eth1\neth0\n", false), ("", false), ("eth1\nlo\nusb0\n", true)] {
            assert_eq!(is_other_machine(before, &now), expected, "{before}");
        }
        assert!(!is_other_machine("eth0\n", ""));
    }
}
