//! The settings of a service that only some hosts' runtimes can carry out.

use atoll_model::ServiceSpec;
use atoll_wire::record::NodeFacts;

/// A setting with which some hosts would fail each start. The message describes such a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RuntimeNeed {
    #[error("runs no microVMs (`[host.vm]`)")]
    ProgramVm,
    #[error("runs no images in microVMs (`[host.vm]`, and podman as root)")]
    ImageVm,
    #[error("can't limit a program's memory (sandboxes, and cgroup controllers)")]
    MemoryLimit,
    #[error(
        "gives programs no network of their own, so they must listen on $PORT (`host.network`, `atoll dev --isolate`)"
    )]
    FixedPort,
    #[error("runs programs in microVMs, which have one port without `network_identity`")]
    NamedPorts,
    #[error("runs programs in microVMs, which share no volumes")]
    SharedVolumes,
}

impl RuntimeNeed {
    pub(super) fn of(spec: &ServiceSpec) -> Vec<Self> {
        let all = match (spec.microvm, &spec.image) {
            (true, Some(_)) => return vec![Self::ImageVm],
            (true, None) => return vec![Self::ProgramVm],
            (false, Some(_)) => return Vec::new(),
            (false, None) => [
                (Self::MemoryLimit, spec.resources.memory_bytes.is_some()),
                (Self::FixedPort, spec.port.is_some()),
                (Self::NamedPorts, !spec.ports.is_empty() && !spec.network_identity),
                (Self::SharedVolumes, !spec.shared_volumes.is_empty()),
            ],
        };
        all.into_iter().filter_map(|(need, applies)| applies.then_some(need)).collect()
    }

    pub(super) fn is_met_by(self, host: &NodeFacts) -> bool {
        let features = host.host_features.unwrap_or_default();
        match self {
            Self::ProgramVm => features.program_vms,
            Self::ImageVm => features.image_vms,
            Self::MemoryLimit => !features.lacks_limits,
            Self::FixedPort => host.host_egress.is_none_or(|egress| !egress.shared_network),
            Self::NamedPorts | Self::SharedVolumes => !features.forces_vms,
        }
    }

    /// The manifest's key with the setting.
    pub(crate) const fn key(self) -> &'static str {
        match self {
            Self::ProgramVm | Self::ImageVm => "microvm",
            Self::MemoryLimit => "resources",
            Self::FixedPort => "port",
            Self::NamedPorts => "ports",
            Self::SharedVolumes => "volumes",
        }
    }
}
