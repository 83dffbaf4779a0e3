//! Says to the engine how an instance's container is to be.

use super::error::ContainerError;
use super::image::ImageConfig;
use crate::expand::expand;
use atoll_model::container::{ContainerSpec, FileMount};
use atoll_model::image::{Image, Resources, Volume};
use atoll_model::{InstanceId, ServiceSpec};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

/// Where a container sees the secrets that are files.
const SECRETS: &str = "/run/secrets";
/// The label with the name of the service, for people who look at the engine.
const LABEL: &str = "dev.atoll.service";
/// What entrypoints need that start as root, prepare their folders and switch to another user. Podman gives as much by
/// default, and Docker more.
const ROOT_CAPABILITIES: [&str; 9] =
    ["CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT"];
/// The kernel refuses to run a file with a capability that the container lacks, and web servers have this one.
const BIND_CAPABILITY: &str = "NET_BIND_SERVICE";
const TMPFS_OPTIONS: &str = "rw,nosuid,nodev,mode=1777";
/// Programs that must be process 1 themselves.
const INIT_PROGRAMS: [&str; 3] = ["init", "s6-svscan", "systemd"];

/// What a container needs that is not in the specification of its service.
#[derive(Debug, Clone, Default)]
pub(crate) struct ContainerEnvironment {
    /// The environment, without the secrets that are files.
    pub environment: BTreeMap<String, String>,
    /// Folders and files of the host, each with its path in the container.
    pub mounts: Vec<Mount>,
    /// The engine's name for the network; empty: the host's usual one.
    pub network: String,
    /// The name of the service.
    pub cluster: String,
    /// `None`: the engine chooses one.
    pub hostname: Option<String>,
    /// The control groups of its organization, if the host can make them.
    pub cgroups: Option<crate::cgroups::OrgCgroups>,
    /// The folder for its writable layer; `None`: the engine's.
    pub layer_folder: Option<PathBuf>,
}

/// A folder or a file that a container shares with its host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mount {
    pub source: PathBuf,
    pub target: String,
    pub is_writable: bool,
}

/// The engine's name for the container of an instance.
#[must_use]
pub(crate) fn name(instance: &InstanceId) -> String {
    format!("atoll-{instance}")
}

/// The mounts of a service's volumes. `folder` says where the host keeps a volume.
pub(crate) fn volumes(spec: &ServiceSpec, folder: impl Fn(&Volume) -> PathBuf) -> Vec<Mount> {
    let mount = |volume: Volume| Mount {
        source: folder(&volume),
        target: volume.path_in_container(),
        is_writable: !spec.shared_volumes.iter().any(|shared| shared.name == volume.name && shared.read_only),
    };
    spec.mounted_volumes().map(mount).collect()
}

/// The mounts of the files that a deploy has uploaded, which are unpacked in `bundle`. Blocks.
pub(crate) fn uploaded_files(mounts: &[FileMount], bundle: &Path) -> io::Result<Vec<Mount>> {
    let top = bundle.join(FileMount::FOLDER);
    let mut folders: Vec<PathBuf> = mounts.first().map(|_| top.clone()).into_iter().collect();
    while let Some(folder) = folders.pop() {
        // Whatever the host's umask is, the image's user reads them.
        fs::set_permissions(&folder, Permissions::from_mode(0o755))?;
        for entry in fs::read_dir(&folder)? {
            let entry = entry?;
            folders.extend(entry.file_type()?.is_dir().then(|| entry.path()));
        }
    }
    let mount = |mount: &FileMount| {
        let source = top.join(&mount.source).canonicalize()?;
        match source.starts_with(bundle.canonicalize()?) {
            true => Ok(Mount { source, target: mount.path.clone(), is_writable: false }),
            false => Err(io::Error::other(format!("`{}` is outside of them", mount.source.escape_debug()))),
        }
    };
    mounts.iter().map(mount).collect()
}

