//! Says to the engine how an instance's container is to be.

use crate::expand::{ExpandError, expand};
use atoll_model::image::{Image, Resources, Volume};
use atoll_model::{InstanceId, ServiceSpec};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Where a container sees the secrets that are files.
const SECRETS: &str = "/run/secrets";
/// The label with the name of the service, for people who look at the engine.
const LABEL: &str = "dev.atoll.service";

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
pub(crate) fn volumes(volumes: &[Volume], folder: impl Fn(&Volume) -> PathBuf) -> Vec<Mount> {
    let mount = |volume: &Volume| Mount {
        source: folder(volume),
        target: volume.path_in_container(),
        is_writable: true,
    };
    volumes.iter().map(mount).collect()
}

/// Moves secrets that are files to where the container sees them. `values` has the variables with their paths here.
pub(crate) fn secret_files(spec: &ServiceSpec, values: &mut BTreeMap<String, String>) -> Vec<Mount> {
    let files = spec.secrets.iter().filter(|(_, used)| used.file);
    let mounts = files.filter_map(|(variable, _)| {
        let path = values.get_mut(variable)?;
        let target = format!("{SECRETS}/{variable}");
        let source = PathBuf::from(std::mem::replace(path, target.clone()));
        Some(Mount { source, target, is_writable: false })
    });
    mounts.collect()
}

/// The request that makes the container. `image` is the engine's name for the image.
pub(crate) fn creation(
    spec: &ServiceSpec,
    image: &str,
    around: &ContainerEnvironment,
) -> Result<Value, ExpandError> {
    // Everybody on the host can read a command line.
    let public = around.environment.iter().filter(|(name, _)| !spec.is_secret_value(name));
    let public = public.map(|(name, value)| (name.clone(), value.clone())).collect();
    let command = spec.run.iter().map(|word| expand(word, &public));
    let command: Vec<String> = command.collect::<Result<_, _>>()?;
    let environment: Vec<String> =
        around.environment.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let mounts: Vec<Value> = around.mounts.iter().map(mount).collect();
    let mut host = json!({
        "ReadonlyRootfs": true,
        "Tmpfs": { "/tmp": "rw,nosuid,nodev,mode=1777" },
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
    limit(&mut host, spec.resources);
    let mut made = json!({
        "Image": image,
        "Env": environment,
        "Labels": { LABEL: around.cluster },
        "HostConfig": host,
    });
    if !command.is_empty() {
        // `run` is the whole command, as for a program without an image: an entry point replaces that of the image, and
        // its arguments.
        made["Entrypoint"] = json!(command);
    }
    Ok(made)
}

fn mount(mount: &Mount) -> Value {
    json!({
        "Type": "bind", "Source": mount.source, "Target": mount.target, "ReadOnly": !mount.is_writable,
    })
}

fn limit(host: &mut Value, resources: Resources) {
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

/// The port on which the image's program listens.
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
        let made = creation(&spec, "a.b/c", &around).unwrap();
        assert_eq!((&made["Entrypoint"], &made["Env"]), (&json!(["web", "80"]), &json!(["PORT=80"])));
        let host = &made["HostConfig"];
        assert_eq!((&host["ReadonlyRootfs"], &host["CapDrop"]), (&json!(true), &json!(["ALL"])));
        assert_eq!((&host["NanoCpus"], &host["Memory"]), (&json!(1_500_000_000), &json!(64 << 20)));
        assert_eq!((&host["MemorySwap"], &host["PidsLimit"]), (&json!(64 << 20), &json!(20)));
        let free = creation(&ServiceSpec::default(), "a.b/c", &around).unwrap();
        assert!(free.get("Entrypoint").is_none() && free["HostConfig"].get("Memory").is_none(), "{free}");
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
        let volume = Volume { name: "data".parse().unwrap(), path: None };
        let mounts = volumes(&[volume], |_| "/x".into());
        assert_eq!((mounts[0].target.as_str(), mounts[0].is_writable), ("/volumes/data", true));
    }
}
