//! The checks, and what one of them says about one subject.

use crate::words::one_line;
use serde::{Deserialize, Serialize};

/// Findings quote nodes, CAs and DNS. With these bounds one still fits into a line of a mail (RFC 5322, section 2.1.1).
const SUBJECT_BYTES_MAX: usize = 330;
const TEXT_BYTES_MAX: usize = 500;

macro_rules! checks {
    ($($name:ident $code:literal $alerts:literal $passed:literal,)+) => {
        /// What is examined. Scripts and stored alerts rely on the codes.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Check {
            $(#[doc = $passed] #[serde(rename = $code)] $name,)+
        }

        impl Check {
            /// All checks, in the order of reports.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// The stable name.
            #[must_use]
            pub const fn code(self) -> &'static str {
                match self { $(Self::$name => $code,)+ }
            }

            /// Whether a problem is worth interrupting the operator.
            #[must_use]
            pub const fn alerts(self) -> bool {
                match self { $(Self::$name => $alerts,)+ }
            }

            /// What is true if it finds nothing.
            pub(crate) const fn passed(self) -> &'static str {
                match self { $(Self::$name => $passed,)+ }
            }
        }
    };
}

// Name, code, whether it alerts, and what is true if it finds nothing.
checks! {
    Context "context" false "a platform is selected",
    Name "name" false "names resolve",
    Connect "connect" false "connections are accepted",
    Tls "tls" false "the API's certificate is trusted",
    Api "api" false "the API responds",
    Token "token" false "the token is valid",
    Node "node" true "nodes are alive",
    ControlLink "control-link" true "nodes answer control",
    Identity "identity" true "no two machines share an identity",
    Version "version" false "nodes run control's version",
    Build "build" false "no node reports an unoptimized build",
    Clock "clock" true "clocks agree",
    Disk "disk" true "disks have room and can be written",
    Memory "memory" true "memory is left",
    OpenFiles "open-files" true "nodes can open more files",
    FileLimit "file-limit" false "limits of open files are high enough",
    Port "port" true "edges have opened their ports",
    Tunnel "tunnel" true "tunnels to gateways are open",
    Gossip "gossip" true "nodes reach each other",
    Firewall "firewall" false "nodes reach each other's ports",
    PathMtu "path-mtu" false "full-sized packets pass between nodes",
    PublicAddress "public-address" false "edges have public addresses",
    Etcd "etcd" true "the control nodes' members of etcd work",
    ControlSettings "control-settings" false "control nodes have the same settings",
    Records "records" true "nodes apply all records",
    HeldRemovals "held-removals" true "no removal waits for confirmation",
    Room "room" true "regions have room for instances",
    Overcommit "overcommit" false "hosts have the memory that instances have reserved",
    Isolation "isolation" false "instances get networks of their own",
    Containers "containers" true "hosts with a container engine can use it",
    ImageBuilds "image-builds" false "hosts with a builder have built a test image",
    SelfTest "self-test" false "a test app was built, and answered through an edge",
    MeshCertificate "mesh-certificate" true "the mesh's certificates are valid",
    Certificate "certificate" true "no domain's certificate is near its end",
    CertificateOrder "certificate-order" false "no domain waits for its first certificate",
    Dns "dns" false "domains lead to the edges",
    Instances "instances" false "services have no failing instance",
    Schedule "schedule" true "no schedule waits for a lost host",
    Discovery "discovery" true "the service discovery of external services works",
    Endpoints "endpoints" false "the endpoints of external services are healthy",
    ErrorRate "error-rate" true "services have few failed requests",
    Volumes "volumes" true "hosts have the data of the volumes in use",
    Backup "backup" true "the last backups of volumes were made",
    BackupVerification "backup-verification" true "the backups that were read back are whole",
    BackupFolder "backup-folder" true "all control nodes have the backups of volumes",
    BackupBucket "backup-bucket" false "backups go to a bucket",
    ControlBackup "control-backup" true "control is backed up",
    Recovery "recovery" false "all volumes are back after the recovery",
    Alerts "alerts" false "alerts have a receiver, and no delivery is failing",
}

/// `warning`: something will break, or works less well. `error`: something is broken, or about to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Ok,
    Warning,
    Error,
}

impl Severity {
    /// The name in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

/// The result of one check for one subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Finding {
    /// A stable code, such as `disk`. Later versions add codes.
    #[schema(value_type = String)]
    pub check: Check,
    pub severity: Severity,
    /// The node, region, domain or service.
    pub subject: String,
    pub summary: String,
    /// What to do, with commands in backticks; null if all is well.
    pub advice: Option<String>,
}

impl Check {
    /// Nothing is wrong.
    #[must_use]
    pub fn ok(self, subject: &str, summary: &str) -> Finding {
        let (subject, summary) = (one_line(subject, SUBJECT_BYTES_MAX), one_line(summary, TEXT_BYTES_MAX));
        Finding { check: self, severity: Severity::Ok, subject, summary, advice: None }
    }

    /// See [`Severity`].
    #[must_use]
    pub fn warning(self, subject: &str, summary: &str, advice: &str) -> Finding {
        self.graded(Severity::Warning, subject, summary, advice)
    }

    /// See [`Severity`].
    #[must_use]
    pub fn error(self, subject: &str, summary: &str, advice: &str) -> Finding {
        self.graded(Severity::Error, subject, summary, advice)
    }

    /// A finding of any severity. The advice is kept only if something is wrong.
    #[must_use]
    pub fn graded(self, severity: Severity, subject: &str, summary: &str, advice: &str) -> Finding {
        let advice = (severity != Severity::Ok).then(|| one_line(advice, TEXT_BYTES_MAX));
        Finding { severity, advice, ..self.ok(subject, summary) }
    }

    /// Nothing is wrong, and there is no more to say.
    #[must_use]
    pub fn pass(self, subject: &str) -> Finding {
        self.ok(subject, self.passed())
    }
}

/// The severity of the worse condition that holds.
pub(crate) const fn grade(is_warning: bool, is_error: bool) -> Severity {
    match (is_warning, is_error) {
        (_, true) => Severity::Error,
        (true, false) => Severity::Warning,
        (false, false) => Severity::Ok,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_every_check_and_says_whether_it_alerts() {
        let manual = std::fs::read_to_string(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../docs/guides/observe/doctor.md"
        ))
        .unwrap();
        for check in Check::ALL {
            let start = format!("| `{}` |", check.code());
            let rows: Vec<_> = manual.lines().filter(|line| line.starts_with(&start)).collect();
            assert!(!rows.is_empty(), "{start}");
            assert_eq!(rows.iter().any(|row| row.ends_with("| yes |")), check.alerts(), "{start}");
        }
    }
}
