//! How a change would have affected some traffic.

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Verdict {
    pub effect: Effect,
    pub detail: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Refused,
    Rerouted,
    /// It depends on something that is not counted.
    Unknown,
}

impl Effect {
    pub(super) fn because(self, detail: impl Into<String>) -> Verdict {
        Verdict { effect: self, detail: detail.into() }
    }

    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Rerouted => "rerouted",
            Self::Unknown => "unknown",
        }
    }
}
