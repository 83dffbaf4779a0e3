//! Streams between clients of control and instances: commands that run beside an instance, and connections to its port.
//! Control asks for one, and the host calls back with it.

pub(crate) mod command;
mod copy;
mod port;
mod terminal;

use crate::metrics::HostMetrics;
use crate::network::NetworkLauncher;
use crate::process::SavedProcess;
use crate::program::Lookup;
use crate::sandbox::Launcher;
use crate::volumes::size::SizeLimit;
use atoll_model::Protocol;
use atoll_process::NetworkNamespace;
use atoll_process::fair_share::FairSemaphore;
use atoll_streams::{LinkReceiver, LinkSender};
use atoll_wire::node::node_plane_client::NodePlaneClient;
use atoll_wire::node::{OpenStream, RunCommand, StreamPiece, open_stream::To, stream_piece::What};
use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;
use tracing::{debug, info};

/// Maximum streams at a time. They share the host's connection to control, which has 256 places for calls.
const STREAMS_MAX: usize = 128;
/// How long control may take to accept a stream.
const CALL_WAIT: Duration = Duration::from_secs(10);
/// Messages of a stream that may wait for the connection.
const PIECES_MAX: usize = 2;

/// What commands beside an instance need to know of it.
#[derive(Clone)]
pub(crate) struct ExecContext {
    pub folder: PathBuf,
    pub environment: BTreeMap<String, String>,
    pub enclosure: Isolation,
}

/// Where a program runs, and what is run beside it.
#[derive(Debug, Clone, Default)]
pub(crate) enum Isolation {
    /// On the host, as the host's user.
    #[default]
    None,
    Sandbox(Launcher),
    /// In the network of its first process, and there as `inner` says.
    Network {
        launcher: NetworkLauncher,
        first: SavedProcess,
        inner: Box<Self>,
    },
    /// In the container of this name, which only the engine at this socket enters.
    Container {
        socket: PathBuf,
        name: String,
    },
    /// In a sandbox into which the host finds no way any more, and why.
    Lost(String),
}

impl Isolation {
    pub(crate) fn lookup(&self) -> Lookup {
        match self {
            Self::None => Lookup::Host,
            Self::Network { inner, .. } => inner.lookup(),
            Self::Sandbox(_) | Self::Container { .. } | Self::Lost(_) => Lookup::Sandbox,
        }
    }

    pub(crate) fn has_vm(&self) -> bool {
        match self {
            Self::Sandbox(launcher) => launcher.has_vm(),
            Self::Network { inner, .. } => inner.has_vm(),
            Self::None | Self::Container { .. } | Self::Lost(_) => false,
        }
    }

    /// Puts a command where the program is.
    pub(crate) fn around(&self, command: Command) -> Result<Command, String> {
        match self {
            Self::None => Ok(command),
            Self::Sandbox(door) => Ok(door.through(&command)),
            Self::Network { launcher, first, inner } => Ok(launcher.join(&inner.around(command)?, first)),
            Self::Container { .. } => Err("only the engine can enter its container".to_owned()),
            Self::Lost(why) => Err(why.clone()),
        }
    }
}

fn in_session(launcher: PathBuf) -> impl FnOnce(&Command) -> Command {
    move |command| crate::program::launched(command, &launcher, &["session"])
}

impl fmt::Debug for ExecContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The environment has secrets.
        f.debug_struct("Surroundings").field("folder", &self.folder).finish_non_exhaustive()
    }
}

/// An instance whose program runs.
#[derive(Debug)]
pub(crate) struct ExecTarget {
    pub org: atoll_model::OrgName,
    pub surroundings: ExecContext,
    pub volume_limits: Vec<SizeLimit>,
    pub program: Option<SavedProcess>,
    pub protocol: Protocol,
    pub address: SocketAddr,
    /// Whether its manifest names the main port. Otherwise clients can't know the number.
    pub has_fixed_port: bool,
    /// Its own address, if it has a network identity.
    pub own_address: Option<Ipv4Addr>,
    /// Its own network, if it has one.
    pub network: Option<NetworkNamespace>,
}

