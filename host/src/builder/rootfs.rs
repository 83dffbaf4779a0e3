//! The files that the build of an image sees.
//!
//! A Dockerfile can make the builder open any path, as in `FROM oci:/path`. So it gets a root folder with only the
//! system's programs and the build's own files: no other app's, no keys, and no socket of an engine.

use super::{BuilderTask, registries};
use nix::sched::{CloneFlags, unshare};
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind_recursive, mount_change,
    mount_remount, unmount,
};
use rustix::process::pivot_root;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{lchown, symlink};
use std::path::{Path, PathBuf};

const PROGRAM_FOLDERS: [&str; 6] = ["/usr", "/bin", "/sbin", "/lib", "/lib64", "/nix/store"];
/// Below `/etc`, which also has credentials. Treat these as public: the builder follows a Dockerfile's links to them.
const CONFIGURATION: [&str; 22] = [
    "alternatives",
    "apparmor",
    "apparmor.d",
    "ca-certificates",
    "containers/containers.conf",
    "containers/containers.conf.d",
    "containers/policy.json",
    "containers/registries.conf.d",
    "containers/registries.d",
    "containers/seccomp.json",
    "group",
    "hosts",
    "ld.so.cache",
    "nsswitch.conf",
    "os-release",
    "passwd",
    "pki/ca-trust",
    "pki/tls/certs",
    "resolv.conf",
    "selinux",
    "ssl/cert.pem",
    "ssl/certs",
];
/// Each has a folder for each registry, with its CAs, and with the client keys that builds must not get.
const REGISTRY_FOLDERS: [&str; 2] = ["/etc/containers/certs.d", "/etc/docker/certs.d"];
/// Below `/dev`.
const DEVICES: [&str; 7] = ["full", "fuse", "null", "random", "tty", "urandom", "zero"];
const WRITABLE_FOLDERS: [&str; 8] =
    ["/dev/shm", "/etc", "/etc/containers", "/run", "/tmp", "/var", "/var/lib", "/var/tmp"];

/// Moves this process into the new root. Every path stays what it was, because the store of images records its own.
pub(super) fn enter(task: &BuilderTask, owner: u32) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    let root = Root(task.source.with_file_name("rootfs"));
    mount_empty(&root.0)?;
    for folder in WRITABLE_FOLDERS.map(|folder| root.inner(Path::new(folder))) {
        fs::create_dir_all(&folder)?;
        lchown(folder, Some(owner), Some(owner))?;
    }
    for path in system_paths(task)
        .chain(registry_cas())
        .chain(registries::public_keys(&registries::read_policy()?))
        .filter(|path| path.exists())
    {
        root.bind(&path, Access::ReadOnly)?;
    }
    for device in DEVICES.map(|name| Path::new("/dev").join(name)).iter().filter(|path| path.exists()) {
        root.bind(device, Access::ReadWrite)?;
    }
    symlink("/proc/self/fd", root.0.join("dev/fd"))?;
    symlink("/run", root.0.join("var/run"))?;
    root.bind(Path::new("/sys"), Access::ReadOnly)?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    mount("proc", root.mount_point(Path::new("/proc"))?, "proc", flags, None)?;
    // The data folder may be below a program folder, as in /usr/local/var.
    if let Some(data_dir) = &task.data_dir {
        mount_empty(&root.inner(&data_dir.canonicalize()?))?;
    }
    for folder in [&task.source, &task.secrets, &task.cache].into_iter().filter(|folder| folder.exists()) {
        root.bind(folder, Access::ReadWrite)?;
    }
    // The old root ends up on top of the new one, from where it is detached: see pivot_root(2).
    std::env::set_current_dir(&root.0)?;
    pivot_root(".", ".")?;
    unmount(".", UnmountFlags::DETACH)?;
    std::env::set_current_dir(&task.source)
}

/// The read-only mounts: program folders, configuration, and the files that the operator names.
fn system_paths(task: &BuilderTask) -> impl Iterator<Item = PathBuf> {
    let certificates =
        ["SSL_CERT_FILE", "SSL_CERT_DIR"].into_iter().filter_map(|name| task.environment.get(name));
    let configured = certificates
        .flat_map(std::env::split_paths)
        .chain(std::env::var_os("CONTAINERS_CONF").map(PathBuf::from))
        .filter(|path| path.is_absolute());
    let configuration = CONFIGURATION.map(|name| Path::new("/etc").join(name));
    PROGRAM_FOLDERS.map(PathBuf::from).into_iter().chain(configuration).chain(configured)
}

fn registry_cas() -> impl Iterator<Item = PathBuf> {
    let children =
        |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let files = REGISTRY_FOLDERS.map(PathBuf::from).into_iter().flat_map(children).flat_map(children);
    files.filter(|file| file.extension().is_some_and(|extension| extension == "crt"))
}

/// Whether a program of the host is also in the new root.
pub(super) fn has_program(path: &Path) -> bool {
    let is_inside = |path: &Path| PROGRAM_FOLDERS.iter().any(|folder| path.starts_with(folder));
    is_inside(path) && path.canonicalize().is_ok_and(|file| file.is_file() && is_inside(&file))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    ReadOnly,
    ReadWrite,
}

/// The folder that becomes the root.
struct Root(PathBuf);

impl Root {
    fn inner(&self, path: &Path) -> PathBuf {
        self.0.join(path.strip_prefix("/").unwrap_or(path))
    }

    fn mount_point(&self, path: &Path) -> io::Result<PathBuf> {
        let target = self.inner(path);
        if path.is_dir() {
            fs::create_dir_all(&target)?;
        } else if !target.exists() {
            fs::create_dir_all(target.parent().unwrap_or(&self.0))?;
            File::create(&target)?;
        }
        Ok(target)
    }

    fn bind(&self, path: &Path, access: Access) -> io::Result<()> {
        let bind = || -> io::Result<()> {
            let target = self.mount_point(path)?;
            mount_bind_recursive(path, &target)?;
            // The user namespace locks flags such as `nosuid`, and runc 1.1 then can't mount these files read-only. It
            // needs none of them: it ignores the setuid bits of the host's users, and can't create devices.
            let flags = if access == Access::ReadOnly { MountFlags::RDONLY } else { MountFlags::empty() };
            Ok(mount_remount(&target, MountFlags::BIND | flags, "")?)
        };
        bind().map_err(|error| {
            io::Error::new(error.kind(), format!("cannot mount {}: {error}", path.display()))
        })
    }
}

fn mount_empty(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    Ok(mount("tmpfs", folder, "tmpfs", MountFlags::empty(), c"mode=0755,size=256m")?)
}
