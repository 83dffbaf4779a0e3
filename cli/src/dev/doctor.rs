//! Checks whether `atoll dev` can run on this machine. Leaves nothing behind.

use super::layout::edge_ip;
use super::procfs::boot_id;
use super::settings::default_data_folder;
use super::state::RunFile;
use crate::api::doctor::HERE;
use crate::args::DoctorArgs;
use atoll_doctor::words::duration;
use atoll_doctor::{Check, Finding, machine as judge};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::time::{Duration, SystemTime};

/// As many as there are regions by default.
const EDGES: usize = 3;
/// Archives and shared folders shift the times of files by up to a time zone.
const FILE_TIME_SLACK: Duration = Duration::from_secs(86_400);

pub(crate) fn examine(args: &DoctorArgs) -> Vec<Finding> {
    let data = match args.data.clone().map_or_else(default_data_folder, Ok) {
        Ok(data) => data,
        Err(failure) => {
            return vec![Check::Disk.error(HERE, &failure.what, "set HOME, or use `--dev --data DIR`")];
        }
    };
    let existing = data.ancestors().find(|folder| folder.exists()).unwrap_or_else(|| Path::new("."));
    let machine = atoll_node::machine::measure(existing);
    let judges = [judge::disk, judge::memory, judge::file_limit];
    let mut findings: Vec<_> = judges.into_iter().filter_map(|judge| judge(HERE, &machine)).collect();
    let own = addresses_in_use(&data);
    findings.push(port(args.https_port, "--https-port", true, &own));
    findings.push(port(args.http_port, "--http-port", false, &own));
    findings.extend(clock());
    findings
}

/// The addresses of an `atoll dev` that runs in this folder.
fn addresses_in_use(data: &Path) -> Vec<SocketAddr> {
    let run = RunFile::load(data);
    let is_running = run.boot_id == boot_id() && run.nodes.values().any(|node| node.is_alive());
    run.addresses.into_values().filter(|_| is_running).collect()
}

fn port(port: u16, flag: &str, has_quic: bool, own: &[SocketAddr]) -> Finding {
    let subject = format!("{flag} {port}");
    if own.iter().any(|address| address.port() == port) {
        return Check::Port.ok(&subject, "`atoll dev` is running, and has this port");
    }
    for address in (0..EDGES).map(|edge| SocketAddr::new(edge_ip(edge), port)) {
        let tcp = TcpListener::bind(address).err().map(|error| ("TCP", error));
        let udp = || has_quic.then(|| UdpSocket::bind(address))?.err().map(|error| ("UDP", error));
        let Some((transport, error)) = tcp.or_else(udp) else { continue };
        let other = format!("choose another port: `atoll dev {flag} 0` picks a free one");
        let advice = match error.kind() {
            ErrorKind::AddrInUse => {
                format!("stop that program (`ss -tulpn sport = :{port}` names it), or {other}")
            }
            ErrorKind::AddrNotAvailable => {
                "give the loopback interface all of 127.0.0.0/8, and bring it up".to_owned()
            }
            _ => other,
        };
        let reason = atoll_process::listen::reason(&error);
        return Check::Port.error(
            &subject,
            &format!("{address} ({transport}) can't be used: {reason}"),
            &advice,
        );
    }
    Check::Port.ok(&subject, "the port is free")
}

/// Without a platform, the only other time at hand is that of this program's file.
fn clock() -> Option<Finding> {
    let installed = std::env::current_exe().ok()?.metadata().ok()?.modified().ok()?;
    let behind =
        installed.duration_since(SystemTime::now()).ok().filter(|behind| *behind > FILE_TIME_SLACK)?;
    let summary = format!(
        "the clock is {} before the time of this program's file",
        duration(behind.as_secs().saturating_mul(1_000))
    );
    Some(Check::Clock.warning(HERE, &summary, "synchronize it: `timedatectl set-ntp true`"))
}