/// Opens streams. Clones share the limit.
#[derive(Debug, Clone)]
pub(crate) struct Streams {
    node_plane: Channel,
    /// Starts commands that get a terminal.
    launcher: PathBuf,
    places: FairSemaphore,
    metrics: HostMetrics,
}

/// The instance's end of a stream.
enum StreamEnd {
    Command(Box<command::RunningCommand>),
    Port(tokio::net::TcpStream),
}

impl Streams {
    pub(crate) fn new(node_plane: Channel, launcher: PathBuf, metrics: HostMetrics) -> Self {
        Self { node_plane, launcher, places: FairSemaphore::new("host-streams", STREAMS_MAX), metrics }
    }

    /// Starts a command of the host's own beside an instance.
    pub(crate) async fn spawn(
        &self,
        instance: ExecContext,
        run: Vec<String>,
    ) -> Result<command::RunningCommand, String> {
        command::start(
            instance,
            RunCommand { run, ..RunCommand::default() },
            in_session(self.launcher.clone()),
        )
        .await
    }

    /// Calls control with a stream that leads to no instance.
    pub(crate) async fn call_back(&self, ticket: u64) -> Result<(LinkSender, LinkReceiver), String> {
        let called = call(self.node_plane.clone(), ticket).await;
        called.map_err(|status| format!("the host can't open a stream to control: {}", status.message()))
    }

    /// Starts the command or connects to the port, and then calls control with the stream. The error is for the client.
    pub(crate) async fn open(self, question: OpenStream, instance: ExecTarget) -> Result<(), String> {
        let place = self.places.try_acquire(instance.org.as_str());
        let place = place.ok_or_else(|| {
            format!("its host has too many open streams (limit {STREAMS_MAX}, shared by all organizations)")
        })?;
        let (id, ticket) = (question.instance, question.ticket);
        let end = match question.to {
            Some(To::Command(command)) => StreamEnd::Command(Box::new(
                command::start(instance.surroundings, command, in_session(self.launcher)).await?,
            )),
            Some(To::Port(wanted)) => StreamEnd::Port(port::connect(&instance, wanted.number).await?),
            Some(To::Volumes(_) | To::RetainedData(_)) | None => {
                return Err("its host does not know this kind of stream: update it".to_owned());
            }
        };
        info!(instance = id, "a stream was opened");
        self.metrics.streams.inc();
        tokio::spawn(async move {
            match call(self.node_plane, ticket).await {
                Ok(link) => end.serve(link).await,
                Err(status) => {
                    debug!(instance = id, %status, "control did not take a stream");
                    end.abandon().await;
                }
            }
            self.metrics.streams.dec();
            drop(place);
        });
        Ok(())
    }
}

impl StreamEnd {
    async fn serve(self, link: (LinkSender, LinkReceiver)) {
        match self {
            Self::Command(started) => started.serve(link).await,
            Self::Port(connection) => port::serve(connection, link).await,
        }
    }

    async fn abandon(self) {
        if let Self::Command(started) = self {
            started.abandon().await;
        }
    }
}

/// Calls control, and says which stream this is.
async fn call(node_plane: Channel, ticket: u64) -> Result<(LinkSender, LinkReceiver), Status> {
    let (outgoing, pieces) = mpsc::channel(PIECES_MAX);
    let first = StreamPiece { what: Some(What::Ticket(ticket)) };
    outgoing.send(first).await.map_err(|_| Status::cancelled("the call has ended"))?;
    let mut client = NodePlaneClient::new(node_plane);
    let called = tokio::time::timeout(CALL_WAIT, client.carry(ReceiverStream::new(pieces))).await;
    let incoming = called.map_err(|_| Status::deadline_exceeded("no answer"))??.into_inner();
    Ok(atoll_streams::link(incoming, outgoing))
}
