//! Runs a program in a virtual machine of its own, inside its sandbox: QEMU's `microvm`, which has few devices and starts fast.
//!
//! The machine sees the files that the sandbox shows, or those of an [image]. With a network identity it has a [tap]
//! device; otherwise QEMU forwards its port. `infra/vm` makes its kernel and its first process.

pub(super) mod exec;
pub(crate) mod export;
pub(crate) mod image;
mod initrd;
pub(super) mod kernel;
pub(super) mod tap;
pub(crate) mod transport;
mod udp_mirror;

use crate::cgroups::Hierarchy;
use crate::ports::AGENT_PORT;
use crate::process::{Process, SavedProcess};
use atoll_model::Resources;
use atoll_process::files::private_dir;
use image::GuestImage;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::ffi::OsString;
use std::fs;
use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use transport::{AgentConfig, AgentEndpoint};

pub(super) const QEMU: &str = "qemu-system-x86_64";
/// A static program that every guest has, whatever its root is.
pub(crate) const GUEST_BUSYBOX: &str = "/dev/busybox";
/// A script that has a guest forget the files that it has looked up, since the host has changed some. The guests of
/// earlier versions lack the folder for such requests.
pub(crate) const DROP_CACHES: &str = "cd /dev/requests || exit 0
: >drop-caches; while [ -e drop-caches ]; do /dev/busybox sleep 0.1; done";
/// The host's loopback, as the machine reaches it.
const HOST: &str = "10.0.2.2";
const LOOPBACK: &str = "127.0.0.1";
/// The socket on which QEMU takes orders.
const MONITOR: &str = "monitor";
/// How often to look whether the program listens.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The exit status if the machine ended without its program's.
const NO_STATUS: u8 = 125;
/// Asks [`run`] to kill the guest's processes. The others in its process group ignore this signal by default.
const KILL_REQUEST: Signal = Signal::URG;
/// How long a guest may take to write its cache out after that.
const KILL_TIMEOUT: Duration = Duration::from_secs(8);

/// A machine for one program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Machine {
    /// The folder with `kernel` and `initrd`.
    pub images: PathBuf,
    /// `kvm`, or `tcg` for emulation.
    pub accelerator: String,
    pub memory_bytes: u64,
    pub processors: u32,
    /// Maximum processes and threads of the program.
    pub processes: Option<u32>,
    /// The port on which the program listens; 0 without one.
    pub port: u16,
    /// The loopback ports of the services that it calls.
    pub calls: Vec<u16>,
    #[serde(default)]
    pub named_ports: Vec<u16>,
    pub is_udp: bool,
    /// The instance's address, if it has a network identity.
    pub address: Option<Ipv4Addr>,
    pub stop_signal: i32,
    pub volumes: Vec<PathBuf>,
    pub image: Option<GuestImage>,
    /// This program, which runs the [agent](crate::vm_agent).
    pub agent_program: PathBuf,
}

/// What QEMU needs beside the machine's memory.
const OVERHEAD_BYTES: u64 = 256 << 20;
/// The agent's threads count as the program's processes.
const AGENT_THREADS: u32 = 5;

impl Machine {
    /// The limits around the machine. Those of the program's processes apply in it.
    pub(super) fn around(&self, limits: &Resources) -> Resources {
        // The guest has no more than its own memory without that limit, too.
        let memory_bytes = Hierarchy::find().limits_memory().then_some(self.memory_bytes + OVERHEAD_BYTES);
        Resources { memory_bytes, processes: None, ..*limits }
    }

    fn ports(&self) -> impl Iterator<Item = u16> {
        self.named_ports.iter().copied().chain([self.port]).filter(|port| *port != 0)
    }
}

/// Runs a command in the machine, with this process's environment and folder. Returns its exit status.
pub(super) fn run(
    machine: &Machine,
    agent: &AgentEndpoint,
    user: u32,
    command: &[OsString],
) -> io::Result<u8> {
    let here = std::env::temp_dir().join(format!("vm-{}", std::process::id()));
    private_dir(&here)?;
    let ended =
        prepare(machine, agent, user, command, &here).and_then(|()| block_on(run_in(machine, agent, &here)));
    let status = fs::read_to_string(here.join("status")).ok().and_then(|text| text.trim().parse().ok());
    let _removed = fs::remove_dir_all(&here).is_ok();
    let ended = ended?;
    if status.is_none() {
        let _no_reader = writeln!(
            io::stderr(),
            "atoll: the virtual machine has failed (QEMU: {ended}); writes that were not synced may be lost"
        );
    }
    Ok(match (status, ended.signal()) {
        (Some(status), _) => status,
        (None, Some(signal)) => exit_code(-1, signal),
        (None, None) => NO_STATUS,
    })
}

/// Kills the program of a machine that `runner` runs. That happens in the guest if it responds: killing QEMU would also
/// lose what the program has written and not synced, which other runtimes keep.
pub(crate) async fn kill(runner: &SavedProcess) {
    let Some(runner) = Process::adopt(runner.pid, runner.start_time) else { return };
    runner.signal(KILL_REQUEST);
    if tokio::time::timeout(KILL_TIMEOUT, runner.leader_ended()).await.is_err() {
        runner.signal(Signal::KILL);
    }
}