/// Makes the mount points that lie within an uploaded folder. The engine can't, because that is read-only. Blocks.
pub(crate) fn create_mount_points(folder: &Mount, mounts: &[Mount], tmpfs: &[String]) -> io::Result<()> {
    let mounted = mounts.iter().map(|mount| (&mount.target, mount.source.is_file()));
    for (target, is_file) in mounted.chain(tmpfs.iter().map(|target| (target, false))) {
        let Ok(inner) = Path::new(target).strip_prefix(&folder.target) else { continue };
        let (mut path, mut components) = (folder.source.clone(), inner.components().peekable());
        while let Some(Component::Normal(name)) = components.next() {
            path.push(name);
            match fs::symlink_metadata(&path) {
                Ok(existing) if existing.is_dir() => continue,
                // A link is followed only within the folder.
                Ok(_) => match path.canonicalize() {
                    Ok(target) if target.is_dir() && target.starts_with(&folder.source) => {
                        path = target;
                        continue;
                    }
                    _ => break,
                },
                Err(_) if is_file && components.peek().is_none() => drop(fs::File::create_new(&path)?),
                Err(_) => fs::create_dir(&path)?,
            }
            fs::set_permissions(&path, Permissions::from_mode(0o755))?;
        }
    }
    Ok(())
}

/// Moves secrets that are files to where the container sees them. `values` has the variables with their paths here.
pub(crate) fn secret_files(spec: &ServiceSpec, values: &mut BTreeMap<String, String>) -> Vec<Mount> {
    let files = spec.secrets.iter().filter(|(_, used)| used.file);
    let mounts = files.filter_map(|(variable, _)| {
        let (source, target) = (PathBuf::from(values.remove(variable)?), format!("{SECRETS}/{variable}"));
        if !spec.mounted_secrets.contains(variable) {
            values.insert(variable.clone(), target.clone());
        }
        Some(Mount { source, target, is_writable: false })
    });
    mounts.collect()
}

/// The request that makes the container. `reference` is the engine's name for the image.
pub(super) fn creation(
    spec: &ServiceSpec,
    (reference, image): (&str, &ImageConfig),
    around: &ContainerEnvironment,
) -> Result<Value, ContainerError> {
    // Everybody on the host can read a command line.
    let public = around.environment.iter().filter(|(name, _)| !spec.is_secret_value(name));
    let public = public.map(|(name, value)| (name.clone(), value.clone())).collect();
    let command = image.command(spec, |word| expand(word, &public))?;
    let program = command.first().ok_or(ContainerError::NoCommand)?.rsplit('/').next().unwrap_or_default();
    let environment: Vec<String> =
        around.environment.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let mounts: Vec<Value> = around.mounts.iter().map(mount).collect();
    let (container, is_writable) = (&spec.container, spec.container.is_writable());
    let mut host = json!({
        "ReadonlyRootfs": !is_writable,
        // A microVM has a first process of its own.
        "Init": !spec.microvm && container.init.unwrap_or_else(|| is_writable && !INIT_PROGRAMS.contains(&program)),
        "CapDrop": ["ALL"],
        "SecurityOpt": ["no-new-privileges"],
        // A program without capabilities can listen on a port such as 80: nobody else is in its network.
        "Sysctls": { "net.ipv4.ip_unprivileged_port_start": "0" },
        "NetworkMode": around.network,
        "Mounts": mounts,
        // Its carrier writes the output to a file that has a limit.
        "LogConfig": { "Type": "none" },
        "RestartPolicy": { "Name": "no" },
    });
    if around.hostname.is_some() && around.network == "none" {
        // Docker starts the program before the sidecar can add the address on which it may listen.
        host["Sysctls"]["net.ipv4.ip_nonlocal_bind"] = "1".into();
    }
    if is_writable {
        // Podman would pass them on to any user, who could then become root.
        let of_root = ROOT_CAPABILITIES.into_iter().filter(|_| image.starts_as_root(spec));
        host["CapAdd"] = of_root.chain([BIND_CAPABILITY]).collect();
    } else {
        add_tmp(&mut host);
    }
    if let Some(bytes) =
        container.shm_bytes.or_else(|| (!spec.is_legacy_container()).then(|| tmpfs_bytes(spec)))
    {
        host["ShmSize"] = json!(bytes);
    }
    // A microVM's limits are those of its sandbox.
    limit(&mut host, if spec.microvm { Resources::default() } else { spec.resources });
    Ok(json!({
        "Image": reference,
        "Hostname": around.hostname,
        // An entrypoint drops the image's `CMD`, so that this is the whole command.
        "Entrypoint": command,
        "Env": environment,
        "User": container.user,
        "WorkingDir": container.working_dir,
        // The host runs the checks.
        "Healthcheck": { "Test": ["NONE"] },
        "Labels": { LABEL: around.cluster },
        "HostConfig": host,
    }))
}

