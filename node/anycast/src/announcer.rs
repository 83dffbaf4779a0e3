//! The announcer: holds a node's anycast addresses on network interfaces, as the node says. It does nothing else, so
//! that it goes on where a node hangs, and can be given the right to change addresses.

use crate::filter::Filter;
use crate::kernel::{Kernel, KernelError};
use crate::messages::{FromAnnouncer, Link, hear};
use crate::site::Rules;
use crate::standing::DesiredAnnouncements;
use crate::{Announcement, Config, SharedAddress, bird};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::{info, warn};

/// Time between two renewals. An address outlives several that are missed.
const RENEW_EVERY: Duration = Duration::from_millis(400);

/// Holds the addresses as the node behind `socket` says. What is announced when this ends stays so for two seconds, in
/// which another announcer may go on.
///
/// # Errors
/// The network interfaces can't be set up.
pub async fn run(
    config: &Config,
    quic_ports: BTreeSet<u16>,
    socket: &Path,
    ready: impl FnOnce(),
) -> Result<!, KernelError> {
    let (said, unheard) = watch::channel(None);
    tokio::select! {
        ended = hold(config, quic_ports, socket, ready, unheard) => ended,
        never = bird::follow(&config.bird, said) => match never {},
    }
}

async fn hold(
    config: &Config,
    quic_ports: BTreeSet<u16>,
    socket: &Path,
    ready: impl FnOnce(),
    mut unheard: watch::Receiver<Option<String>>,
) -> Result<!, KernelError> {
    let started = Instant::now();
    let addresses = &config.addresses;
    let mut kernel = Kernel::open(addresses).await?;
    let own = config.site_edge();
    let device = match own.0.first() {
        Some(ip) => Some(kernel.interface_with(*ip).await?.ok_or(KernelError::NotHere(*ip))?),
        None => None,
    };
    let rules = Rules {
        addresses: addresses.clone(),
        quic_ports,
        connections_per_second: config.connections_per_second,
        own,
        device,
        others: Vec::new(),
    };
    let mut filter = Filter::default();
    let mut held = kernel.held().await?;
    let mut standing = DesiredAnnouncements::new(Duration::ZERO, &held);
    info!(addresses = %shown(addresses), "holding the edge's anycast addresses");
    ready();
    let mut node: Option<Link> = None;
    let mut said = None;
    let mut ticks = interval(RENEW_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => if node.is_none() && let Ok(stream) = UnixStream::connect(socket).await {
                info!("the node is here");
                node = Some(Link::new(stream));
                said = None;
            },
            Ok(()) = unheard.changed() => {}
            heard = hear(&mut node) => match heard {
                Some(message) => standing.hear(started.elapsed(), message),
                None => {
                    info!("the node has ended, or hands over");
                    (node, said) = (None, None);
                    standing.lose(started.elapsed());
                }
            },
        }
        let unfiltered = filter.set(Rules { others: standing.site().to_vec(), ..rules.clone() }).await;
        let trouble = keep(&kernel, &mut held, standing.wanted(started.elapsed())).await.err();
        if let Some(error) = &trouble {
            warn!(%error, "an address is not announced as it should be");
            // Perhaps someone has removed an interface.
            if let Ok(anew) = Kernel::open(addresses).await {
                kernel = anew;
            }
        }
        let now = FromAnnouncer {
            holds: held.clone(),
            trouble: trouble.map(|error| error.to_string()).or(unfiltered),
            counts: filter.counts,
            unheard: unheard.borrow().clone(),
        };
        if let Some(stream) = node.as_mut().filter(|_| said.as_ref() != Some(&now)) {
            if stream.say(&now).await {
                said = Some(now);
            } else {
                (node, said) = (None, None);
                standing.lose(started.elapsed());
            }
        }
    }
}

/// Renews what is wanted and ends the rest. A route is there before the one that it replaces goes.
async fn keep(
    kernel: &Kernel,
    held: &mut BTreeMap<SharedAddress, Announcement>,
    wanted: BTreeMap<SharedAddress, Announcement>,
) -> Result<(), KernelError> {
    let mut done = Ok(());
    for (address, how) in &wanted {
        let before = held.get(address).copied().unwrap_or_default();
        if let Err(error) = kernel.hold(*address, *how).await {
            done = Err(error);
            continue;
        }
        if before != *how {
            info!(%address, %how, %before, "an anycast address");
            held.insert(*address, *how);
            if let Err(error) = kernel.release(*address, before).await {
                done = Err(error);
            }
        }
    }
    for (address, how) in held.extract_if(.., |address, _| !wanted.contains_key(address)) {
        if let Err(error) = kernel.release(address, how).await {
            done = Err(error);
        }
    }
    done
}

fn shown(addresses: &[SharedAddress]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