/// The exit status that a shell would report.
pub(crate) fn exit_code(status: i32, signal: i32) -> u8 {
    u8::try_from(if signal > 0 { 128 + signal } else { status }).unwrap_or(NO_STATUS)
}

pub(crate) fn block_on<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(work);
    // A read of standard input may never end.
    runtime.shutdown_background();
    result
}

/// Writes the files that the guest's first process reads.
fn prepare(
    machine: &Machine,
    agent: &AgentEndpoint,
    user: u32,
    command: &[OsString],
    here: &Path,
) -> io::Result<()> {
    let translated_calls = if machine.address.is_some() { &[][..] } else { &machine.calls };
    let inside = |text: &OsString| from_inside(&text.to_string_lossy(), translated_calls);
    let image = machine.image.as_ref();
    let environment = atoll_process::deferred_env::next_environment();
    let volumes = machine.volumes.iter().map(|volume| volume.display().to_string());
    let volumes = Vec::from_iter(volumes.chain(image.into_iter().flat_map(|image| image.volumes.clone())));
    let config = AgentConfig {
        token: agent.token,
        command: command.iter().map(inside).collect(),
        environment: environment
            .iter()
            .map(|(name, value)| (name.to_string_lossy().into_owned(), inside(value)))
            .collect(),
        folder: image.map_or_else(std::env::current_dir, |image| Ok(image.working_dir.clone()))?,
        image_user: image.map(|image| image.user.clone()),
        stop_signal: machine.stop_signal,
        calls: translated_calls.to_vec(),
        volumes: volumes.clone(),
    };
    let processes = machine.processes.map(|most| most.saturating_add(AGENT_THREADS).to_string());
    let files = [
        // The agent takes an image's user once it has entered the image.
        ("user", image.map_or(user, |_| 0).to_string()),
        ("root", image.map_or("", |_| export::IMAGE).to_owned()),
        ("processes", processes.unwrap_or_default()),
        (
            "shm",
            image
                .and_then(|image| image.shm_bytes)
                .map_or_else(|| "100%".to_owned(), |bytes| bytes.to_string()),
        ),
        // As `/proc/net/tcp` has it.
        ("ports", Vec::from_iter(machine.ports().map(|port| format!("{port:04X}"))).join("|")),
        ("network", machine.address.map(|ip| tap::guest_commands(ip, &machine.calls)).unwrap_or_default()),
        ("hostname", fs::read_to_string("/proc/sys/kernel/hostname")?),
        ("volumes", volumes.into_iter().map(|path| path + "\n").collect()),
        ("agent", machine.agent_program.display().to_string()),
        ("config", here.join("agent.json").display().to_string()),
        ("agent.json", serde_json::to_string(&config)?),
    ];
    files.iter().try_for_each(|(name, text)| fs::write(here.join(name), text))?;
    initrd::write(&machine.images.join("initrd"), &here.join("initrd"))
}

async fn run_in(
    machine: &Machine,
    agent: &AgentEndpoint,
    here: &Path,
) -> io::Result<std::process::ExitStatus> {
    let mut stop = signal(SignalKind::terminate())?;
    let mut kill = signal(SignalKind::from_raw(KILL_REQUEST.as_raw()))?;
    let mut qemu = Command::new(QEMU);
    // Of its own group: what is meant for the program must not end the machine.
    qemu.args(arguments(machine, agent, here)).stdin(Stdio::null()).process_group(0).kill_on_drop(true);
    let mut qemu = qemu.spawn()?;
    let forwarded = forward(machine, here);
    tokio::pin!(forwarded);
    let mut is_forwarded = false;
    loop {
        tokio::select! {
            ended = qemu.wait() => return ended,
            _ = stop.recv() => fs::write(here.join("stop"), "")?,
            _ = kill.recv() => fs::write(here.join("kill"), "")?,
            done = &mut forwarded, if !is_forwarded => {
                done?;
                is_forwarded = true;
            }
        }
    }
}

/// Makes the program's ports show in the instance's namespace.
async fn forward(machine: &Machine, here: &Path) -> io::Result<()> {
    match machine.address {
        _ if machine.ports().next().is_none() => Ok(()),
        Some(address) => udp_mirror::run(address, &Vec::from_iter(machine.ports()), &here.join("udp")).await,
        None if machine.is_udp => Ok(()),
        None => forward_tcp(machine.port, here).await,
    }
}

