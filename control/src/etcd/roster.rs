//! Who is a member of etcd, as a control node last heard, and the names that follow from it.

use atoll_model::NodeName;
use atoll_process::files::{private_dir, write_atomic};
use atoll_wire::record::{EtcdCluster, EtcdMember};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::io;
use std::path::Path;

/// In control's data folder.
pub(crate) const FOLDER: &str = "etcd";
/// Once it exists, the node's store is in etcd.
pub(crate) const ROSTER_FILE: &str = "etcd/roster.json";
/// Leads to a voter.
pub(super) const CLIENT_SOCKET: &str = "client.sock";
/// The key of the roster's record.
pub(super) const RECORD_KEY: &str = "members";

/// Whether this control node's store is in the etcd that control nodes run.
#[must_use]
pub fn has_store(data_dir: &Path) -> bool {
    data_dir.join(ROSTER_FILE).exists()
}

/// What stands for `control.store`.
pub(crate) fn store_url(data_dir: &Path) -> String {
    format!("unix:{}", data_dir.join(FOLDER).join(CLIENT_SOCKET).display())
}

/// A control node as a member. A machine that joins under the name of a lost one has another epoch.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct MemberName {
    pub(super) node: NodeName,
    pub(super) epoch: u64,
}

impl fmt::Display for MemberName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node, self.epoch)
    }
}

impl MemberName {
    /// etcd takes the host and port of a `unix://` URL for a file's name in its working directory.
    pub(super) fn peer_socket(&self) -> String {
        format!("{self}:2380")
    }

    pub(super) fn client_socket(&self) -> String {
        format!("{self}:2379")
    }

    pub(super) fn peer_url(&self) -> String {
        format!("unix://{}", self.peer_socket())
    }

    pub(super) fn of_peer_url(url: &str) -> Option<Self> {
        let (node, epoch) = url.strip_prefix("unix://")?.strip_suffix(":2380")?.rsplit_once('.')?;
        Some(Self { node: node.parse().ok()?, epoch: epoch.parse().ok()? })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(super) name: MemberName,
    pub(super) learner: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Roster {
    /// Greater for a cluster that replaces an earlier one; 0 until a node that has joined hears of one.
    pub(super) generation: u64,
    pub(super) members: Vec<Member>,
}

impl Roster {
    /// `None`: the store is not in etcd.
    pub(super) fn load(data_dir: &Path) -> io::Result<Option<Self>> {
        match std::fs::read(data_dir.join(ROSTER_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => Ok(Some(serde_json::from_slice(&read?)?)),
        }
    }

    pub(super) fn save(&self, data_dir: &Path) -> io::Result<()> {
        private_dir(&data_dir.join(FOLDER))?;
        write_atomic(&data_dir.join(ROSTER_FILE), &self.to_json(), 0o600)
    }

    pub(crate) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("it has only names and numbers")
    }

    pub(super) fn find(&self, name: &MemberName) -> Option<&Member> {
        self.members.iter().find(|member| member.name == *name)
    }

    pub(super) fn of_record(record: EtcdCluster) -> Self {
        let member = |member: EtcdMember| {
            Some(Member {
                name: MemberName { node: member.node.parse().ok()?, epoch: member.epoch },
                learner: member.learner,
            })
        };
        Self {
            generation: record.generation,
            members: record.members.into_iter().filter_map(member).collect(),
        }
    }

    pub(super) fn to_record(&self) -> EtcdCluster {
        let member = |Member { name, learner }: &Member| EtcdMember {
            node: name.node.to_string(),
            epoch: name.epoch,
            learner: *learner,
        };
        EtcdCluster { generation: self.generation, members: self.members.iter().map(member).collect() }
    }
}