/// Adds a `/tmp` in memory to a request's `HostConfig`.
pub(super) fn add_tmp(host: &mut Value) {
    host["Tmpfs"]["/tmp"] = json!(TMPFS_OPTIONS);
}

fn tmpfs_bytes(spec: &ServiceSpec) -> u64 {
    spec.resources.memory_bytes.unwrap_or(ContainerSpec::SHM_BYTES_DEFAULT)
}

/// Adds a service's `tmpfs` folders to a request's `HostConfig`. They belong to its user, because runc replaces the mode
/// by that of the image's folder. Podman would copy the files that they are meant to hide.
pub(super) fn add_tmpfs(host: &mut Value, spec: &ServiceSpec, is_podman: bool) {
    let uid = spec.container.user.as_deref().and_then(|user| user.split(':').next()?.parse::<u32>().ok());
    let owner =
        if is_podman { Some(",notmpcopyup,U".to_owned()) } else { uid.map(|uid| format!(",uid={uid}")) };
    let options = format!("{TMPFS_OPTIONS},size={}{}", tmpfs_bytes(spec), owner.unwrap_or_default());
    for path in &spec.container.tmpfs {
        host["Tmpfs"][path] = json!(options);
    }
}

/// Moves a request's `tmpfs` from `/var/run` to `/run`. Returns whether it had one.
pub(super) fn rename_var_run(request: &mut Value) -> bool {
    let Some(folders) = request["HostConfig"]["Tmpfs"].as_object_mut() else { return false };
    folders.remove("/var/run").map(|options| folders.insert("/run".to_owned(), options)).is_some()
}

fn mount(mount: &Mount) -> Value {
    json!({
        "Type": "bind", "Source": mount.source, "Target": mount.target, "ReadOnly": !mount.is_writable,
    })
}

fn limit(host: &mut Value, resources: Resources) {
    host["OomScoreAdj"] = json!(crate::program::OOM_SCORE_ADJUST);
    if let Some(millis) = resources.cpu_millis {
        host["NanoCpus"] = json!(u64::from(millis) * 1_000_000);
    }
    if let Some(bytes) = resources.memory_bytes {
        host["Memory"] = json!(bytes);
        // Memory and swap together: it may not swap.
        host["MemorySwap"] = json!(bytes);
    }
    if let Some(count) = resources.processes {
        host["PidsLimit"] = json!(count);
    }
}

