//! Builds a Dockerfile with podman, and saves the image as an OCI layout.
//!
//! Podman runs as a program of the job, with a store of the app's own, not as the host's engine. So no layer, cache mount
//! or private image of another app can be named, and pulls, `ADD` and the steps all go through the job's sidecar.

use super::step::{self, StepError, announce};
use super::{BuilderTask, TASK_VARIABLE, rootfs};
use atoll_bundle::{PackedBundle, pack_filtered, remove_tree};
use atoll_model::Check;
use atoll_model::build::{DOCKERFILE, SOURCE_FOLDER, has_bind_mount};
use atoll_model::container::ImageHealthcheck;
use rustix::fs::Mode;
use rustix::process::{Resource, getrlimit, umask};
use serde_json::{Value, json};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The options of `unshare` that make a program the first process of a namespace, so that all its children end with it.
const PID_NAMESPACE: [&str; 4] = ["--pid", "--fork", "--kill-child", "--mount-proc"];
/// Where the operator says which registries and signatures are trusted: containers-policy.json(5).
const HOST_POLICY: &str = "/etc/containers/policy.json";
/// Podman's temporary state and its home folder, in the [root of its own](rootfs).
const RUN_FOLDER: &str = "/run/containers";
/// What package managers need as root.
const CAPABILITIES: &str =
    "CHOWN,DAC_OVERRIDE,FOWNER,FSETID,KILL,NET_BIND_SERVICE,SETFCAP,SETGID,SETUID,SYS_CHROOT";
const CPU_PERIOD_US: u64 = 100_000;
/// Where the steps find the host's CAs, and the variables that say so.
const CA_FILE: &str = "/run/atoll-ca.pem";
const CA_VARIABLES: [&str; 5] =
    ["SSL_CERT_FILE", "PIP_CERT", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "NODE_EXTRA_CA_CERTS"];

/// Whether this process can build images. Blocks for a moment.
pub(crate) fn makes_images() -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let has_podman = std::env::split_paths(&path).any(|folder| rootfs::has_program(&folder.join("podman")));
    if !rustix::process::geteuid().is_root() || !has_podman {
        return false;
    }
    // A systemd unit or a container may forbid the namespace.
    let error = match Command::new("unshare").args(PID_NAMESPACE).arg("true").stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => return true,
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => format!("unshare: {error}"),
    };
    tracing::warn!(error, "this host builds no images, because it can't create a PID namespace");
    false
}

/// Writes the layout into `work`, which does not exist yet. Also returns the image's health check, which a layout loses.
pub(super) fn build(task: &BuilderTask, work: &Path) -> Result<(PackedBundle, Option<Check>), StepError> {
    if task.order.is_fresh {
        remove_tree(&task.cache.join("storage"))?;
    }
    prepare(task)?;
    let id_file = Path::new(RUN_FOLDER).join("image-id");
    announce(format_args!("building the image"));
    let mut build = podman(task);
    build.arg("build").args(isolation(task)).args(operator_settings(task)).args(recipe_arguments(task));
    if has_bind_mount(&String::from_utf8_lossy(&fs::read(task.source.join(DOCKERFILE))?)) {
        announce(format_args!(
            "cached layers are not used: podman would miss changes in `RUN --mount=type=bind`"
        ));
        build.arg("--no-cache");
    }
    build.arg("--iidfile").arg(&id_file).arg("--file").arg(task.source.join(DOCKERFILE));
    step::run("the Dockerfile's last step", build.arg(task.source.join(SOURCE_FOLDER)))?;
    let id = fs::read_to_string(id_file)?;
    let facts = podman(task).args(["image", "inspect", id.trim()]).stderr(Stdio::inherit()).output()?;
    let facts: Value = serde_json::from_slice(&facts.stdout).map_err(io::Error::from)?;
    let places = [&facts[0]["Config"]["Healthcheck"], &facts[0]["Healthcheck"]];
    let healthcheck = places
        .into_iter()
        .find_map(|place| serde_json::from_value::<ImageHealthcheck>(place.clone()).ok()?.check());
    let mut save = podman(task);
    step::run(
        "saving the image",
        save.args(["save", "--quiet", "--format=oci-dir", "--output"]).arg(work).arg(id.trim()),
    )?;
    Ok((pack_filtered(work, &mut |_, _| Ok(true))?, healthcheck))
}

/// Gives this process a root of its own, which ends with it, and writes podman's settings.
fn prepare(task: &BuilderTask) -> io::Result<()> {
    // The node's own umask would reach the image. The cache folder is private anyway.
    umask(Mode::WGRP | Mode::WOTH);
    fs::create_dir_all(task.cache.join("tmp"))?;
    let host_policy = match fs::read(HOST_POLICY) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Value::Null,
        bytes => serde_json::from_slice(&bytes?)
            .map_err(|error| io::Error::other(format!("{HOST_POLICY}: {error}")))?,
    };
    let policy = policy(&host_policy);
    rootfs::enter(task, &public_keys(&policy))?;
    fs::create_dir_all(format!("{RUN_FOLDER}/.config/containers"))?;
    let folder = Path::new(RUN_FOLDER);
    fs::write(folder.join("auth.json"), r#"{"auths":{}}"#)?;
    fs::write(folder.join(".config/containers/policy.json"), policy.to_string())?;
    fs::write(folder.join("ignore"), "")?;
    fs::write(folder.join("registries.conf"), registries(task.order.docker_hub_mirror.as_deref()))
}