/// Forwards the program's port once something listens on it. Earlier, connections would be accepted and then hang.
async fn forward_tcp(port: u16, here: &Path) -> io::Result<()> {
    while !here.join("listens").exists() {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let rule = format!("hostfwd_add net tcp:{LOOPBACK}:{port}-{LOOPBACK}:{port}");
    let monitor = UnixStream::connect(here.join(MONITOR)).await?;
    let (answers, mut questions) = monitor.into_split();
    let mut answers = BufReader::new(answers).lines();
    // It greets first, and answers each question with a line.
    let _greeting = answers.next_line().await?;
    let allow = json!({ "execute": "qmp_capabilities" });
    let add = json!({ "execute": "human-monitor-command", "arguments": { "command-line": rule } });
    for question in [allow, add] {
        questions.write_all(format!("{question}\n").as_bytes()).await?;
        let answer = answers.next_line().await?.unwrap_or_default();
        let answer: Value = serde_json::from_str(&answer).unwrap_or_default();
        // The command prints what is wrong, and nothing otherwise.
        let is_well = answer["return"].as_str().is_none_or(|said| said.trim().is_empty());
        if !is_well || answer["error"].is_object() {
            return Err(io::Error::other(format!("QEMU does not forward port {port}: {answer}")));
        }
    }
    Ok(())
}

fn arguments(machine: &Machine, agent: &AgentEndpoint, here: &Path) -> Vec<String> {
    // The emulator's cache of translated code would grow to 1 GiB, far beyond `OVERHEAD_BYTES`.
    let accelerator = machine.accelerator.replace("tcg", "tcg,tb-size=96");
    let share = |id: &str, path: &Path| {
        // Commas separate options, and two stand for one.
        let path = path.display().to_string().replace(',', ",,");
        [
            "-fsdev".to_owned(),
            format!("local,id={id},path={path},security_model=none,multidevs=remap"),
            "-device".to_owned(),
            format!("virtio-9p-device,fsdev={id},mount_tag={id}"),
        ]
    };
    let user_network = format!("user,id=net,hostfwd=tcp:{}:{AGENT_PORT}-{LOOPBACK}:{AGENT_PORT}", agent.ip);
    let network = match machine.address {
        Some(_) => format!("tap,id=net,ifname={},script=no,downscript=no", tap::DEVICE),
        None if machine.is_udp => {
            format!("{user_network},hostfwd=udp:{LOOPBACK}:{0}-{LOOPBACK}:{0}", machine.port)
        }
        None => user_network,
    };
    let own = [
        ("-M", "microvm,x-option-roms=off,isa-serial=on,rtc=on,pit=on,pic=on".to_owned()),
        ("-accel", accelerator),
        ("-cpu", "max".to_owned()),
        ("-m", format!("{}M", machine.memory_bytes >> 20)),
        ("-smp", machine.processors.to_string()),
        ("-display", "none".to_owned()),
        ("-serial", "stdio".to_owned()),
        ("-kernel", machine.images.join("kernel").display().to_string()),
        ("-initrd", here.join("initrd").display().to_string()),
        ("-append", "console=ttyS0 quiet loglevel=3 no_timer_check panic=-1 reboot=t".to_owned()),
        ("-netdev", network),
        ("-qmp", format!("unix:{},server=on,wait=off", here.join(MONITOR).display())),
        ("-device", format!("virtio-net-device,netdev=net,mac={}", tap::MAC_ADDRESS)),
    ];
    let flags = ["-nodefaults", "-no-user-config", "-no-reboot"].map(str::to_owned);
    // Emulated, the machine measures its clock by its own timer only if both count instructions. Else it may never start.
    let clock = (machine.accelerator == "tcg").then(|| ("-icount", "shift=auto".to_owned()));
    let own = own.into_iter().chain(clock).flat_map(|(name, value)| [name.to_owned(), value]);
    let shares =
        [share("root", export::ROOT.as_ref()), share("volumes", export::ROOT.as_ref()), share("here", here)];
    flags.into_iter().chain(own).chain(shares.into_iter().flatten()).collect()
}

/// Replaces the addresses of the services that the program calls: the host's loopback is not its own.
pub(crate) fn from_inside(text: &str, calls: &[u16]) -> String {
    let mut text = text.to_owned();
    for port in calls {
        let (outside, inside) = (format!("{LOOPBACK}:{port}"), format!("{HOST}:{port}"));
        let mut from = 0;
        while let Some(at) = text[from..].find(&outside).map(|at| from + at) {
            let after = at + outside.len();
            from = after;
            if !text[after..].starts_with(|c: char| c.is_ascii_digit()) {
                text.replace_range(at..after, &inside);
                from = at + inside.len();
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_calls_through_its_host() {
        let calls = [80, 8081];
        assert_eq!(from_inside("http://127.0.0.1:8081/a", &calls), "http://10.0.2.2:8081/a");
        assert_eq!(from_inside("127.0.0.1:80 127.0.0.1:8080", &calls), "10.0.2.2:80 127.0.0.1:8080");
    }

    #[test]
    fn a_comma_in_a_path_is_no_option() {
        let machine = Machine {
            images: "/vm".into(),
            accelerator: "tcg".to_owned(),
            memory_bytes: 64 << 20,
            processors: 1,
            processes: None,
            port: 80,
            calls: Vec::new(),
            named_ports: Vec::new(),
            is_udp: false,
            address: None,
            stop_signal: 15,
            volumes: Vec::new(),
            image: None,
            agent_program: "/atoll".into(),
        };
        let agent = AgentEndpoint { ip: Ipv4Addr::LOCALHOST, token: 1 };
        assert!(
            arguments(&machine, &agent, Path::new("/a,b")).iter().any(|word| word.contains("path=/a,,b,"))
        );
    }
}
