//! Converts an instance's state into the record that is published.

use super::Instance;
use crate::disk::ephemeral_data::EphemeralData;
use crate::supervisor::{Exit, State, View};
use atoll_model::Protocol;
use atoll_wire::record;

impl Instance {
    /// The body of the INSTANCE record.
    pub(super) fn record(&self, view: &View) -> record::Instance {
        let saved = &self.saved;
        // A program that has not started yet will get what the host offers.
        let class = if view.started_ms == 0 { self.next_class() } else { saved.runtime_class() };
        record::Instance {
            instance: saved.instance.to_string(),
            cluster: saved.cluster.to_string(),
            revision: saved.revision.clone(),
            state: wire_state(view.state).into(),
            sidecar_address: view.sidecar_address.clone(),
            shared_port: self.context.config.shared_port.map_or(0, u32::from),
            pid: view.pid,
            port: u32::from(view.port),
            restarts: view.restarts,
            started_ms: view.started_ms,
            last_exit: view.last_exit.as_ref().map(exit),
            detail: view.detail.clone(),
            sidecar_pid: view.sidecar_pid,
            labels: saved.spec.labels.clone(),
            asleep: view.asleep,
            separated: class.name().to_owned(),
            isolated: saved.is_isolated,
            zone: self.context.location.zone.clone(),
            volumes: self.volume_state(view).into(),
            holding: view.holding,
            terminal: view.terminal,
            last_kill: saved
                .last_kill
                .map(|kill| record::Kill { at_ms: kill.at_ms, stop_timeout_ms: kill.stop_timeout_ms }),
            warnings: self.warnings(),
            ephemeral_data: self.inputs.data.found.iter().map(|data| format!("{:.200}", data.path)).collect(),
        }
    }

    fn warnings(&self) -> Vec<String> {
        let ephemeral = |path: &String| {
            format!(
                "its image declares `VOLUME {path}`, and no volume has that path: what it writes there is lost at each \
                 start. To keep it, add a volume with `path = \"{path}\"`"
            )
        };
        let mut warnings: Vec<String> = self.saved.ephemeral_paths.iter().map(ephemeral).collect();
        warnings.extend(self.saved.volume_warning.iter().chain(&self.saved.disk_warning).cloned());
        warnings.extend(self.inputs.shortages.warnings());
        warnings.extend(self.inputs.data.found.iter().map(EphemeralData::warning));
        if self.saved.lacks_init {
            warnings.push(
                "it has no init process, so orphaned processes are not reaped: ask the operator to install catatonit (podman) or tini (Docker)"
                    .to_owned(),
            );
        }
        let has_identity = self.context.network_identity(&self.saved).is_some();
        if self.saved.spec.network_identity && !has_identity {
            let cause = if self.saved.is_isolated {
                "its host can't give a microVM a tap device, which needs iproute2 and the current `vm.conf`"
            } else {
                "its host has no private networks"
            };
            warnings.push(format!(
                "it has no address of its own, and visitors and callers look local, because {cause}. `network_identity = false` accepts that"
            ));
        }
        warnings.extend(self.program.udp_ports.warnings());
        let is_public = self.sidecar.state.borrow().policy.as_ref().is_some_and(|policy| policy.public);
        let only_ipv6 = self.program.target.as_ref().is_some_and(|target| target.ip().is_ipv6());
        if is_public && only_ipv6 && !has_identity && self.saved.spec.protocol == Protocol::Tcp {
            warnings.push(
                "it listens only on ::1, where connections from the edges' ports are refused, since they would look \
                 local: let it listen on 127.0.0.1"
                    .to_owned(),
            );
        }
        warnings
    }
}

fn wire_state(state: State) -> record::instance::State {
    match state {
        State::Starting => record::instance::State::Starting,
        State::Healthy => record::instance::State::Healthy,
        State::Unhealthy => record::instance::State::Unhealthy,
        State::Draining => record::instance::State::Draining,
        State::Exited => record::instance::State::Exited,
        State::Stopped => record::instance::State::Stopped,
    }
}

fn exit(exit: &Exit) -> record::Exit {
    record::Exit {
        status: exit.status,
        signal: exit.signal,
        output_tail: exit.tail.clone(),
        at_ms: exit.at_ms,
        start_error: exit.start_error.clone(),
        oom_kill: exit.oom_kill.clone(),
        start_failure: exit.start_failure,
        eviction: exit.eviction.clone(),
    }
}
