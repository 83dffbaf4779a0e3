//! Chooses an instance's health checks, and starts them.

use super::Instance;
use super::driver::{self, ProbeCommand};
use crate::check::{CheckError, exec};
use crate::container;
use crate::state::InstanceRecord;
use crate::supervisor::{CheckFailure, Event, Timing};
use atoll_model::{Check, CheckKind, Protocol};
use std::time::Instant;

/// The checks of an instance. By default its ports must be open, and its image's check must pass. Without either, the
/// program just has to run.
pub(super) fn checks_of(saved: &InstanceRecord) -> Vec<Check> {
    let spec = &saved.spec;
    if !spec.checks.is_empty() {
        return spec.checks.clone();
    }
    // COMPAT(3a0bc0ae): without a network identity, UDP ports are not checked.
    let sees_udp = spec.network_identity && sees_udp_sockets(saved);
    let named = spec.ports.iter().map(|(name, named)| (Some(name.clone()), named.protocol));
    let ports = [(None, spec.protocol)]
        .into_iter()
        .chain(named)
        .filter(|(_, protocol)| protocol.accepts_connections() || (*protocol == Protocol::Udp && sees_udp));
    let check = |(port, _)| Check {
        kind: CheckKind::Tcp,
        port,
        every_ms: 1_000,
        timeout_ms: 1_000,
        grace_ms: 10_000,
        up: 1,
        down: 3,
    };
    ports.map(check).chain(saved.image_check.clone()).collect()
}

/// Whether the host can read the sockets of the instance's declared UDP ports, and no others.
pub(super) fn sees_udp_sockets(saved: &InstanceRecord) -> bool {
    driver::of(saved.runtime_class()).sees_udp_sockets(saved)
}

pub(super) const fn timing_of(check: &Check) -> Timing {
    Timing { every_ms: check.every_ms, grace_ms: check.grace_ms, up: check.up, down: check.down }
}

impl Instance {
    /// Chooses the checks again for a program that has been started: they depend on its image and its runtime.
    pub(super) fn choose_checks(&mut self) {
        self.checks = checks_of(&self.saved);
        self.supervisor.set_checks(self.checks.iter().map(timing_of).collect());
    }

    pub(super) fn check(&mut self, index: usize, run: u32) {
        let (Some(check), Some(target)) = (self.checks.get(index).cloned(), self.program.target.clone())
        else {
            return;
        };
        let (pause_end, began) = (self.program.pause_end.clone(), Instant::now());
        let answer = move |outcome: Result<(), CheckError>| match outcome {
            Err(_) if pause_end.is_after(began) => Event::CheckSkipped { check: index, run },
            outcome => Event::Checked { check: index, run, outcome: outcome.map_err(failure_of) },
        };
        if let CheckKind::Exec { run: words } = &check.kind {
            let (command, words) = (self.driver().probe_command(self, words), words.clone());
            self.tasks.spawn(async move {
                let outcome = match command {
                    Ok(ProbeCommand::Local(command)) => exec(*command, &words, check.timeout_ms).await,
                    Ok(ProbeCommand::InContainer { engine, name, words }) => {
                        container::exec(&engine, &name, &words, check.timeout_ms).await.map(drop)
                    }
                    Err(cause) => Err(CheckError::Exec(cause)),
                };
                answer(outcome)
            });
            return;
        }
        let named = check.port.as_ref().and_then(|name| self.saved.spec.ports.get(name));
        let spec = &self.saved.spec;
        let target = match named {
            Some(named) => target.at_named_port(named.port),
            None if spec.checks.is_empty() && spec.protocol.is_http() => target.awaiting_accept(),
            None => target,
        };
        if spec.checks.is_empty() && named.map_or(spec.protocol, |named| named.protocol) == Protocol::Udp {
            self.tasks.spawn_blocking(move || answer(target.check_udp_binding()));
        } else {
            self.tasks.spawn(async move { answer(target.check(check.kind, check.timeout_ms).await) });
        }
    }
}

fn failure_of(error: CheckError) -> CheckFailure {
    use CheckError::{Body, Exec, Grpc, Path, Status};
    let is_answer = matches!(error, Status { .. } | Body { .. } | Grpc(..) | Exec(_) | Path(_));
    CheckFailure { why: error.to_string(), is_unanswered: !is_answer }
}
