//! Starts an instance's sidecar, and keeps the state that the host sends it up to date.

use super::{HostContext, Instance, SIDECAR_VARIABLE};
use crate::family::kill_strays;
use crate::logs::LogFile;
use crate::process::{ExitInfo, Process};
use crate::program;
use crate::region::RegionSubscription;
use crate::sidecars::Slot;
use crate::state::InstanceRecord;
use crate::supervisor::{Event, HoldTimes, Millis};
use crate::workload::Workload;
use atoll_wire::sidecar::{Denied, IsolatedNetwork, SidecarState, SidecarStatus};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tracing::{info, warn};

/// The sidecar of an instance, and the sources of its state.
pub(super) struct SidecarHandle {
    pub(super) process: Option<Process>,
    pub(super) log: Arc<LogFile>,
    /// What the host sends to the sidecar.
    pub(super) state: watch::Sender<SidecarState>,
    /// The status of the current sidecar. Messages of an earlier one are ignored.
    pub(super) status: watch::Receiver<SidecarStatus>,
    /// The services in the region that the instance calls, and its gateways.
    pub(super) neighbours: RegionSubscription,
    pub(super) workload: watch::Receiver<Option<Arc<Workload>>>,
    pub(super) denied: watch::Receiver<Vec<Denied>>,
    /// The correction of the clock, in ms.
    pub(super) clock: watch::Receiver<i64>,
}

impl SidecarHandle {
    /// `process` is the one that was adopted, if any.
    pub(super) fn new(
        context: &HostContext,
        saved: &InstanceRecord,
        folder: &Path,
        process: Option<Process>,
    ) -> Self {
        let (state, _) = watch::channel(SidecarState {
            instance: saved.instance.to_string(),
            cluster: saved.cluster.to_string(),
            revision: saved.revision.clone(),
            region: context.location.region.to_string(),
            site: context.location.site.to_string(),
            protocol: saved.spec.protocol.as_str().to_owned(),
            ports: atoll_wire::named_ports(&saved.spec),
            app_protocol: saved
                .spec
                .app_protocol
                .map(|protocol| protocol.as_str().to_owned())
                .unwrap_or_default(),
            hostname: saved.hostname(),
            aliases: saved
                .spec
                .app_aliases
                .iter()
                .map(|(alias, to)| (alias.clone(), to.to_string()))
                .collect(),
            egress: saved.spec.egress.iter().map(ToString::to_string).collect(),
            egress_inspected: saved.spec.egress_inspected.iter().map(Into::into).collect(),
            egress_guard: Some(context.config.egress_guard(saved.build.is_some())),
            egress_by_gateway: saved.spec.egress_by_gateway,
            zone: context.location.zone.clone(),
            takes_telemetry: true,
            network: saved.is_isolated.then(|| IsolatedNetwork {
                names_file: folder.join("names").display().to_string(),
                output_file: folder.join(super::output::FILE).display().to_string(),
                // The operator has said that containers have no way out.
                open_egress: saved.spec.image.is_none() || context.config.container_network.is_none(),
                own_hostname: context
                    .network_identity(saved)
                    .map(|identity| identity.hostname)
                    .unwrap_or_default(),
                hostname_region: saved.hostname_region.as_ref().map(ToString::to_string).unwrap_or_default(),
                is_job: saved.is_job,
                is_microvm: context.runtime.sandboxes.class_of(&saved.spec)
                    == crate::runtime_class::RuntimeClass::MicroVm,
                has_service_address: saved.has_service_address,
                cluster_peers: match &saved.spec.rejoin_peers[..] {
                    [] => saved.spec.cluster_peers.iter().map(ToString::to_string).collect(),
                    peers => peers.iter().map(ToString::to_string).collect(),
                },
                loopback_ports: context.config.egress_loopback_ports.iter().copied().map(u32::from).collect(),
            }),
            ..SidecarState::default()
        });
        Self {
            process,
            log: context.open_log(folder.join("sidecar.log")),
            state,
            status: watch::channel(SidecarStatus::default()).1,
            neighbours: context.mesh.neighbourhood.follow(),
            workload: context.mesh.workloads.follow(&saved.cluster),
            denied: context.mesh.denied.clone(),
            clock: context.mesh.workloads.corrections(),
        }
    }
}

