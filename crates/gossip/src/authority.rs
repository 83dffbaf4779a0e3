//! Decides who may write which records. A pure function of the record and of what the signer's certificate says, so it
//! also works for kinds that this version does not know.

use crate::scope::{CONTROL_OWNER, Owner, Scope};
use crate::signers::RecordSigner;
use atoll_model::{Kind, Role, ScopeClass, Writer};
use atoll_wire::record::Record;

/// Maximum length of a key, in bytes.
pub const KEY_BYTES_MAX: usize = 256;
/// Maximum length of a body, in bytes.
pub const BODY_BYTES_MAX: usize = 64 * 1024;

/// Why a record is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Rejection {
    /// The signer's certificate did not come with the record and is not known.
    #[error("its signer's certificate is not known")]
    UnknownSigner,
    /// The signer's certificate does not chain to a trusted root.
    #[error("its signer's certificate is not trusted")]
    Certificate,
    /// The signature, or the hash path to it, does not match.
    #[error("its signature does not fit")]
    Signature,
    /// The bytes can't be parsed as a record.
    #[error("it can't be read")]
    Malformed,
    /// The kind's number names no scope class or no writer.
    #[error("its kind says neither scope nor writer")]
    Kind,
    /// The record's owner is not the signer.
    #[error("its owner is not its signer")]
    Owner,
    /// The signer's role may not write this kind.
    #[error("its signer's role may not write this kind")]
    Role,
    /// The kind or the signer may not use this scope.
    #[error("its scope is not its signer's")]
    Scope,
    /// The owner may not use this key.
    #[error("its key is not its owner's to use")]
    Key,
    /// The epoch differs from the one in the signer's certificate.
    #[error("its epoch is not the certificate's")]
    Epoch,
    /// The key or the body is too long.
    #[error("its key or body is too long")]
    Size,
    /// The record is not newer than the known one, or out of order: a replay.
    #[error("it is older than what is known")]
    Outdated,
    /// The version is further ahead than an owner can get by writing. Accepting it would leave no versions for later
    /// records.
    #[error("its version is far beyond what is known of its owner")]
    Jump,
    /// The records that came with it are not those that the owner had when it signed.
    #[error("the peer's copy of its log lacks records, or has outdated ones")]
    Seal,
    /// The owner was removed from the platform.
    #[error("its owner was removed")]
    Denied,
    /// The owner has too many records.
    #[error("its owner has too many records")]
    Quota,
}

impl Rejection {
    /// The label `reason` of the metric.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::UnknownSigner => "unknown_signer",
            Self::Certificate => "certificate",
            Self::Signature => "signature",
            Self::Malformed => "malformed",
            Self::Kind => "kind",
            Self::Owner => "owner",
            Self::Role => "role",
            Self::Scope => "scope",
            Self::Key => "key",
            Self::Epoch => "epoch",
            Self::Size => "size",
            Self::Outdated => "outdated",
            Self::Jump => "jump",
            Self::Seal => "seal",
            Self::Denied => "denied",
            Self::Quota => "quota",
        }
    }
}

/// Checks whether `signer` may have written `record`.
pub fn check(signer: &RecordSigner, record: &Record) -> Result<(), Rejection> {
    let kind = Kind(record.kind);
    let (class, writer) = kind.scope_class().zip(kind.writer()).ok_or(Rejection::Kind)?;
    if record.key.len() > KEY_BYTES_MAX || record.body.len() > BODY_BYTES_MAX {
        return Err(Rejection::Size);
    }
    if record.key.is_empty() {
        return Err(Rejection::Key);
    }
    check_owner(signer, record, writer)?;
    check_scope(signer, record, class)?;
    check_key(signer, record, kind)
}