/// Allows images from registries, as far as the host's policy does, and those in the app's own store.
fn policy(host_policy: &Value) -> Value {
    let any = json!([{ "type": "insecureAcceptAnything" }]);
    let mut registries = host_policy["transports"]["docker"].as_object().cloned().unwrap_or_default();
    registries.entry("").or_insert_with(|| host_policy.get("default").unwrap_or(&any).clone());
    json!({
        "default": [{ "type": "reject" }],
        "transports": { "docker": registries, "containers-storage": { "": any } },
    })
}

/// The files with which a policy checks signatures. They are its only values that are absolute paths.
fn public_keys(policy: &Value) -> Vec<PathBuf> {
    match policy {
        Value::String(path) if path.starts_with('/') => vec![path.into()],
        Value::Array(values) => values.iter().flat_map(public_keys).collect(),
        Value::Object(fields) => fields.values().flat_map(public_keys).collect(),
        _ => Vec::new(),
    }
}

fn registries(mirror: Option<&str>) -> String {
    let mut text = "unqualified-search-registries = [\"docker.io\"]\n".to_owned();
    if let Some(mirror) = mirror {
        // Its certificate is not for the name by which the job reaches this machine.
        let own_port = ["localhost:", "127.0.0.1:"].iter().find_map(|host| mirror.strip_prefix(host));
        let location = own_port.map_or_else(|| mirror.to_owned(), |rest| format!("host.internal:{rest}"));
        let insecure = own_port.is_some();
        text += &format!(
            "[[registry]]\nprefix = \"docker.io\"\nlocation = {location:?}\ninsecure = {insecure}\n"
        );
    }
    text
}

fn podman(task: &BuilderTask) -> Command {
    let (mut command, folder) = (Command::new("unshare"), Path::new(RUN_FOLDER));
    command.args(PID_NAMESPACE).arg("podman");
    command.args(["--cgroup-manager=cgroupfs", "--events-backend=none"]);
    command.arg("--root").arg(task.cache.join("storage"));
    command.arg("--runroot").arg(folder.join("storage")).arg("--tmpdir").arg(folder.join("libpod"));
    command.env_remove(TASK_VARIABLE).envs(&task.environment).stdin(Stdio::null());
    // Cache mounts are below TMPDIR.
    command.env("TMPDIR", task.cache.join("tmp")).env("HOME", folder);
    command.env("REGISTRY_AUTH_FILE", folder.join("auth.json"));
    command.env("CONTAINERS_REGISTRIES_CONF", folder.join("registries.conf"));
    command
}

fn isolation(task: &BuilderTask) -> Vec<String> {
    // The "host" is the job's own network.
    let mut all = ["--network=host", "--cap-drop=all", "--force-rm"].map(String::from).to_vec();
    all.push(format!("--cap-add={CAPABILITIES}"));
    // Podman's defaults are more than some hosts may grant.
    for (name, resource, wanted) in [("nofile", Resource::Nofile, 65_536), ("nproc", Resource::Nproc, 32_768)]
    {
        let limit = getrlimit(resource).maximum.map_or(wanted, |most| most.min(wanted));
        all.push(format!("--ulimit={name}={limit}:{limit}"));
    }
    if let Some(bytes) = task.resources.memory_bytes {
        all.extend([format!("--memory={bytes}"), format!("--memory-swap={bytes}")]);
    }
    if let Some(millis) = task.resources.cpu_millis {
        all.push(format!("--cpu-period={CPU_PERIOD_US}"));
        all.push(format!("--cpu-quota={}", u64::from(millis) * CPU_PERIOD_US / 1_000));
    }
    all
}

/// The operator's registries and CAs, for the steps but not in the image. Podman passes on proxies by itself.
fn operator_settings(task: &BuilderTask) -> Vec<String> {
    let applies = |(name, value): &(&String, &String)| {
        !value.starts_with('/') && !name.to_lowercase().ends_with("_proxy")
    };
    let mut variables: Vec<(&str, &str)> = task
        .environment
        .iter()
        .filter(applies)
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .collect();
    let mut all = Vec::new();
    if let Some(file) = task.environment.get("SSL_CERT_FILE").filter(|file| Path::new(file).is_file()) {
        all.push(format!("--volume={file}:{CA_FILE}:ro"));
        variables.extend(CA_VARIABLES.map(|name| (name, CA_FILE)));
    }
    let arguments = |(name, value)| [format!("--env={name}={value}"), format!("--unsetenv={name}")];
    all.extend(variables.into_iter().flat_map(arguments));
    all
}

fn recipe_arguments(task: &BuilderTask) -> Vec<String> {
    let recipe = &task.order.recipe;
    // The default format has no `HEALTHCHECK` and no `SHELL`. The client has applied the ignore files.
    let mut all = vec![
        "--format=docker".to_owned(),
        "--layers".to_owned(),
        format!("--ignorefile={RUN_FOLDER}/ignore"),
    ];
    all.extend(recipe.args.iter().map(|(name, value)| format!("--build-arg={name}={value}")));
    all.extend(
        recipe
            .secrets
            .keys()
            .map(|name| format!("--secret=id={name},src={}", task.secrets.join(name).display())),
    );
    all.extend(recipe.target.iter().map(|stage| format!("--target={stage}")));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_s_policy_applies_to_registries_only() {
        let [accept, reject] = ["insecureAcceptAnything", "reject"].map(|kind| json!([{ "type": kind }]));
        let transports = json!({ "docker": { "quay.io": accept }, "docker-daemon": { "": accept } });
        assert_eq!(
            policy(&json!({ "default": reject, "transports": transports }))["transports"],
            json!({ "docker": { "": reject, "quay.io": accept }, "containers-storage": { "": accept } })
        );
        for host_policy in [Value::Null, json!({ "default": accept })] {
            let policy = policy(&host_policy);
            assert_eq!((&policy["default"], &policy["transports"]["docker"][""]), (&reject, &accept));
        }
    }
}