impl Instance {
    pub(super) async fn start_sidecar(&mut self) -> Event {
        let instance = self.saved.instance.clone();
        let Some((program, arguments)) = self.context.mesh.sidecar_command.split_first() else {
            return Event::SidecarStartFailed("no command for sidecars is configured".to_owned());
        };
        let mut command = Command::new(program);
        command
            .args(arguments)
            .arg("--socket")
            .arg(self.context.mesh.sidecars.path())
            .arg("--instance")
            .arg(instance.as_str());
        command
            .env_clear()
            .envs(&self.context.runtime.base_environment)
            .env(SIDECAR_VARIABLE, instance.as_str());
        command.envs(program::sidecar_environment());
        let output = self.sidecar.log.path().to_owned();
        let start = move || {
            kill_strays(SIDECAR_VARIABLE, instance.as_str());
            Process::start(&mut command, &output).map_err(|cause| {
                format!("cannot start {}: {cause}", PathBuf::from(command.get_program()).display())
            })
        };
        match tokio::task::spawn_blocking(start)
            .await
            .map_err(|cause| cause.to_string())
            .and_then(|started| started)
        {
            Ok(process) => {
                let pid = process.pid();
                let slot = self.slot();
                self.context.mesh.sidecars.register(pid, slot);
                self.sidecar.process = Some(process);
                Event::SidecarStarted { pid }
            }
            Err(why) => {
                warn!(instance = %self.saved.instance, %why, "no sidecar");
                Event::SidecarStartFailed(why)
            }
        }
    }

    pub(super) fn sidecar_ended(&mut self, ended: ExitInfo) -> Event {
        if let Some(process) = self.sidecar.process.take() {
            self.context.mesh.sidecars.forget(process.pid());
            info!(instance = %self.saved.instance, pid = process.pid(), ?ended, "sidecar ended");
        }
        let how = if ended.signal != 0 {
            format!("signal {}", ended.signal)
        } else {
            format!("status {}", ended.status)
        };
        Event::SidecarExited(how)
    }

    /// Creates the connection's state for a sidecar that starts or is adopted.
    pub(super) fn slot(&mut self) -> Slot {
        let (said, status) = watch::channel(SidecarStatus::default());
        self.sidecar.status = status;
        Slot {
            instance: self.saved.instance.clone(),
            state: self.sidecar.state.subscribe(),
            said,
            telemetry: self.output.telemetry.clone(),
        }
    }

    pub(super) fn take_certificate(&mut self) {
        let Some(workload) = self.sidecar.workload.borrow_and_update().clone() else { return };
        self.sidecar.state.send_modify(|state| {
            state.trust_domain.clone_from(&workload.trust_domain);
            state.chain.clone_from(&workload.chain);
            state.key.clone_from(&workload.key);
            state.roots.clone_from(&workload.roots);
        });
    }

    pub(super) fn take_clock(&mut self) {
        let correction_ms = *self.sidecar.clock.borrow_and_update();
        self.sidecar.state.send_modify(|state| state.clock_correction_ms = correction_ms);
    }

    pub(super) fn take_denied(&mut self) {
        let denied = self.sidecar.denied.borrow_and_update().clone();
        self.sidecar.state.send_modify(|state| state.denied = denied);
    }

    pub(super) fn tell_sidecar(&self) {
        self.tell_container();
        let (sleep, draining) = (self.supervisor.sleep(), self.supervisor.is_draining());
        // Until the program can serve, requests wait at the sidecar.
        let port = if sleep.is_asleep() { 0 } else { u32::from(self.saved.port) };
        let ipv6 = self.program.target.as_ref().is_some_and(|target| target.ip().is_ipv6());
        self.sidecar.state.send_if_modified(|state| {
            let before =
                (state.instance_port, state.draining, state.instance_ipv6, state.woken, state.holding);
            let holds = self.supervisor.takes_over() || self.inputs.is_on_trial;
            let now = (port, draining, ipv6, sleep.woken(), holds);
            (state.instance_port, state.draining, state.instance_ipv6, state.woken, state.holding) = now;
            before != now
        });
    }

    /// Gives the program as long to start as the sidecar holds requests for it, and at least as long to answer a check.
    pub(super) fn take_hold_times(&mut self) {
        let state = self.sidecar.state.borrow();
        let limits = state.policy.as_ref().and_then(|policy| policy.limits.as_ref());
        let limits = atoll_wire::request_limits(state.response_timeout_ms, limits);
        let ms = |time: Duration| Millis::try_from(time.as_millis()).unwrap_or(Millis::MAX);
        self.supervisor.set_liveness_timeout(self.liveness_timeout_ms(ms(limits.response())));
        self.supervisor.set_hold_times(HoldTimes {
            wake_ms: ms(limits.hold()),
            handover_ms: ms(limits.handover_hold()),
        });
    }
}
