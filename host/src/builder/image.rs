//! Builds a Dockerfile with buildah or podman, and saves the image as an OCI layout.
//!
//! That program belongs to the job, with a store of the app's own, and is not the host's engine. So no layer, cache mount
//! or private image of another app can be named, and pulls, `ADD` and the steps all go through the job's sidecar.

use super::program::{BuildProgram, RUN_FOLDER, TEMPORARY_FOLDER};
use super::step::{self, StepError, announce};
use super::{BuilderTask, CA_VARIABLES, lowering, registries, system_tools};
use atoll_bundle::{PackedBundle, pack_filtered, remove_tree};
use atoll_model::Check;
use atoll_model::build::{DOCKERFILE, SOURCE_FOLDER, SYSTEM_TOOLS};
use rustix::process::{Resource, getrlimit};
use std::fs;
use std::io;
use std::path::Path;

/// What package managers need as root.
const CAPABILITIES: &str =
    "CHOWN,DAC_OVERRIDE,FOWNER,FSETID,KILL,NET_BIND_SERVICE,SETFCAP,SETGID,SETUID,SYS_CHROOT";
/// Where the steps find the host's CAs.
const CA_FILE: &str = "/run/atoll-ca.pem";

/// Writes the layout, or a static site's files, into `work`, which does not exist yet. Also returns the image's health check, which a layout loses.
pub(super) fn build(task: &BuilderTask, work: &Path) -> Result<(PackedBundle, Option<Check>), StepError> {
    let program = BuildProgram::find().ok_or_else(|| io::Error::other("podman is no longer installed"))?;
    prepare(task, program)?;
    let [id_file, dockerfile] = ["image-id", DOCKERFILE].map(|name| Path::new(RUN_FOLDER).join(name));
    let original = atoll_process::text::decode_lossy(fs::read(task.source.join(DOCKERFILE))?)
        .map_err(|error| io::Error::other(format!("the Dockerfile's {error}")))?;
    let text = lowering::lower(&original, program.dialect(task)?, &task.job, &task.order.recipe.args)?;
    fs::write(&dockerfile, &text)?;
    announce(format_args!("building the image"));
    let mut build = program.command(task);
    build.arg("build").args(isolation()).args(operator_settings(task)).args(recipe_arguments(task));
    if text.contains(SYSTEM_TOOLS) {
        let folder = Path::new(RUN_FOLDER).join(SYSTEM_TOOLS);
        system_tools::copy_to(&folder)?;
        build.arg(format!("--build-context={SYSTEM_TOOLS}={}", folder.display()));
    }
    let site = task.order.recipe.site.as_deref();
    build.args(site.map(|_| format!("--output={}", work.display())));
    build.arg("--iidfile").arg(&id_file).arg("--file").arg(dockerfile);
    step::run("the Dockerfile's last step", build.arg(task.source.join(SOURCE_FOLDER)))?;
    if let Some(folder) = site {
        return Ok((step::pack_site(work, folder)?, None));
    }
    let id = fs::read_to_string(id_file)?;
    let id = id.trim().trim_start_matches("sha256:");
    let healthcheck = program.healthcheck(task, id)?;
    step::run("saving the image", &mut program.save(task, id, work))?;
    Ok((pack_filtered(work, &mut |_, _| Ok(true))?, healthcheck))
}

/// Writes the program's settings, and removes the stores that it must not use.
fn prepare(task: &BuilderTask, program: BuildProgram) -> io::Result<()> {
    for owner in [BuildProgram::Buildah, BuildProgram::Podman] {
        if task.order.is_fresh || owner != program {
            remove_tree(&owner.store(task))?;
        }
    }
    let folder = Path::new(RUN_FOLDER);
    fs::create_dir_all(task.cache.join(TEMPORARY_FOLDER))?;
    fs::create_dir_all(folder.join(".config/containers"))?;
    fs::write(folder.join("auth.json"), r#"{"auths":{}}"#)?;
    fs::write(folder.join(".config/containers/policy.json"), registries::read_policy()?.to_string())?;
    fs::write(folder.join("ignore"), "")?;
    // Buildah insists on finding this helper, and never runs it for the job's own network.
    std::os::unix::fs::symlink("/bin/false", folder.join("netavark"))?;
    fs::write(
        folder.join("registries.conf"),
        registries::configuration(task.order.docker_hub_mirror.as_deref()),
    )
}

fn isolation() -> Vec<String> {
    // The "host" is the job's own network.
    let mut all =
        ["--isolation=rootless", "--network=host", "--cap-drop=all", "--force-rm"].map(String::from).to_vec();
    all.push(format!("--cap-add={CAPABILITIES}"));
    // Podman's defaults are more than some hosts may grant.
    for (name, resource, wanted) in [("nofile", Resource::Nofile, 65_536), ("nproc", Resource::Nproc, 32_768)]
    {
        let limit = getrlimit(resource).maximum.map_or(wanted, |most| most.min(wanted));
        all.push(format!("--ulimit={name}={limit}:{limit}"));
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
    all.extend(recipe.target.iter().map(|stage| format!("--target={}", stage.to_lowercase())));
    all
}
