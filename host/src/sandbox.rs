//! Separates programs that run without a container from each other and from the host.
//!
//! Each service has a user of its own on the host. Its programs see the system's files and their own folders, but no
//! others of the node, and no other processes. They stay within the service's limits.
//!
//! [`Sandboxes`] prepares that, as root. [`enter`] is run in the program's process, and then becomes the program.

mod enter;
mod ownership;
mod syscalls;
pub(crate) mod vm;

pub use enter::enter;
pub(crate) use ownership::{give, give_all, is_shared};

use crate::cgroups::{Cgroups, Hierarchy};
use crate::config::{Config, SandboxMode, VmConfig};
use crate::runtime_class::RuntimeClass;
use atoll_model::{ClusterName, InstanceId, Resources, ServiceSpec, Volume};
use atoll_process::files::{private_dir, write_atomic};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError};
use vm::Machine;
use vm::image::GuestImage;
use vm::transport::AgentEndpoint;

/// The first user id of services. systemd's list of reserved ranges has nothing from here on.
const USERS_FROM: u32 = 1_879_100_000;
/// The file with the users of services, in the node's data folder.
const USERS_FILE: &str = "users.json";
/// A folder in the node's data folder, for a trial at the start.
const TRIAL: &str = "sandbox-trial";
/// A folder within the instance's folder.
const SECRETS: &str = "secrets";
/// A file there, while its program has a virtual machine.
const AGENT_FILE: &str = "vm-agent.json";

const SANDBOX_ADVICE: &str = "Run the node as root with the shipped unit, check its drop-ins and the disk's free space, \
                              and restart it. Only if all apps may read the node's keys, set `host.sandbox = \"off\"`";

/// Folders for temporary files, of which each instance has its own.
const PRIVATE: [&str; 2] = ["/tmp", "/var/tmp"];

/// What a program's process does before it becomes the program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sandbox {
    /// The id of its user and group.
    user: u32,
    /// The node's data folder, which it does not see.
    hidden: PathBuf,
    /// Folders in there that it sees nevertheless.
    seen: Vec<PathBuf>,
    /// Volumes among those, each with the folder of the app on which it is mounted too.
    #[serde(default)]
    mounts: Vec<VolumeMount>,
    /// Volumes among those, each with a further path in [`Self::hidden`].
    #[serde(default)]
    aliases: Vec<(PathBuf, PathBuf)>,
    /// A further path of its working directory there, in which its commands start.
    #[serde(default)]
    home: Option<PathBuf>,
    /// Folders and files below [`PRIVATE`] that the deploy names. It sees them if its user gets there on the host.
    named: Vec<PathBuf>,
    /// Its `/tmp`.
    temporary: PathBuf,
    /// Its `/etc/passwd` and `/etc/group`, in which its user has a name.
    names: Vec<(PathBuf, PathBuf)>,
    /// Groups of processes with limits, which it joins.
    cgroups: Vec<PathBuf>,
    /// Groups that its user is in besides its own.
    groups: Vec<u32>,
    /// Names the agent of its virtual machine, which runs all commands.
    agent_file: Option<PathBuf>,
}

/// A volume in the place of a folder of the working directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VolumeMount {
    pub volume: PathBuf,
    /// Relative to the working directory.
    pub path: String,
}

/// The instance for which a sandbox is made.
#[derive(Debug)]
pub(crate) struct SandboxSpec {
    /// The service whose user it has.
    pub cluster: ClusterName,
    pub instance: InstanceId,
    /// The instance's folder on this host.
    pub folder: PathBuf,
    pub working_dir: PathBuf,
    /// Whether that has the files of a deploy.
    pub has_bundle: bool,
    /// The host's folder that is its `/tmp`.
    pub temporary: PathBuf,
    /// The program, if its path is absolute.
    pub program: Option<PathBuf>,
    pub volumes: Vec<PathBuf>,
    pub mounts: Vec<VolumeMount>,
    /// Volumes, each with its [stable path](Sandboxes::stable_volume_path).
    pub aliases: Vec<(PathBuf, PathBuf)>,
    /// The [stable path](Sandboxes::stable_working_dir) of its working directory.
    pub home: Option<PathBuf>,
    /// A program of the platform that it runs, wherever that is installed.
    pub tool: Option<PathBuf>,
    pub resources: Resources,
    /// The port on which its program listens; 0 without one.
    pub port: u16,
    /// The loopback ports of the services that it calls.
    pub calls: Vec<u16>,
    pub named_ports: Vec<u16>,
    pub is_udp: bool,
    /// Its address, if it has a network identity.
    pub address: Option<Ipv4Addr>,
    pub stop_signal: i32,
    pub has_vm: bool,
    /// The image that its microVM runs.
    pub image: Option<GuestImage>,
}

