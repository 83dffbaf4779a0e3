//! Runs a program in a virtual machine of its own, inside its sandbox: QEMU's `microvm`, which has few devices and starts fast.
//!
//! The machine sees the files that the sandbox shows, and its port is forwarded. `infra/vm` makes its kernel and its first
//! process.

use atoll_model::Resources;
use atoll_process::files::private_dir;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

pub(super) const QEMU: &str = "qemu-system-x86_64";
/// The host's loopback, as the machine reaches it.
const HOST: &str = "10.0.2.2";
const LOOPBACK: &str = "127.0.0.1";
/// The socket on which QEMU takes orders.
const MONITOR: &str = "monitor";
/// How often to look whether the program listens.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The exit status if the machine ended without its program's.
const NO_STATUS: u8 = 125;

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
}

/// What QEMU needs beside the machine's memory.
const OVERHEAD_BYTES: u64 = 256 << 20;

impl Machine {
    /// The limits around the machine. Those of the program's processes apply in it.
    pub(super) fn around(&self, limits: &Resources) -> Resources {
        let memory_bytes = Some(self.memory_bytes + OVERHEAD_BYTES);
        Resources { memory_bytes, processes: None, ..*limits }
    }
}

/// Runs a command in the machine, with this process's environment and folder. Returns its exit status.
pub(super) fn run(machine: &Machine, user: u32, command: &[OsString]) -> io::Result<u8> {
    let here = std::env::temp_dir().join(format!("vm-{}", std::process::id()));
    private_dir(&here)?;
    let ended = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(run_in(machine, user, command, &here));
    let status = fs::read_to_string(here.join("status")).ok().and_then(|text| text.trim().parse().ok());
    let _removed = fs::remove_dir_all(&here).is_ok();
    let ended = ended?;
    Ok(match (status, ended.signal()) {
        (Some(status), _) => status,
        (None, Some(signal)) => u8::try_from(128 + signal).unwrap_or(NO_STATUS),
        (None, None) => NO_STATUS,
    })
}

async fn run_in(
    machine: &Machine,
    user: u32,
    command: &[OsString],
    here: &Path,
) -> io::Result<std::process::ExitStatus> {
    fs::write(here.join("user"), user.to_string())?;
    // As `/proc/net/tcp` has it.
    fs::write(here.join("port"), format!("{:04X}", machine.port))?;
    fs::write(here.join("script"), here.join("run").display().to_string())?;
    fs::write(
        here.join("run"),
        script(
            machine,
            atoll_process::deferred_env::next_environment().into_iter(),
            &std::env::current_dir()?,
            command,
        ),
    )?;
    let mut stop = signal(SignalKind::terminate())?;
    let mut qemu = Command::new(QEMU);
    // Of its own group: what is meant for the program must not end the machine.
    qemu.args(arguments(machine, here)).stdin(Stdio::null()).process_group(0).kill_on_drop(true);
    let mut qemu = qemu.spawn()?;
    let forwarded = forward(machine, here);
    tokio::pin!(forwarded);
    let mut is_forwarded = machine.port == 0;
    loop {
        tokio::select! {
            ended = qemu.wait() => return ended,
            _ = stop.recv() => fs::write(here.join("stop"), "")?,
            done = &mut forwarded, if !is_forwarded => {
                done?;
                is_forwarded = true;
            }
        }
    }
}

/// Forwards the program's port once something listens on it. Earlier, connections would be accepted and then hang.
async fn forward(machine: &Machine, here: &Path) -> io::Result<()> {
    while !here.join("listens").exists() {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let port = machine.port;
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

fn arguments(machine: &Machine, here: &Path) -> Vec<String> {
    let kind =
        format!("microvm,accel={},x-option-roms=off,isa-serial=on,rtc=on,pit=on,pic=on", machine.accelerator);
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
    let image = |name: &str| machine.images.join(name).display().to_string();
    let own = [
        ("-M", kind),
        ("-cpu", "max".to_owned()),
        ("-m", format!("{}M", machine.memory_bytes >> 20)),
        ("-smp", machine.processors.to_string()),
        ("-display", "none".to_owned()),
        ("-serial", "stdio".to_owned()),
        ("-kernel", image("kernel")),
        ("-initrd", image("initrd")),
        ("-append", "console=ttyS0 quiet loglevel=3 no_timer_check panic=-1 reboot=t".to_owned()),
        ("-netdev", "user,id=net".to_owned()),
        ("-qmp", format!("unix:{},server=on,wait=off", here.join(MONITOR).display())),
        ("-device", "virtio-net-device,netdev=net".to_owned()),
    ];
    let flags = ["-nodefaults", "-no-user-config", "-no-reboot"].map(str::to_owned);
    // Emulated, the machine measures its clock by its own timer only if both count instructions. Else it may never start.
    let clock = (machine.accelerator == "tcg").then(|| ("-icount", "shift=auto".to_owned()));
    let own = own.into_iter().chain(clock).flat_map(|(name, value)| [name.to_owned(), value]);
    flags.into_iter().chain(own).chain(share("root", Path::new("/"))).chain(share("here", here)).collect()
}

/// A shell script that becomes the command. It removes itself, since the environment has secrets.
fn script(
    machine: &Machine,
    environment: impl Iterator<Item = (OsString, OsString)>,
    folder: &Path,
    command: &[OsString],
) -> String {
    let quoted = |text: &str| format!("'{}'", from_inside(text, &machine.calls).replace('\'', r"'\''"));
    let is_name = |name: &str| {
        !name.starts_with(|c: char| c.is_ascii_digit())
            && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
    };
    let mut script = "rm -f -- \"$0\"\n".to_owned();
    for (name, value) in environment {
        if let (Some(name), Some(value)) = (name.to_str().filter(|name| is_name(name)), value.to_str()) {
            script.push_str(&format!("export {name}={}\n", quoted(value)));
        }
    }
    script.push_str(&format!("cd {}\nexec", quoted(&folder.display().to_string())));
    if let Some(most) = machine.processes {
        script.push_str(&format!(" prlimit --nproc={most}"));
    }
    for word in command {
        script.push(' ');
        script.push_str(&quoted(&word.to_string_lossy()));
    }
    script.push('\n');
    script
}

/// Replaces the addresses of the services that the program calls: the host's loopback is not its own.
fn from_inside(text: &str, calls: &[u16]) -> String {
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
    fn the_command_is_quoted_for_the_shell() {
        let machine = Machine {
            images: "/vm".into(),
            accelerator: "tcg".to_owned(),
            memory_bytes: 64 << 20,
            processors: 1,
            processes: None,
            port: 80,
            calls: Vec::new(),
        };
        let environment = [("A", "it's"), ("B-C", "x"), ("1D", "x")].map(|(n, v)| (n.into(), v.into()));
        let command = ["echo", "$A; b"].map(OsString::from);
        let script = script(&machine, environment.into_iter(), Path::new("/srv"), &command);
        assert_eq!(script, "rm -f -- \"$0\"\nexport A='it'\\''s'\ncd '/srv'\nexec 'echo' '$A; b'\n");
        assert!(arguments(&machine, Path::new("/a,b")).iter().any(|word| word.contains("path=/a,,b,")));
    }
}
