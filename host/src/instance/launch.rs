//! Starts a program through the launchers of its network, its sandbox and its microVM.

use super::container::GuestContainer;
use super::{INSTANCE_VARIABLE, Instance};
use crate::cgroups::{Hierarchy, OrgCgroups};
use crate::family::kill_strays;
use crate::network::write_resolv_conf;
use crate::process::Process;
use crate::program;
use crate::runtime_class::RuntimeClass;
use crate::sandbox::{Launcher, SandboxSpec};
use crate::streams::Isolation;
use atoll_model::{Protocol, Resources};
use rustix::process::Signal;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

impl Instance {
    /// `guest` takes the place of the service's `run` and files.
    pub(super) async fn launch(&mut self, guest: Option<GuestContainer>) -> Result<Process, String> {
        let (instance, recorder, class) =
            (self.saved.instance.clone(), self.exit_recorder(), self.next_class());
        if self.has_port() && guest.is_none() {
            self.saved.port = match self.saved.spec.port {
                None => {
                    self.context.runtime.ports.take(instance.as_str()).map_err(|cause| cause.to_string())?
                }
                Some(port) if self.saved.is_isolated => port,
                Some(port) => {
                    return Err(format!(
                        "`port = {port}` needs a network of its own, and programs share that of this host: listen on $PORT, or \
                     set `host.network = \"isolated\"` (`atoll dev --isolate`). `atoll doctor` says why it is off"
                    ));
                }
            };
        }
        let identity = self.context.network_identity(&self.saved);
        let environment = self.environment();
        let (spec, folder, output) =
            (self.saved.spec.clone(), self.working_dir(), self.output.log.path().to_owned());
        let sandbox = self.sandbox_maker(guest.as_ref());
        let prepared = self.builder().await?.or_else(|| guest.map(|guest| guest.command));
        // In a virtual machine, the program's output is a console.
        let relay = self.context.reporting.janitor.relay_program().filter(|_| class != RuntimeClass::MicroVm);
        let network = self.network_launcher();
        let (own_folder, app) = (self.folder.clone(), self.saved.cluster.app.clone());
        let start = move || {
            kill_strays(INSTANCE_VARIABLE, instance.as_str());
            let door = sandbox()?;
            let lookup = if door.is_some() { program::Lookup::Sandbox } else { program::Lookup::Host };
            let mut command = match prepared {
                Some(command) => command,
                None => program::command(&spec, &folder, &environment, lookup)
                    .map_err(|cause| cause.to_string())?,
            };
            if let Some(door) = &door {
                command = door.of_program(&command);
            }
            if let Some(recorder) = recorder {
                command = recorder.wrap(&command);
            }
            let program = PathBuf::from(command.get_program());
            let (mut input, mut launcher) = (Stdio::null(), None);
            if let Some(network) = network {
                let pair = write_resolv_conf(&own_folder, &app)
                    .and_then(|_| {
                        identity
                            .iter()
                            .try_for_each(|identity| identity.write_hostname(&own_folder).map(drop))
                    })
                    .and_then(|()| UnixStream::pair());
                let (ours, theirs) = pair.map_err(|cause| format!("its network can't be set up: {cause}"))?;
                (command, input, launcher) =
                    (network.create(&command), OwnedFd::from(theirs).into(), Some(ours));
            }
            let process = Process::start_with(&mut command, input, &output, relay.as_deref());
            let process =
                process.map_err(|cause| program::start_fault(Path::new(command.get_program()), &cause))?;
            Ok((process, door, launcher.zip(Some(program))))
        };
        let started: Result<_, String> =
            tokio::task::spawn_blocking(start).await.map_err(|cause| cause.to_string())?;
        let (process, door, launcher) = started?;
        self.saved.separated = door.as_ref().map(|_| class.name().to_owned()).unwrap_or_default();
        self.program.isolation = door.map_or(Isolation::None, Isolation::Sandbox);
        match launcher {
            Some((launcher, program)) => self.finish_launch(process, launcher, &program).await,
            None => Ok(process),
        }
    }

    /// Makes the program's sandbox, if the host may. Blocks.
    fn sandbox_maker(
        &self,
        guest: Option<&GuestContainer>,
    ) -> impl FnOnce() -> Result<Option<Launcher>, String> + Send + use<> {
        let (sandboxes, mut occupant) = (Arc::clone(&self.context.runtime.sandboxes), self.occupant());
        if let Some(guest) = guest {
            occupant.stop_signal = guest.stop_signal.unwrap_or(Signal::TERM).as_raw();
            occupant.image = Some(guest.image.clone());
        }
        // The builder of an image needs a range of users, and isolates itself.
        let makes_image = self.saved.build.as_ref().is_some_and(|order| order.recipe.makes_image);
        move || if makes_image { Ok(None) } else { sandboxes.prepare(&occupant) }
    }

    pub(super) fn cgroups(&self) -> OrgCgroups {
        self.context.runtime.sandboxes.cgroups.of_org(&self.saved.cluster.org)
    }

    /// The specification of the instance's sandbox.
    pub(super) fn occupant(&self) -> SandboxSpec {
        // The files and volumes of an image are in its container.
        let (saved, has_files) = (&self.saved, !self.has_image());
        let cache = saved.build.as_ref().map(|order| self.context.storage.builds.caches.folder(order));
        SandboxSpec {
            cluster: self.volume_owner(),
            instance: saved.instance.clone(),
            folder: self.folder.clone(),
            working_dir: self.working_dir(),
            has_vm: self.next_class() == RuntimeClass::MicroVm,
            image: None,
            has_bundle: has_files && saved.spec.bundle.is_some(),
            temporary: self.ephemeral_storage().temporary(),
            program: saved
                .spec
                .run
                .first()
                .map(PathBuf::from)
                .filter(|program| has_files && program.is_absolute()),
            volumes: saved
                .spec
                .mounted_volumes()
                .map(|volume| self.volume_folder(&volume))
                .filter(|_| has_files)
                .chain(cache)
                .collect(),
            mounts: self.volume_mounts(),
            aliases: saved.spec.mounted_volumes().flat_map(|volume| self.volume_aliases(&volume)).collect(),
            home: self.context.runtime.sandboxes.stable_working_dir(&saved.spec),
            tool: saved.build.as_ref().map(|_| self.context.runtime.launcher.clone()),
            resources: self.resources(),
            port: if self.has_port() { saved.port } else { 0 },
            calls: self.listener_ports().collect(),
            named_ports: saved.spec.ports.values().map(|named| named.port).collect(),
            is_udp: saved.spec.protocol == Protocol::Udp,
            address: self.context.network_identity(saved).map(|identity| identity.address),
            stop_signal: self.program_stop_signal().as_raw(),
        }
    }

    /// The resource limits of its sandbox. A build has those of the host's configuration.
    pub(super) fn resources(&self) -> Resources {
        match self.saved.build.is_some() && self.context.runtime.sandboxes.is_on {
            // Its programs and image builds run without limits too.
            true if !Hierarchy::find().limits_memory() => Resources::default(),
            true => self.context.config.builds.resources(),
            false => self.saved.spec.resources,
        }
    }
}