impl SandboxSpec {
    /// The folder with its secrets. The container of an image has its own mounts of them.
    fn secrets(&self) -> Option<PathBuf> {
        Some(self.folder.join(SECRETS)).filter(|secrets| self.image.is_none() && secrets.is_dir())
    }

    /// What the deploy names below folders that are hidden.
    fn named(&self) -> Vec<PathBuf> {
        let is_hidden = |path: &&PathBuf| PRIVATE.iter().any(|place| path.starts_with(place));
        let folder = (!self.has_bundle).then_some(&self.working_dir).filter(is_hidden);
        // What is in the folder comes with it. A folder above, such as `/`, brings nothing.
        let comes_with_it = self.has_bundle || folder.is_some();
        let program = self
            .program
            .iter()
            .filter(|program| !(comes_with_it && program.starts_with(&self.working_dir)))
            .filter(is_hidden);
        folder.into_iter().chain(program).cloned().collect()
    }
}

/// Starts programs in their sandbox. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Launcher {
    /// The program that enters the sandbox.
    launcher: PathBuf,
    sandbox: Arc<Sandbox>,
    /// The virtual machine of the program, if it gets one.
    machine: Option<Arc<Machine>>,
}

impl Launcher {
    pub(crate) fn has_vm(&self) -> bool {
        self.sandbox.agent_file.is_some()
    }

    /// Wraps a command, so that it runs where the program does.
    pub(crate) fn through(&self, command: &Command) -> Command {
        self.wrap(command, None)
    }

    /// Wraps the program itself, which may have a virtual machine in the sandbox.
    pub(crate) fn of_program(&self, command: &Command) -> Command {
        self.wrap(command, self.machine.as_deref())
    }

    fn wrap(&self, command: &Command, machine: Option<&Machine>) -> Command {
        let described = serde_json::to_string(&(&*self.sandbox, machine)).unwrap_or_default();
        crate::program::launched(command, &self.launcher, &["sandbox", &described])
    }
}

/// The sandboxes of a host.
#[derive(Debug)]
pub(crate) struct Sandboxes {
    launcher: PathBuf,
    data_dir: PathBuf,
    /// The users of services.
    users: Mutex<BTreeMap<String, u32>>,
    /// Whether programs that start now get a sandbox.
    pub(crate) is_on: bool,
    pub(crate) cgroups: Cgroups,
    mode: SandboxMode,
    vm: Option<VmConfig>,
    /// Whether its microVMs get tap devices.
    has_taps: bool,
    /// Whether it can run services with `microvm`.
    pub(crate) offers_vms: bool,
    /// Whether it refuses programs with a limit of memory.
    pub(crate) lacks_limits: bool,
}

