//! Connects a microVM to its instance's network namespace by a tap device.
//!
//! The guest and the namespace both have the instance's address and 127.0.0.1. In the namespace, policy routing sends
//! packets for those to the guest. So the sidecar and the health checks treat the guest as a local program.

use atoll_process::network::capture::{DOCKER_RESOLVER_ADDRESS, STUB_RESOLVER_ADDRESS};
use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::mount::{MountFlags, mount};
use std::fs;
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::process::{Command, Stdio};

pub(super) const DEVICE: &str = "tap0";
/// The MAC address of both ends: without ARP, a device sends to its own address.
pub(super) const MAC_ADDRESS: &str = "02:00:00:00:00:01";
const IP_PROGRAM: &str = "/sbin/ip";
const TUN_FILE: &str = "/dev/net/tun";
/// The largest MTU of a tap device. The sidecar does not fragment the datagrams that it injects.
const MTU: u32 = 65_521;
/// The source of health checks and `atoll forward`. The guest would answer 127.0.0.1 by itself.
const HOST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 54);
/// Makes room for rules before the table of local addresses.
const DEMOTE_LOCAL_TABLE: &str = "rule add pref 100 lookup local\nrule del pref 0\n";

/// Whether this host has iproute2, and its systemd unit allows the device.
pub(crate) fn is_available() -> bool {
    Path::new(IP_PROGRAM).exists() && fs::File::options().read(true).write(true).open(TUN_FILE).is_ok()
}

/// Creates the device in this process's network namespace, for QEMU as `user`. Needs root.
pub(crate) fn create(address: Ipv4Addr, user: u32) -> io::Result<()> {
    let commands = format!(
        "tuntap add {DEVICE} mode tap user {user}
        link set {DEVICE} address {MAC_ADDRESS} mtu {MTU} arp off up
        route add default dev {DEVICE} src {HOST_ADDRESS} table 100
        rule add pref 10 iif lo to {address} lookup 100
        rule add pref 10 iif lo to 127.0.0.1 lookup 100
        {DEMOTE_LOCAL_TABLE}"
    );
    let mut ip = Command::new(IP_PROGRAM).args(["-batch", "-"]).env_clear().stdin(Stdio::piped()).spawn()?;
    ip.stdin.take().map_or(Ok(()), |mut input| input.write_all(commands.as_bytes()))?;
    if !ip.wait()?.success() {
        return Err(io::Error::other("`ip` has failed"));
    }
    for device in ["all", DEVICE] {
        for (name, value) in [("route_localnet", "1"), ("accept_local", "1"), ("rp_filter", "0")] {
            fs::write(format!("/proc/sys/net/ipv4/conf/{device}/{name}"), value)?;
        }
    }
    Ok(())
}

/// Gives QEMU a device file in the sandbox's mount namespace. Without udev, only root may open the machine's.
pub(crate) fn provide_device_file(user: u32) -> io::Result<()> {
    let original = fs::metadata(TUN_FILE)?;
    if original.mode() & 0o006 == 0o006 {
        return Ok(());
    }
    mount("tmpfs", "/dev/net", "tmpfs", MountFlags::NOSUID, c"mode=0755,size=1m")?;
    mknodat(CWD, TUN_FILE, FileType::CharacterDevice, Mode::RUSR | Mode::WUSR, original.rdev())?;
    chown(TUN_FILE, Some(user), None)
}

/// The guest's input for `ip -batch`. `calls` has the ports on which the sidecar listens at 127.0.0.1.
pub(super) fn guest_commands(address: Ipv4Addr, calls: &[u16]) -> String {
    let addresses = [HOST_ADDRESS, DOCKER_RESOLVER_ADDRESS, STUB_RESOLVER_ADDRESS].map(|ip| ip.to_string());
    let destinations =
        addresses.into_iter().chain(calls.iter().map(|port| format!("127.0.0.1 dport {port}")));
    let rules =
        String::from_iter(destinations.map(|to| format!("rule add pref 10 iif lo to {to} lookup 100\n")));
    format!(
        "link set eth0 mtu {MTU} arp off up
        address add {address}/32 dev eth0
        route add default dev eth0
        route add default dev eth0 src {address} table 100
        {rules}{DEMOTE_LOCAL_TABLE}"
    )
}
