//! The standard input of a command in a container.
//!
//! If a command ends while input is on its way through podman, podman drops the output that it has not passed on yet.
//! So the input goes straight into the command's pipe, where that is found, and the engine only carries its end.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::AsyncWrite;
use tokio::net::unix::pipe;
use tokio::task::JoinHandle;

/// Only a shutdown ends the input. After a drop the engine keeps it open, so that a part is not taken for the whole.
pub(crate) struct SessionInput<W> {
    engine: W,
    route: Route,
}

enum Route {
    /// The command is being started.
    Pending(JoinHandle<Option<pipe::Sender>>),
    Pipe(pipe::Sender),
    Engine,
}

impl<W> SessionInput<W> {
    pub(super) const fn new(engine: W, pipe: JoinHandle<Option<pipe::Sender>>) -> Self {
        Self { engine, route: Route::Pending(pipe) }
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for SessionInput<W> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        if let Route::Pending(search) = &mut self.route {
            self.route =
                ready!(Pin::new(search).poll(context)).ok().flatten().map_or(Route::Engine, Route::Pipe);
        }
        match &mut self.route {
            Route::Pipe(pipe) => Pin::new(pipe).poll_write(context, data),
            Route::Pending(_) | Route::Engine => Pin::new(&mut self.engine).poll_write(context, data),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.engine).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.route = Route::Engine;
        Pin::new(&mut self.engine).poll_shutdown(context)
    }
}