impl Sandboxes {
    /// The folder that workloads must not see.
    pub(crate) fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Finds out what the host may do. Blocks for a moment.
    pub(crate) fn open(config: &Config, data_dir: &Path, launcher: &Path) -> io::Result<Self> {
        let tried = match config.sandbox {
            SandboxMode::Off => Err("`host.sandbox` is off".to_owned()),
            SandboxMode::Auto => check_root().and_then(|()| try_one(data_dir, launcher)),
            SandboxMode::On => {
                check_root().and_then(|()| try_one(data_dir, launcher)).map_err(cannot_sandbox)?;
                Ok(())
            }
            SandboxMode::Vm => {
                // Programs that need a machine of their own must not run without one.
                check_vm(config.vm.as_ref())
                    .and_then(|()| try_one(data_dir, launcher))
                    .map_err(cannot_run_vms)?;
                Ok(())
            }
        };
        let file = data_dir.join(USERS_FILE);
        let known = match std::fs::read(&file) {
            Ok(text) => Some(serde_json::from_slice(&text).map_err(io::Error::other)?),
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => None,
            Err(cause) => return Err(cause),
        };
        let is_on = match (&tried, &known) {
            (Ok(()), _) => true,
            // Programs that were separated must not become root because a disk is full.
            (Err(why), Some(_)) if config.sandbox == SandboxMode::Auto => {
                let text =
                    format!("programs here had sandboxes, and none can be made now: {why}. {SANDBOX_ADVICE}");
                return Err(io::Error::other(text));
            }
            (Err(why), _) => {
                let text = "programs without a container run as the host's user, and are not separated from each other";
                tracing::info!(why, "{text}");
                false
            }
        };
        let users: BTreeMap<String, u32> = known.unwrap_or_default();
        if is_on {
            // A restart on a full disk must need no room.
            atoll_process::files::keep(&file, &serde_json::to_vec(&users).map_err(io::Error::other)?, 0o600)?;
        }
        let has_taps = config.vm.is_some() && vm::tap::is_available();
        let obstacle = config.vm.as_ref().and_then(|vm| tried.and_then(|()| check_vm(Some(vm))).err());
        let refusal = config.vm.as_ref().and_then(|vm| {
            let tap_fault =
                || (!has_taps).then(|| "a tap device needs iproute2 and the current `vm.conf`".to_owned());
            obstacle.clone().or_else(|| vm::kernel::fault(&vm.images.join("kernel"))).or_else(tap_fault)
        });
        if let Some(why) = &refusal {
            tracing::warn!(why, "this host has `[host.vm]`, and can't run services with `microvm`");
        }
        Ok(Self {
            launcher: launcher.to_owned(),
            data_dir: data_dir.to_owned(),
            users: Mutex::new(users),
            is_on,
            cgroups: Cgroups::find(config.slice.as_ref()),
            mode: config.sandbox,
            has_taps,
            offers_vms: config.vm.is_some() && refusal.is_none(),
            lacks_limits: match config.sandbox {
                SandboxMode::Off | SandboxMode::Vm => false,
                SandboxMode::Auto | SandboxMode::On => !is_on || !Hierarchy::find().limits_memory(),
            },
            vm: config.vm.clone().filter(|_| obstacle.is_none() || config.sandbox == SandboxMode::Vm),
        })
    }

    /// Checks what [`Self::open`] needs, as far as that is possible without making a sandbox.
    pub(crate) fn check(config: &Config, data_dir: &Path) -> io::Result<()> {
        match config.sandbox {
            SandboxMode::Vm => {
                check_vm(config.vm.as_ref()).and_then(|()| check_root()).map_err(cannot_run_vms)
            }
            SandboxMode::On => check_root().map_err(cannot_sandbox),
            SandboxMode::Auto if data_dir.join(USERS_FILE).exists() => check_root().map_err(cannot_sandbox),
            SandboxMode::Auto | SandboxMode::Off => Ok(()),
        }
    }

    /// Whether a service would get a microVM without a tap device.
    pub(crate) fn lacks_tap(&self, spec: &ServiceSpec) -> bool {
        !self.has_taps && self.class_of(spec) == RuntimeClass::MicroVm
    }

    /// The class of programs that ask for none.
    pub(crate) const fn default_class(&self) -> RuntimeClass {
        match (self.is_on, self.mode) {
            (false, _) => RuntimeClass::Process,
            (true, SandboxMode::Vm) => RuntimeClass::MicroVm,
            (true, _) => RuntimeClass::Sandbox,
        }
    }

    pub(crate) const fn class_of(&self, spec: &ServiceSpec) -> RuntimeClass {
        RuntimeClass::of(spec, self.default_class())
    }

    /// The path at which a program sees a volume whichever set it is in, since servers store absolute paths. `None` if it has
    /// only the host's path, which changes in a restore.
    pub(crate) fn stable_volume_path(&self, spec: &ServiceSpec, volume: &Volume) -> Option<PathBuf> {
        (self.is_on && spec.network_identity && spec.image.is_none())
            .then(|| self.data_dir.join("mounts").join(volume.name.as_str()))
    }

    /// The same for the working directory, whose path on the host changes with each instance. It does not depend on the
    /// volumes: one that is added later gets files that have this path in them.
    pub(crate) fn stable_working_dir(&self, spec: &ServiceSpec) -> Option<PathBuf> {
        (self.class_of(spec) == RuntimeClass::Sandbox && spec.network_identity && spec.bundle.is_some())
            .then(|| self.data_dir.join("app"))
    }

