//! Leads each connection to the host's [shared port](atoll_process::shared_port) to the sidecar that it names.

use crate::metrics::HostMetrics;
use atoll_process::shared_port::read_preface;
use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::{debug, warn};

const PREFACE_TIMEOUT: Duration = Duration::from_secs(5);
/// After the host's start, its sidecars need this long to link to it again.
const RELINK_TIME: Duration = Duration::from_secs(3);
/// Connections that have not reached a sidecar. Beyond that the oldest is closed, so idle ones can't keep others out.
const WAITING_MAX: usize = 1_024;
const RELAYS_MAX: usize = 4_096;

/// The way to one sidecar.
#[derive(Debug, Clone)]
pub(crate) enum Route {
    Pass(mpsc::Sender<std::net::TcpStream>),
    /// COMPAT(bc98f79): for sidecars of earlier versions. Their connections end with the host's process.
    Relay(SocketAddr),
}

/// The sidecars that are linked to the host, by their own ports.
#[derive(Debug, Clone, Default)]
pub(crate) struct Routes(watch::Sender<HashMap<u16, Arc<Route>>>);

/// Removes its route when it is dropped.
#[derive(Debug)]
pub(crate) struct RouteGuard {
    routes: Routes,
    port: u16,
    route: Arc<Route>,
}

impl Drop for RouteGuard {
    fn drop(&mut self) {
        self.routes.0.send_modify(|routes| {
            // A newer link may have taken the port.
            if routes.get(&self.port).is_some_and(|route| Arc::ptr_eq(route, &self.route)) {
                routes.remove(&self.port);
            }
        });
    }
}

impl Routes {
    pub(super) fn add(&self, port: u16, route: Route) -> RouteGuard {
        let route = Arc::new(route);
        self.0.send_modify(|routes| drop(routes.insert(port, Arc::clone(&route))));
        RouteGuard { routes: self.clone(), port, route }
    }

    /// Accepts connections until it is dropped.
    pub(crate) async fn serve(self, listener: TcpListener, metrics: HostMetrics) {
        let (relinked, relays) = (Instant::now() + RELINK_TIME, Arc::new(Semaphore::new(RELAYS_MAX)));
        let mut waiting = VecDeque::<AbortHandle>::new();
        loop {
            let (stream, peer) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(cause) => {
                    warn!(%cause, "cannot accept connections on the shared port");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            if waiting.len() == WAITING_MAX {
                waiting.retain(|task| !task.is_finished());
            }
            if let Some(oldest) = (waiting.len() == WAITING_MAX).then(|| waiting.pop_front()).flatten() {
                oldest.abort();
                metrics.shared_port_refusals.inc();
            }
            let (routes, relays, metrics) = (self.clone(), Arc::clone(&relays), metrics.clone());
            let task = tokio::spawn(async move {
                match routes.dispatch(stream, relinked, relays).await {
                    Ok(()) => metrics.shared_port_connections.inc(),
                    Err(cause) => {
                        debug!(%peer, %cause, "a connection to the shared port was closed");
                        metrics.shared_port_refusals.inc()
                    }
                };
            });
            waiting.push_back(task.abort_handle());
        }
    }

    async fn dispatch(
        &self,
        mut stream: TcpStream,
        relinked: Instant,
        relays: Arc<Semaphore>,
    ) -> io::Result<()> {
        let port = timeout(PREFACE_TIMEOUT, read_preface(&mut stream)).await??;
        let mut routes = self.0.subscribe();
        let _absent =
            timeout_at(relinked, routes.wait_for(|routes| routes.contains_key(&port))).await.is_err();
        let route = routes.borrow().get(&port).cloned();
        match *route.ok_or_else(|| io::Error::other(format!("no sidecar has port {port}")))? {
            Route::Pass(ref sidecar) => sidecar.try_send(stream.into_std()?).map_err(io::Error::other),
            Route::Relay(address) => {
                let permit = relays.try_acquire_owned().map_err(io::Error::other)?;
                let mut sidecar = TcpStream::connect(address).await?;
                stream.set_nodelay(true)?;
                sidecar.set_nodelay(true)?;
                tokio::spawn(async move {
                    let _ended = tokio::io::copy_bidirectional(&mut stream, &mut sidecar).await;
                    drop(permit);
                });
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_process::Metrics;
    use atoll_process::shared_port::connect;
    use std::num::NonZeroU16;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    async fn serving() -> (Routes, SocketAddr) {
        let (routes, listener) = (Routes::default(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let address = listener.local_addr().unwrap();
        tokio::spawn(routes.clone().serve(listener, HostMetrics::new(&Metrics::new())));
        (routes, address)
    }

    async fn ask(shared: SocketAddr, port: u16) -> TcpStream {
        let sidecar = SocketAddr::new(shared.ip(), port);
        let mut stream = connect(sidecar, NonZeroU16::new(shared.port()).unwrap()).await.unwrap();
        stream.write_u8(22).await.unwrap();
        stream
    }

    #[tokio::test]
    async fn a_connection_reaches_the_sidecar_that_it_names_with_all_its_bytes() {
        let (routes, shared) = serving().await;
        let earlier = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _relayed = routes.add(8, Route::Relay(earlier.local_addr().unwrap()));
        let (pass, mut passed) = mpsc::channel(1);
        let replaced = routes.add(7, Route::Pass(pass.clone()));
        let _current = routes.add(7, Route::Pass(pass));
        drop(replaced);
        let _clients = (ask(shared, 7).await, ask(shared, 8).await);
        let mut taken = TcpStream::from_std(passed.recv().await.unwrap()).unwrap();
        assert_eq!(taken.read_u8().await.unwrap(), 22);
        assert_eq!(earlier.accept().await.unwrap().0.read_u8().await.unwrap(), 22);
    }

    #[tokio::test]
    async fn other_ports_of_the_machine_are_not_reached() {
        let (routes, shared) = serving().await;
        let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        other.set_nonblocking(true).unwrap();
        let address = other.local_addr().unwrap();
        drop(routes.add(address.port(), Route::Relay(address)));
        assert!(ask(shared, address.port()).await.read_u8().await.is_err());
        assert!(other.accept().is_err());
        let mut stranger = TcpStream::connect(shared).await.unwrap();
        stranger.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        assert!(stranger.read_u8().await.is_err());
    }
}