fn check_owner(signer: &RecordSigner, record: &Record, writer: Writer) -> Result<(), Rejection> {
    let owner = Owner::parse(&record.owner).map_err(|_| Rejection::Owner)?;
    let role = match writer {
        Writer::Node => None,
        Writer::Edge => Some(Role::Edge),
        Writer::Gateway => Some(Role::Gateway),
        Writer::Host => Some(Role::Host),
        Writer::Control => Some(Role::Control),
    };
    if role.is_some_and(|role| !signer.roles.has(role)) {
        return Err(Rejection::Role);
    }
    match owner {
        // Any control node may sign for the role, so the epoch is the store's, not the signer's.
        Owner::Control if writer == Writer::Control => Ok(()),
        Owner::Node(name) if writer != Writer::Control && name == signer.node => {
            if record.epoch == signer.epoch { Ok(()) } else { Err(Rejection::Epoch) }
        }
        Owner::Control | Owner::Node(_) => Err(Rejection::Owner),
    }
}

fn check_scope(signer: &RecordSigner, record: &Record, class: ScopeClass) -> Result<(), Rejection> {
    let scope = Scope::parse(&record.scope).map_err(|_| Rejection::Scope)?;
    if scope.class() != class || !scope.admits(signer.roles, Some(&signer.region)) {
        return Err(Rejection::Scope);
    }
    Ok(())
}

fn check_key(signer: &RecordSigner, record: &Record, kind: Kind) -> Result<(), Rejection> {
    let prefixed = |prefix: &str| {
        record
            .key
            .strip_prefix(prefix)
            .and_then(|rest| rest.strip_prefix('/'))
            .is_some_and(|rest| !rest.is_empty())
    };
    let fits = match kind {
        Kind::NODE | Kind::REGION_NODE | Kind::PRESENCE | Kind::REGION_PRESENCE | Kind::TRIAL => {
            record.key == record.owner
        }
        Kind::INSTANCE | Kind::JOB_STATE | Kind::LIMIT_USAGE => prefixed(&record.owner),
        Kind::SUMMARY => prefixed(signer.region.as_str()),
        _ => true,
    };
    if fits { Ok(()) } else { Err(Rejection::Key) }
}