/// The port of a container's program until its image is known.
pub(crate) fn port(image: &Image) -> u16 {
    image.port.unwrap_or(Image::PORT_DEFAULT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_model::SecretUse;

    #[test]
    fn a_container_may_do_little() {
        let resources =
            Resources { cpu_millis: Some(1_500), memory_bytes: Some(64 << 20), processes: Some(20) };
        let spec = ServiceSpec { run: vec!["web".into(), "$PORT".into()], resources, ..Default::default() };
        let environment = BTreeMap::from([("PORT".to_owned(), "80".to_owned())]);
        let around = ContainerEnvironment { environment, network: "none".to_owned(), ..Default::default() };
        let made = creation(&spec, ("a.b/c", &ImageConfig::default()), &around).unwrap();
        assert_eq!((&made["Entrypoint"], &made["Env"]), (&json!(["web", "80"]), &json!(["PORT=80"])));
        let host = &made["HostConfig"];
        assert_eq!((&host["ReadonlyRootfs"], &host["CapDrop"]), (&json!(true), &json!(["ALL"])));
        assert_eq!((&host["NanoCpus"], &host["Memory"]), (&json!(1_500_000_000), &json!(64 << 20)));
        assert_eq!((&host["MemorySwap"], &host["PidsLimit"]), (&json!(64 << 20), &json!(20)));
        assert!(host.get("CapAdd").is_none() && host["Init"] == false, "{host}");
    }

    #[test]
    fn only_root_gets_the_capabilities_to_drop_its_privileges() {
        let host = |image: Value| {
            let container = ContainerSpec { read_only: Some(false), ..ContainerSpec::default() };
            let spec = ServiceSpec { container, ..ServiceSpec::default() };
            let image = serde_json::from_value(image).unwrap();
            creation(&spec, ("a.b/c", &image), &ContainerEnvironment::default()).unwrap()["HostConfig"].take()
        };
        let (root, user) =
            (host(json!({ "Cmd": ["nginx"] })), host(json!({ "Cmd": ["/init"], "User": "app" })));
        assert!(
            root["CapAdd"].as_array().unwrap().contains(&json!("SETUID")) && root.get("Memory").is_none(),
            "{root}"
        );
        assert_eq!((&root["Init"], &root["ReadonlyRootfs"]), (&json!(true), &json!(false)));
        assert_eq!((&user["CapAdd"], &user["Init"]), (&json!(["NET_BIND_SERVICE"]), &json!(false)));
    }

    #[test]
    fn mount_points_are_made_only_within_the_uploaded_folder() {
        let (top, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (source, file) = (top.path().canonicalize().unwrap().join("html"), top.path().join("file"));
        fs::create_dir(&source).unwrap();
        fs::write(&file, "").unwrap();
        std::os::unix::fs::symlink(outside.path(), source.join("link")).unwrap();
        std::os::unix::fs::symlink("a", source.join("current")).unwrap();
        let at = |source: &Path, target: &str| Mount {
            source: source.into(),
            target: target.into(),
            is_writable: false,
        };
        let mounts = [
            at(&source, "/www"),
            at(&file, "/www/a/b.conf"),
            at(top.path(), "/www/media"),
            at(top.path(), "/www/link/x"),
            at(top.path(), "/www/current/state"),
            at(top.path(), "/www/../escape"),
            at(top.path(), "/www2/other"),
        ];
        create_mount_points(&mounts[0], &mounts, &["/www/a/tmp".to_owned()]).unwrap();
        assert!(
            source.join("a/b.conf").is_file()
                && source.join("a/tmp").is_dir()
                && source.join("media").is_dir()
        );
        let count = |folder: &Path| fs::read_dir(folder).unwrap().count();
        assert_eq!([&source, top.path(), outside.path()].map(count), [4, 2, 0]);
        assert!(source.join("a/state").is_dir());
    }

    #[test]
    fn a_container_sees_files_at_paths_of_its_own() {
        let used = SecretUse { secret: "tls.key".parse().unwrap(), file: true };
        let spec = ServiceSpec { secrets: [("KEY".to_owned(), used)].into(), ..Default::default() };
        let mut values = BTreeMap::from([("KEY".to_owned(), "/data/KEY".to_owned())]);
        let mounts = secret_files(&spec, &mut values);
        assert_eq!(values["KEY"], "/run/secrets/KEY");
        let mount =
            Mount { source: "/data/KEY".into(), target: "/run/secrets/KEY".into(), is_writable: false };
        assert_eq!(mounts, [mount]);
        let volume = Volume::named("data".parse().unwrap());
        let mounts =
            volumes(&ServiceSpec { volumes: vec![volume], ..ServiceSpec::default() }, |_| "/x".into());
        assert_eq!((mounts[0].target.as_str(), mounts[0].is_writable), ("/volumes/data", true));
    }
}
