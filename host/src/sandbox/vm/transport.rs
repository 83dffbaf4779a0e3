//! The connection to the agent in a microVM: a link of stream frames over TCP.
//!
//! The agent sends an empty frame, and the client an [`ExecRequest`]. The frames of `atoll exec` follow.

use crate::container::oci_process::OciUser;
use atoll_process::files::write_atomic;
use atoll_streams::{LinkReceiver, LinkSender, WINDOW, WindowSize};
use atoll_wire::Message;
use atoll_wire::node::StreamPiece;
use futures_util::{SinkExt, StreamExt};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_util::codec::LengthDelimitedCodec;

/// Maximum size of a request, which must fit the link's window.
pub(super) const REQUEST_BYTES_MAX: usize = WINDOW / 2;

/// Where the host reaches an agent. Instances may share the host's network, so each has an address and a token.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct AgentEndpoint {
    pub(super) ip: Ipv4Addr,
    pub(super) token: u128,
}

impl AgentEndpoint {
    /// Writes a new one to a file that only the host reads.
    pub(crate) fn create(file: &Path, has_tap: bool) -> io::Result<()> {
        let ip = match has_tap {
            true => Ipv4Addr::LOCALHOST,
            false => Ipv4Addr::new(127, rand::random_range(128..255), rand::random(), rand::random()),
        };
        write_atomic(file, &serde_json::to_vec(&Self { ip, token: rand::random() })?, 0o600)
    }

    pub(crate) fn read(file: &Path) -> io::Result<Self> {
        Ok(serde_json::from_slice(&std::fs::read(file)?)?)
    }
}

/// The agent's configuration, which has secrets.
#[derive(Serialize, Deserialize)]
pub(crate) struct AgentConfig {
    pub token: u128,
    pub command: Vec<String>,
    pub environment: BTreeMap<String, String>,
    pub folder: PathBuf,
    /// The user of the program, if that is in an image.
    pub image_user: Option<OciUser>,
    pub stop_signal: i32,
    /// The host's loopback ports that the program calls.
    pub calls: Vec<u16>,
    /// The paths of its volumes, as the program sees them.
    #[serde(default)]
    pub volumes: Vec<String>,
}

/// A command for the agent. It gets the program's environment and folder.
#[derive(Serialize, Deserialize)]
pub(crate) struct ExecRequest {
    pub token: u128,
    pub command: Vec<String>,
    /// The value of `TERM`, and the size.
    pub terminal: Option<(String, WindowSize)>,
}

pub(crate) fn link(connection: TcpStream) -> (LinkSender, LinkReceiver) {
    let _is_slower = connection.set_nodelay(true).is_err();
    let (reader, writer) = connection.into_split();
    let mut codec = LengthDelimitedCodec::builder();
    codec.max_frame_length(WINDOW);
    let (mut writer, (outgoing, mut pieces)) = (codec.new_write(writer), mpsc::channel::<StreamPiece>(2));
    tokio::spawn(async move {
        while let Some(piece) = pieces.recv().await
            && writer.send(bytes::Bytes::from(piece.encode_to_vec())).await.is_ok()
        {}
    });
    let incoming =
        codec.new_read(reader).map(|message| StreamPiece::decode(message?).map_err(io::Error::other));
    atoll_streams::link(incoming, outgoing)
}