/// Whether a node can't have this name, because it stands for the role control.
#[must_use]
pub fn is_reserved(name: &str) -> bool {
    name == CONTROL_OWNER
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::signers::test_signer;
    use atoll_model::Roles;

    fn record(owner: &str, kind: Kind, scope: &str, key: &str) -> Record {
        Record {
            owner: owner.into(),
            kind: kind.0,
            scope: scope.into(),
            key: key.into(),
            epoch: if owner == "control" { 77 } else { 1 },
            version: 1,
            ..Record::default()
        }
    }

    fn signer(node: &str, region: &str, roles: &[Role]) -> RecordSigner {
        test_signer(node, region, &roles.iter().copied().collect::<Roles>())
    }

    #[test]
    fn what_each_role_may_write() {
        let edge = signer("fra1-edge", "fra", &[Role::Edge]);
        let gateway = signer("fra1-gw", "fra", &[Role::Gateway]);
        let host = signer("host-a", "fra", &[Role::Host]);
        let control = signer("ctl", "fra", &[Role::Control]);
        let unknown_host = Kind(2 << 16 | 3 << 8 | 99);
        for (who, record) in [
            (&edge, record("fra1-edge", Kind::NODE, "", "fra1-edge")),
            (&gateway, record("fra1-gw", Kind::NODE, "", "fra1-gw")),
            (&gateway, record("fra1-gw", Kind::REGION_NODE, "fra", "fra1-gw")),
            (&gateway, record("fra1-gw", Kind::SUMMARY, "", "fra/default/shop/web")),
            (&host, record("host-a", Kind::INSTANCE, "fra", "host-a/i-1")),
            (&host, record("host-a", unknown_host, "fra", "anything")),
            (&control, record("ctl", Kind::NODE, "", "ctl")),
            (&control, record("control", Kind::CLUSTER, "", "default/shop/web")),
            (&control, record("control", Kind::PLACEMENT, "was", "host-b/i-2")),
        ] {
            assert_eq!(check(who, &record), Ok(()), "{record:?}");
        }
    }

    #[test]
    fn every_forbidden_write_is_refused() {
        let edge = signer("fra1-edge", "fra", &[Role::Edge]);
        let gateway = signer("fra1-gw", "fra", &[Role::Gateway]);
        let host_b = signer("host-b", "fra", &[Role::Host]);
        let control = signer("ctl", "fra", &[Role::Control]);
        let named_control = signer("control", "fra", &[Role::Edge]);
        let epoch = Record { epoch: 2, ..record("host-b", Kind::INSTANCE, "fra", "host-b/i-1") };
        let long_key =
            record("host-b", Kind::INSTANCE, "fra", &format!("host-b/{}", "x".repeat(KEY_BYTES_MAX)));
        let long_body = Record {
            body: vec![0; BODY_BYTES_MAX + 1].into(),
            ..record("host-b", Kind::INSTANCE, "fra", "host-b/i")
        };
        for (who, record, refusal) in [
            (&host_b, record("host-b", Kind::INSTANCE, "fra", "host-a/i-1"), Rejection::Key),
            (&host_b, record("host-a", Kind::INSTANCE, "fra", "host-a/i-1"), Rejection::Owner),
            (&host_b, record("host-b", Kind::INSTANCE, "fra", "host-b/"), Rejection::Key),
            (&host_b, record("host-b", Kind::INSTANCE, "fra", "host-bb/i"), Rejection::Key),
            (&host_b, record("host-b", Kind::INSTANCE, "was", "host-b/i-1"), Rejection::Scope),
            (&host_b, record("host-b", Kind::INSTANCE, "", "host-b/i-1"), Rejection::Scope),
            (&host_b, record("host-b", Kind::NODE, "", "host-b"), Rejection::Scope),
            (&host_b, record("host-b", Kind::REGION_NODE, "fra", "host-a"), Rejection::Key),
            (&host_b, record("control", Kind::PLACEMENT, "fra", "host-b/i-1"), Rejection::Role),
            (&host_b, record("host-b", Kind::PLACEMENT, "fra", "host-b/i-1"), Rejection::Role),
            (&edge, record("fra1-edge", Kind::INSTANCE, "fra", "fra1-edge/i-1"), Rejection::Role),
            (&edge, record("fra1-edge", Kind::SUMMARY, "", "fra/c"), Rejection::Role),
            (&edge, record("control", Kind::VIRTUAL_HOST, "", "v"), Rejection::Role),
            (&edge, record("fra1-edge", Kind::REGION_NODE, "fra", "fra1-edge"), Rejection::Scope),
            (&gateway, record("fra1-gw", Kind::SUMMARY, "", "was/default/shop/web"), Rejection::Key),
            (&gateway, record("fra1-gw", Kind::INSTANCE, "fra", "fra1-gw/i"), Rejection::Role),
            (&control, record("ctl", Kind::CLUSTER, "", "c"), Rejection::Owner),
            (&control, record("control", Kind::NODE, "", "control"), Rejection::Owner),
            (&named_control, record("control", Kind::NODE, "", "control"), Rejection::Owner),
            (&control, record("control", Kind(7 << 16 | 4 << 8), "", "k"), Rejection::Kind),
            (&control, record("control", Kind(1 << 16 | 9 << 8), "", "k"), Rejection::Kind),
            (&control, record("control", Kind::CLUSTER, "fra", "c"), Rejection::Scope),
            (&control, record("control", Kind::CLUSTER, "", ""), Rejection::Key),
            (&control, record("No Name", Kind::NODE, "", "x"), Rejection::Owner),
            (&host_b, epoch, Rejection::Epoch),
            (&host_b, long_key, Rejection::Size),
            (&host_b, long_body, Rejection::Size),
        ] {
            assert_eq!(check(who, &record), Err(refusal), "{record:?}");
        }
    }
}