    /// Makes the sandbox of an instance, whose folders are there. `None` if the host separates nothing. Blocks. The
    /// error is for the app's developer.
    pub(crate) fn prepare(&self, occupant: &SandboxSpec) -> Result<Option<Launcher>, String> {
        let SandboxSpec { cluster, instance, folder, working_dir, volumes, resources, .. } = occupant;
        let limited = !resources.is_default();
        if !self.is_on {
            volumes.iter().for_each(|volume| is_shared(volume));
            // On a developer's machine, the limits of the other hosts don't matter.
            return match limited && self.mode == SandboxMode::Auto {
                true => Err("this host can't limit what a program uses; its log says why. Run the service in a container, or \
                             leave out `resources`"
                    .to_owned()),
                false => Ok(None),
            };
        }
        let failed = |cause: io::Error| format!("its sandbox can't be made: {cause}");
        let user = self.user(cluster).map_err(failed)?;
        let machine = self
            .vm
            .as_ref()
            .filter(|_| occupant.has_vm)
            .map(|vm| machine(vm, occupant, self.launcher.clone()));
        let agent_file = folder.join(AGENT_FILE);
        match machine {
            Some(_) => AgentEndpoint::create(&agent_file, occupant.address.is_some()).map_err(failed)?,
            None => drop(std::fs::remove_file(&agent_file)),
        }
        let resources = match &machine {
            Some(machine) => machine.around(resources),
            None => *resources,
        };
        let of_org = self.cgroups.of_org(&cluster.org);
        let cgroups = match resources.is_default() {
            // Without limits of its own, it runs where the host has no control groups too.
            true => {
                of_org.create().ok().and_then(|()| of_org.make(instance, &resources).ok()).unwrap_or_default()
            }
            false => of_org.make(instance, &resources)?,
        };
        let temporary = occupant.temporary.clone();
        private_dir(&temporary).map_err(failed)?;
        // As everywhere. On the host, only root gets there.
        std::fs::set_permissions(&temporary, Permissions::from_mode(0o1777)).map_err(failed)?;
        let names = names(folder, cluster, user, working_dir).map_err(failed)?;
        // Without a bundle, the program is somewhere on the host, and finds there what its user may read.
        for tree in volumes.iter().chain(occupant.has_bundle.then_some(working_dir)) {
            give(tree, user).map_err(failed)?;
        }
        occupant
            .secrets()
            .iter()
            .try_for_each(|secrets| ownership::let_read(secrets, user))
            .map_err(failed)?;
        let mut seen = Self::seen(occupant);
        seen.extend(
            machine.iter().flat_map(|machine| [machine.images.clone(), machine.agent_program.clone()]),
        );
        // Whoever is in the group of this device may use it.
        let kvm = machine.as_ref().and_then(|_| std::fs::metadata("/dev/kvm").ok());
        let groups = kvm.map(|device| device.gid()).into_iter().collect();
        let sandbox = Sandbox {
            user,
            hidden: self.data_dir.clone(),
            seen,
            mounts: occupant.mounts.clone(),
            aliases: occupant.aliases.clone(),
            home: occupant.home.clone(),
            named: occupant.named(),
            temporary,
            names,
            cgroups,
            groups,
            agent_file: machine.as_ref().map(|_| agent_file),
        };
        let (launcher, machine) = (self.launcher.clone(), machine.map(Arc::new));
        Ok(Some(Launcher { launcher, sandbox: Arc::new(sandbox), machine }))
    }

    /// The node's own folders that an instance sees.
    fn seen(occupant: &SandboxSpec) -> Vec<PathBuf> {
        let bundle = occupant.has_bundle.then_some(&occupant.working_dir).cloned();
        let trust = Some(occupant.folder.join(crate::inspection::TRUST)).filter(|trust| trust.is_dir());
        occupant
            .volumes
            .iter()
            .chain(&occupant.tool)
            .cloned()
            .chain(bundle)
            .chain(occupant.secrets())
            .chain(trust)
            .collect()
    }

