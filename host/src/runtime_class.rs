//! The ways in which a host runs a program.

use atoll_model::ServiceSpec;

/// The kind of isolation between a program and the others on its host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RuntimeClass {
    /// Nothing: it runs as the host's user.
    Process,
    Sandbox,
    /// The container engine runs it.
    Container,
    /// A virtual machine in a sandbox. For an image, the engine only provides the files.
    MicroVm,
}

impl RuntimeClass {
    /// The class of a service, on a host that gives plain programs the class `default`.
    pub(crate) const fn of(spec: &ServiceSpec, default: Self) -> Self {
        match (spec.microvm, &spec.image) {
            (true, _) => Self::MicroVm,
            (false, Some(_)) => Self::Container,
            (false, None) => default,
        }
    }

    /// The class's name in records and state files.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Process => "none",
            Self::Sandbox => "sandbox",
            Self::Container => "container",
            Self::MicroVm => "vm",
        }
    }

    pub(crate) const fn has_sandbox(self) -> bool {
        matches!(self, Self::Sandbox | Self::MicroVm)
    }
}
