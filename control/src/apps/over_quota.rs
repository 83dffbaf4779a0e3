//! Why a quota refuses a change, and what to do about it.

use atoll_model::size::format_size;

/// A change would take an organization beyond a quota.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OverQuota {
    #[error(
        "the organization's quota of {what} is {most}, and this would make {wanted}: use {less}, or ask the operator for \
         `atoll orgs quota {org} --{what} {wanted}`",
        most = amount(what, *most),
        wanted = amount(what, *wanted),
        less = if what.ends_with('s') { "fewer" } else { "less" }
    )]
    Exceeded { org: String, what: &'static str, most: u64, wanted: u64 },
    #[error(
        "the organization has a quota of {what}, so each service needs `resources.{what}`: deploy it with that. The \
         operator's `atoll orgs quota {org} --default-{what} …` adds it to deploys, but not to rollbacks"
    )]
    Unlimited { org: String, what: &'static str },
    #[error(
        "the organization has a quota of volumes, so each volume needs a `size`: deploy it with that. The operator's \
         `atoll orgs quota {org} --default-volume-size …` adds it only to new volumes, and not to those that `atoll volumes` lists"
    )]
    UnsizedVolume { org: String },
    #[error(
        "the organization's quota of volumes is {most}, and this would make {wanted}: use a smaller `size`, remove \
         unused volumes with `atoll volumes remove`, or ask the operator for `atoll orgs quota {org} --volumes {wanted}`",
        most = mebibytes(*most),
        wanted = mebibytes(*wanted)
    )]
    Volumes { org: String, most: u64, wanted: u64 },
    #[error(
        "the organization's quota of backups is {most}, and they have {used}: lower `backup.keep`, remove some with \
         `atoll backups remove`, or ask the operator for `atoll orgs quota {org} --backups …`",
        most = format_size(*most),
        used = format_size(*used)
    )]
    Backups { org: String, most: u64, used: u64 },
    #[error(
        "the organization must use microVMs, which need `network_identity`, and `{service}` lacks that: remove \
         `network_identity = false`, or run `atoll convert` for `manifest = 2`"
    )]
    NoNetworkIdentity { service: String },
    #[error(
        "the organization must use microVMs, and this would start a revision without one: deploy its source again"
    )]
    OutsideMicroVms,
}

/// An amount, as the flag of its quota takes it.
pub(super) fn amount(what: &str, value: u64) -> String {
    match what {
        "memory" | "disk" => mebibytes(value),
        "cpu" => (value as f64 / 1e3).to_string(),
        _ => value.to_string(),
    }
}

pub(super) fn mebibytes(bytes: u64) -> String {
    format!("{}MiB", bytes.div_ceil(1 << 20))
}