    /// The way into the sandbox of a program that runs, for commands beside it. The error is for whoever wants to run
    /// one.
    pub(crate) fn of_running(&self, occupant: &SandboxSpec) -> Result<Launcher, String> {
        let users = self.users.lock().unwrap_or_else(PoisonError::into_inner);
        let known = users.get(&occupant.cluster.to_string()).copied();
        drop(users);
        let user = known.ok_or("its host has lost the way into its sandbox: restart the service")?;
        let list = |name: &str| (occupant.folder.join(name), Path::new("/etc").join(name));
        let names = ["passwd", "group"].map(list).into_iter().filter(|(file, _)| file.is_file()).collect();
        let sandbox = Sandbox {
            user,
            hidden: self.data_dir.clone(),
            seen: Self::seen(occupant),
            mounts: occupant.mounts.clone(),
            aliases: occupant.aliases.clone(),
            home: occupant.home.clone(),
            named: occupant.named(),
            temporary: occupant.temporary.clone(),
            names,
            cgroups: self.cgroups.of_org(&occupant.cluster.org).existing(&occupant.instance),
            groups: Vec::new(),
            // COMPAT(3a0bc0ae): a machine that an earlier version has started has no agent.
            agent_file: Some(occupant.folder.join(AGENT_FILE)).filter(|file| file.exists()),
        };
        Ok(Launcher { launcher: self.launcher.clone(), sandbox: Arc::new(sandbox), machine: None })
    }

    /// The user of a service, which it keeps.
    fn user(&self, cluster: &ClusterName) -> io::Result<u32> {
        let mut users = self.users.lock().unwrap_or_else(PoisonError::into_inner);
        let cluster = cluster.to_string();
        if let Some(user) = users.get(&cluster) {
            return Ok(*user);
        }
        let user = users.values().max().map_or(USERS_FROM, |last| last + 1);
        let mut with_new = users.clone();
        with_new.insert(cluster, user);
        let text = serde_json::to_vec(&with_new).map_err(io::Error::other)?;
        write_atomic(&self.data_dir.join(USERS_FILE), &text, 0o600)?;
        *users = with_new;
        Ok(user)
    }
}

fn check_root() -> Result<(), String> {
    rustix::process::geteuid()
        .is_root()
        .then_some(())
        .ok_or_else(|| "the host does not run as root".to_owned())
}

fn cannot_sandbox(why: String) -> io::Error {
    io::Error::other(format!("programs must have sandboxes here, but {why}. {SANDBOX_ADVICE}"))
}

fn cannot_run_vms(why: String) -> io::Error {
    io::Error::other(format!("`host.sandbox` is \"vm\", which this host can't do: {why}"))
}

fn check_vm(vm: Option<&VmConfig>) -> Result<(), String> {
    let vm = vm.ok_or("`[host.vm]` is missing, with `images`")?;
    for name in ["kernel", "initrd"] {
        let file = vm.images.join(name);
        if !file.is_file() {
            return Err(format!("there is no {}: `infra/vm/build` makes it", file.display()));
        }
    }
    let found = Command::new(vm::QEMU).arg("--version").output();
    found.map_err(|cause| format!("{}: {cause}", vm::QEMU))?;
    if vm.accelerator == "kvm" {
        let opened = std::fs::OpenOptions::new().read(true).write(true).open("/dev/kvm");
        opened.map_err(|cause| format!("/dev/kvm: {cause}"))?;
    }
    Ok(())
}

fn machine(vm: &VmConfig, occupant: &SandboxSpec, agent_program: PathBuf) -> Machine {
    let resources = &occupant.resources;
    Machine {
        images: vm.images.clone(),
        accelerator: vm.accelerator.clone(),
        memory_bytes: resources.memory_bytes.unwrap_or(vm.memory_bytes),
        processors: resources.cpu_millis.unwrap_or(1_000).div_ceil(1_000),
        processes: resources.processes,
        port: occupant.port,
        calls: occupant.calls.clone(),
        named_ports: occupant.named_ports.clone(),
        is_udp: occupant.is_udp,
        address: occupant.address,
        stop_signal: occupant.stop_signal,
        volumes: occupant
            .volumes
            .iter()
            .chain(occupant.aliases.iter().map(|(_, alias)| alias))
            .cloned()
            .collect(),
        image: occupant.image.clone(),
        agent_program,
    }
}

