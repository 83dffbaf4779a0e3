//! The health checks of a service.

use crate::names::PortName;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use utoipa::ToSchema;

/// The kind of a health check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase", tag = "kind")]
pub enum CheckKind {
    /// A GET must return what is expected.
    Http(HttpCheck),
    /// gRPC's health service must say that the instance serves.
    Grpc {
        /// The service that is asked about; empty: the whole server.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        service: String,
    },
    /// The port must accept a connection.
    Tcp,
    /// A command must exit with status 0. It runs in the instance's folder with its environment.
    Exec {
        /// Program and arguments, as in `run`.
        run: Vec<String>,
    },
}

/// What a check asks for over HTTP, and what it expects.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct HttpCheck {
    /// Path and query, starting with `/`.
    pub path: String,
    /// Whether it speaks HTTP/2, with prior knowledge.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub http2: bool,
    /// The statuses that are good; empty: from 200 to 399.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub status: Vec<u16>,
    /// A text that the response's body must contain in its first 64 KiB; empty: any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub body: String,
}

impl HttpCheck {
    /// The longest [`Self::body`], in bytes.
    pub const BODY_BYTES_MAX: usize = 1024;
    /// The most entries of [`Self::status`].
    pub const STATUSES_MAX: usize = 16;

    /// A check that expects any good status.
    #[must_use]
    pub fn of(path: &str) -> Self {
        Self { path: path.to_owned(), ..Self::default() }
    }

    /// What is wrong with it: the field and the reason.
    #[must_use]
    pub fn faults(&self) -> Vec<(&'static str, &'static str)> {
        let mut faults = Vec::new();
        if !Check::is_path(&self.path) {
            let what = "a path starts with `/` and holds at most 1024 printable ASCII characters, no spaces and no `#`";
            faults.push(("path", what));
        }
        if self.status.len() > Self::STATUSES_MAX
            || self.status.iter().any(|code| !(200..=599).contains(code))
        {
            faults.push(("status", "expected at most 16 statuses from 200 to 599"));
        }
        if self.body.len() > Self::BODY_BYTES_MAX {
            faults.push(("body", "expected at most 1024 bytes"));
        }
        faults
    }
}

/// A health check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Check {
    /// What the check does.
    #[serde(flatten)]
    pub kind: CheckKind,
    /// The named port that it asks. Default: the main port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<PortName>,
    /// Time between two checks, ms.
    pub every_ms: u64,
    /// Maximum wait for a result, ms.
    pub timeout_ms: u64,
    /// Time after the start in which failures don't count, ms.
    pub grace_ms: u64,
    /// Consecutive successes until the check passes.
    pub up: u32,
    /// Consecutive failures until the check fails.
    pub down: u32,
}

impl Check {
    /// Maximum checks of a service.
    pub const COUNT_MAX: usize = 8;
    /// The valid range of [`Self::every_ms`].
    pub const EVERY_MS: RangeInclusive<u64> = 50..=3_600_000;
    /// The valid range of [`Self::timeout_ms`].
    pub const TIMEOUT_MS: RangeInclusive<u64> = 10..=60_000;
    /// The valid range of [`Self::grace_ms`].
    pub const GRACE_MS: RangeInclusive<u64> = 0..=3_600_000;
    /// The valid range of [`Self::up`] and [`Self::down`].
    pub const TIMES: RangeInclusive<u32> = 1..=100;

    /// Whether the path is valid for an HTTP check.
    #[must_use]
    pub fn is_path(path: &str) -> bool {
        let clean = path.bytes().all(|b| b.is_ascii_graphic() && b != b'#');
        path.starts_with('/') && clean && path.len() <= 1024
    }
}
