//! Control's end of a stream about volumes, and the relay between two of them.

use crate::state::attach::{AskError, AttachedNodes};
use crate::state::store::StoreError;
use atoll_model::{NodeName, ObjectId};
use atoll_streams::{LinkReceiver, LinkSender, WINDOW};
use atoll_wire::Message;
use atoll_wire::node::volume_command::Kind;
use atoll_wire::node::volume_frame::What;
use atoll_wire::node::volume_reply::Outcome;
use atoll_wire::node::{VolumeCommand, VolumeFrame, VolumeReply};
use bytes::Bytes;
use std::time::Duration;

/// How long a host may be silent. It sends a frame each second.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How much of a host's error is stored.
const ERROR_CHARS_MAX: usize = 600;

/// Why a step of a move has failed. The messages are for the app's developer.
#[derive(Debug, thiserror::Error)]
pub(super) enum MoveError {
    #[error(transparent)]
    Ask(#[from] AskError),
    #[error("the connection to host {0} was lost")]
    Lost(NodeName),
    #[error("host {0} was removed")]
    Removed(NodeName),
    /// What the host says, with its name.
    #[error("{0}")]
    Host(String),
    /// The same, if it has no such copy.
    #[error("{0}")]
    Missing(String),
    #[error("the volumes have served on the new host")]
    HasServed,
    /// What keeps the switch from beginning or going on.
    #[error("{0}")]
    Switch(String),
    #[error("control can't write to its store")]
    Store(#[from] StoreError),
}

pub(super) fn command(kind: Kind) -> VolumeCommand {
    VolumeCommand { kind: kind.into(), ..VolumeCommand::default() }
}

/// A stream to the host of a copy.
pub(super) struct VolumeStream {
    host: NodeName,
    sender: LinkSender,
    receiver: LinkReceiver,
}

impl VolumeStream {
    pub(super) async fn open(
        attached: &AttachedNodes,
        host: &NodeName,
        set: &ObjectId,
    ) -> Result<Self, MoveError> {
        let (sender, receiver) =
            attached.open_volume_stream(host, set).await.map_err(|error| match error {
                AskError::Gone | AskError::Timeout => MoveError::Lost(host.clone()),
                error => error.into(),
            })?;
        receiver.widen().await;
        Ok(Self { host: host.clone(), sender, receiver })
    }

    pub(super) async fn ask(&mut self, command: VolumeCommand) -> Result<VolumeReply, MoveError> {
        self.tell(command).await?;
        read_until_reply(&self.host, &mut self.receiver, None, &|_| {}).await
    }

    /// Copies one pass to `target`, which has verified it when this returns. Returns the source's reply.
    pub(super) async fn send_pass(
        &mut self,
        target: &mut Self,
        pass: VolumeCommand,
        count: &(dyn Fn(u64) + Sync),
    ) -> Result<VolumeReply, MoveError> {
        target.tell(VolumeCommand { kind: Kind::Receive.into(), ..pass.clone() }).await?;
        self.tell(VolumeCommand { kind: Kind::Send.into(), ..pass }).await?;
        let sent =
            read_until_reply(&self.host, &mut self.receiver, Some((&target.host, &target.sender)), count);
        let received = read_until_reply(&target.host, &mut target.receiver, None, count);
        Ok(tokio::try_join!(sent, received)?.0)
    }

    /// Reads the frames that say that the host is there, and returns once it is not.
    pub(super) async fn lost(&mut self) -> MoveError {
        let read = read_until_reply(&self.host, &mut self.receiver, None, &|_| {}).await;
        read.err().unwrap_or_else(|| MoveError::Lost(self.host.clone()))
    }

    async fn tell(&self, command: VolumeCommand) -> Result<(), MoveError> {
        let frame = VolumeFrame { what: Some(What::Command(command)) }.encode_to_vec();
        let sent = tokio::time::timeout(SILENCE_MAX, self.sender.send(frame.into())).await;
        sent.ok().and_then(Result::ok).ok_or_else(|| MoveError::Lost(self.host.clone()))
    }
}

/// Passes data on to `peer`, and nothing else: a host must not give commands to another.
async fn read_until_reply(
    host: &NodeName,
    receiver: &mut LinkReceiver,
    peer: Option<(&NodeName, &LinkSender)>,
    count: &(dyn Fn(u64) + Sync),
) -> Result<VolumeReply, MoveError> {
    let lost = || MoveError::Lost(host.clone());
    loop {
        let frame =
            tokio::time::timeout(SILENCE_MAX, receiver.next()).await.ok().flatten().ok_or_else(lost)?;
        match (VolumeFrame::decode(frame).map_err(|_| lost())?.what, peer) {
            (None, _) => {}
            (Some(What::Data(data)), Some((peer, sender))) if data.len() <= WINDOW / 2 => {
                count(data.len() as u64);
                let frame = Bytes::from(VolumeFrame { what: Some(What::Data(data)) }.encode_to_vec());
                sender.send(frame).await.map_err(|_| MoveError::Lost(peer.clone()))?;
            }
            (Some(What::Reply(reply)), _) => return checked(host, reply),
            (Some(_), _) => return Err(lost()),
        }
    }
}

fn checked(host: &NodeName, reply: VolumeReply) -> Result<VolumeReply, MoveError> {
    let text = || format!("host {host}: {}", reply.error.chars().take(ERROR_CHARS_MAX).collect::<String>());
    match reply.outcome() {
        Outcome::Done => Ok(reply),
        Outcome::HasServed => Err(MoveError::HasServed),
        Outcome::Missing => Err(MoveError::Missing(text())),
        Outcome::Failed => Err(MoveError::Host(text())),
    }
}