/// Tries whether a program can be put into a sandbox. A unit of systemd, or a container around the node, may not let
/// it.
fn try_one(data_dir: &Path, launcher: &Path) -> Result<(), String> {
    let temporary = data_dir.join(TRIAL);
    let failed = |cause: io::Error| format!("a sandbox can't be made: {cause}");
    private_dir(&temporary).map_err(failed)?;
    let given = give(&temporary, USERS_FROM).and_then(|()| std::fs::remove_dir(&temporary));
    given.and_then(|()| private_dir(&temporary)).map_err(failed)?;
    let sandbox = Sandbox {
        user: USERS_FROM,
        hidden: data_dir.to_owned(),
        seen: Vec::new(),
        mounts: Vec::new(),
        aliases: Vec::new(),
        home: None,
        named: Vec::new(),
        temporary: temporary.clone(),
        names: Vec::new(),
        cgroups: Vec::new(),
        agent_file: None,
        groups: Vec::new(),
    };
    let door = Launcher { launcher: launcher.to_owned(), sandbox: Arc::new(sandbox), machine: None };
    let mut command = Command::new("/bin/sh");
    // The first process belongs to root.
    command.args(["-c", "test ! -e /proc/1 || echo seen"]).current_dir("/");
    let tried = door.through(&command).output().map_err(failed);
    let _removed = std::fs::remove_dir(&temporary).is_ok();
    let tried = tried?;
    match tried.status.success() {
        true if tried.stdout.is_empty() => Ok(()),
        true => {
            tracing::warn!(
                "programs see each other's processes here, though not their data: that takes Linux 5.8"
            );
            Ok(())
        }
        false => Err(format!("{}; {}", tried.status, String::from_utf8_lossy(&tried.stderr).trim())),
    }
}

/// Writes lists of users and groups with the service's. Some programs, such as PostgreSQL, need a name for their user.
fn names(
    folder: &Path,
    cluster: &ClusterName,
    user: u32,
    home: &Path,
) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let name = cluster.service.as_str();
    let lines = [
        (
            "passwd",
            format!("{name}:x:{user}:{user}::{}:/bin/sh\n", home.to_string_lossy().replace([':', '\n'], "_")),
        ),
        ("group", format!("{name}:x:{user}:\n")),
    ];
    let mut made = Vec::new();
    for (list, line) in lines {
        let system = Path::new("/etc").join(list);
        let Ok(all) = std::fs::read_to_string(&system) else { continue };
        // The first line of a name counts.
        let others = all.lines().filter(|other| !other.starts_with(&format!("{name}:")));
        let text: String = others.map(|other| format!("{other}\n")).collect();
        let file = folder.join(list);
        write_atomic(&file, format!("{text}{line}").as_bytes(), 0o644)?;
        made.push((file, system));
    }
    Ok(made)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_program_among_temporary_files_is_seen() {
        let named = |working_dir: &str, program: &str| {
            let occupant = SandboxSpec {
                cluster: "default/shop/web".parse().unwrap(),
                instance: "i-01maehexzr06tkxpgjyzgf604p".parse().unwrap(),
                folder: "/data/i-1".into(),
                temporary: "/data/i-1/tmp".into(),
                working_dir: working_dir.into(),
                has_bundle: working_dir.starts_with("/data"),
                program: Some(program.into()),
                volumes: Vec::new(),
                mounts: Vec::new(),
                aliases: Vec::new(),
                home: None,
                tool: None,
                resources: Resources::default(),
                port: 0,
                calls: Vec::new(),
                named_ports: Vec::new(),
                is_udp: false,
                address: None,
                stop_signal: 15,
                has_vm: false,
                image: None,
            };
            occupant.named().iter().map(|path| path.display().to_string()).collect::<Vec<_>>()
        };
        assert_eq!(named("/", "/tmp/app/web"), ["/tmp/app/web"]);
        assert_eq!(named("/tmp/app", "/tmp/app/web"), ["/tmp/app"]);
        assert_eq!(named("/tmp/app", "/var/tmp/web"), ["/tmp/app", "/var/tmp/web"]);
        assert_eq!(named("/data/i-1/files", "/data/i-1/files/web"), Vec::<String>::new());
        assert_eq!(named("/srv", "/usr/bin/web"), Vec::<String>::new());
    }

    #[test]
    fn a_service_keeps_its_user_and_no_other_gets_it() {
        let folder = tempfile::tempdir().unwrap();
        let config = Config { sandbox: SandboxMode::Off, ..Config::default() };
        let open = || Sandboxes::open(&config, folder.path(), Path::new("")).unwrap();
        let user = |sandboxes: &Sandboxes, cluster: &str| sandboxes.user(&cluster.parse().unwrap()).unwrap();
        let first = open();
        let (web, api) = (user(&first, "default/shop/web"), user(&first, "default/shop/api"));
        assert_ne!(web, api);
        let second = open();
        assert_eq!(user(&second, "default/shop/api"), api);
        assert!(user(&second, "default/other/web") > api);
    }
}
