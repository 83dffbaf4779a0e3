//! Carries out the commands of one stream about volumes, on a thread that may block.

use super::connection::{Connection, DATA_BYTES_MAX};
use crate::volumes::{Identity, VolumeError, VolumeLock, Volumes};
use atoll_model::ObjectId;
use atoll_transfer::{Receiver, Sender, TransferError};
use atoll_wire::node::volume_command::Kind;
use atoll_wire::node::volume_reply::Outcome;
use atoll_wire::node::{VolumeCommand, VolumeReply};
use std::io::BufWriter;
use std::sync::Arc;

/// Why a command has failed. The messages are for the app's developer.
#[derive(Debug, thiserror::Error)]
enum CommandError {
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Transfer(#[from] TransferError),
    #[error("the host does not understand control's command: update it")]
    Unknown,
    #[error("the stream has ended")]
    Ended,
}

pub(super) struct Session {
    volumes: Arc<Volumes>,
    set: ObjectId,
    keep_free_bytes: u64,
    connection: Connection,
    /// The folders that were described to the other host, and that are sent.
    names: Vec<String>,
    sender: Option<Sender>,
    receiver: Option<Receiver>,
}

impl Session {
    pub(super) const fn new(
        volumes: Arc<Volumes>,
        set: ObjectId,
        keep_free_bytes: u64,
        connection: Connection,
    ) -> Self {
        Self { volumes, set, keep_free_bytes, connection, names: Vec::new(), sender: None, receiver: None }
    }

    /// Runs until the stream ends or a command fails.
    pub(super) fn run(mut self) {
        while let Some(command) = self.connection.next_command() {
            let reply = self.carry_out(&command).unwrap_or_else(|error| {
                tracing::warn!(volumes = %self.set, command = ?command.kind(), %error, "a step of a move has failed");
                let is_missing = matches!(error, CommandError::Volume(VolumeError::Missing { .. }));
                let outcome = if is_missing { Outcome::Missing } else { Outcome::Failed };
                VolumeReply { outcome: outcome.into(), error: error.to_string(), ..VolumeReply::default() }
            });
            let has_failed = !reply.error.is_empty();
            if self.connection.reply(reply).is_err() || has_failed {
                // Control ends the stream. Ending it here could discard the reply.
                let _ended = self.connection.wait(std::future::pending::<()>());
            }
        }
    }

    fn carry_out(&mut self, command: &VolumeCommand) -> Result<VolumeReply, CommandError> {
        let mut reply = VolumeReply { outcome: Outcome::Done.into(), ..VolumeReply::default() };
        let (volumes, set) = (Arc::clone(&self.volumes), self.set.clone());
        match command.kind() {
            Kind::Unknown => return Err(CommandError::Unknown),
            Kind::Describe => {
                let identity = volumes.describe(&set)?;
                self.names = names(&identity);
                reply.identity_json = serde_json::to_string(&identity).map_err(|_| CommandError::Unknown)?;
            }
            Kind::Prepare => reply.keeps_owners = self.prepare(&command.identity_json)?,
            Kind::Send => (reply.total_bytes, reply.sent_bytes) = self.send(command)?,
            Kind::Receive => self.receive(command.is_last)?,
            Kind::Activate => volumes.activate(&set)?,
            Kind::Recall => {
                let _unused = self.wait_until_unused()?;
                reply.set_outcome(if volumes.recall(&set)? { Outcome::Done } else { Outcome::HasServed });
            }
            Kind::Reinstate => volumes.reinstate(&set)?,
            Kind::Discard => volumes.discard(&set)?,
            Kind::SetAside => {
                volumes.set_aside(&set, &command.new_set.parse().map_err(|_| CommandError::Unknown)?)?;
            }
        }
        Ok(reply)
    }

    /// Returns whether this host can keep the owners of files.
    fn prepare(&mut self, identity_json: &str) -> Result<bool, CommandError> {
        let identity: Identity = serde_json::from_str(identity_json).map_err(|_| CommandError::Unknown)?;
        let identity = Identity { set: self.set.clone(), ..identity };
        self.volumes.begin_receiving(&identity)?;
        let (folder, keeps_owners) =
            (self.volumes.folder_of(&self.set), rustix::process::geteuid().is_root());
        let keep_free_bytes =
            if self.volumes.image_of(&self.set).exists() { 0 } else { self.keep_free_bytes };
        self.receiver = Some(Receiver::new(&folder, &names(&identity), keeps_owners, keep_free_bytes)?);
        Ok(keeps_owners)
    }

    /// Returns the size of the volumes, and what was sent.
    fn send(&mut self, command: &VolumeCommand) -> Result<(u64, u64), CommandError> {
        if command.is_last {
            let _unused = self.wait_until_unused()?;
            if names(&self.volumes.describe(&self.set)?) != self.names {
                return Err(VolumeError::Changed.into());
            }
            self.volumes.fence(&self.set)?;
        }
        let sender = match self.sender.take() {
            Some(sender) => sender,
            None => Sender::new(&self.volumes.folder_of(&self.set), &self.names, command.keeps_owners)?,
        };
        let stop = self.connection.stop.clone();
        let mut output = BufWriter::with_capacity(DATA_BYTES_MAX, &mut self.connection);
        let totals =
            self.sender.insert(sender).pass(&mut output, command.is_last, &|| stop.is_cancelled())?;
        Ok((totals.bytes, totals.sent_bytes))
    }

    fn receive(&mut self, is_last: bool) -> Result<(), CommandError> {
        let (receiver, stop) =
            (self.receiver.as_mut().ok_or(CommandError::Unknown)?, self.connection.stop.clone());
        receiver.pass(&mut self.connection, &|| stop.is_cancelled())?;
        Ok(if is_last { self.volumes.finish_receiving(&self.set) } else { Ok(()) }?)
    }

    /// An instance has the lock until all of its processes have ended.
    fn wait_until_unused(&self) -> Result<VolumeLock, CommandError> {
        let unused = async {
            let lock = self.volumes.hold(&self.set).await;
            self.volumes.sharing.recall(&self.set).await;
            lock
        };
        self.connection.wait(unused).ok_or(CommandError::Ended)
    }
}

fn names(identity: &Identity) -> Vec<String> {
    identity.names.iter().map(ToString::to_string).collect()
}
