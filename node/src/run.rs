//! Runs a node: starts it, serves until a signal or a failed part, and drains.

use crate::NodeArgs;
use crate::config::NodeConfig;
use crate::start::{StartedNode, start};
use crate::successor;
use crate::supervised::Supervisor;
use anyhow::{Context, bail};
use atoll_model::Role;
use atoll_process::signals::{Hangups, Terminations};
use atoll_process::{Sockets, files, logging, service};
use rustix::process::{Signal, set_parent_process_death_signal};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::runtime::Builder;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tracing::{error, info, warn};

/// Threads for gossip and the host; control and the data path have their own.
const THREADS: usize = 2;
/// How long other nodes take to hear that this node drains.
const LEAVING_HEARD: Duration = Duration::from_millis(250);
/// How long anycast addresses may take to be withdrawn.
const WITHDRAWN_WITHIN: Duration = Duration::from_secs(30);
/// How long remaining tasks may take to end after the drain.
const END_WITHIN: Duration = Duration::from_secs(5);
/// The last part of a drain, in which database connections are closed between their transactions.
const CLOSING_TIME_MAX: Duration = Duration::from_secs(60);

/// Runs the node until SIGTERM or SIGINT, or until a role fails.
pub fn run(args: NodeArgs) -> anyhow::Result<()> {
    logging::init(logging::Format::Auto);
    if args.ends_with_parent {
        // Counts for this thread, which runs the node below.
        set_parent_process_death_signal(Some(Signal::KILL))?;
    }
    let config = NodeConfig::load(&args.config)?;
    let data_dir = config.data_dir.clone();
    files::private_dir(&data_dir)
        .with_context(|| format!("cannot create the folder {}", data_dir.display()))?;
    let runtime = Builder::new_multi_thread()
        .worker_threads(THREADS)
        .thread_name("atoll-node")
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let done = runtime.block_on(node(args, config));
    runtime.shutdown_timeout(END_WITHIN);
    done
}

async fn node(args: NodeArgs, config: NodeConfig) -> anyhow::Result<()> {
    let mut watchdog = AbortOnDropHandle::new(tokio::spawn(service::watchdog()));
    let mut terminations = Terminations::listen()?;
    let hangups = Hangups::listen()?;
    let data_dir = config.data_dir.clone();
    let supervisor = args.supervised.then(Supervisor::on_stdin).transpose()?;
    let (predecessor, inherited) = successor::take_over(&data_dir).await;
    let lock = files::lock(&data_dir.join("lock"))?;
    let sockets = Sockets::new(inherited, supervisor.is_some());
    info!(node = %config.name, roles = %config.roles, site = %config.site, "starting");
    let mut started = tokio::select! {
        started = start(args, config, hangups, sockets.clone(), predecessor.is_some()) => started?,
        signal = terminations.next() => {
            info!(signal, "asked to stop before the node had started");
            return Ok(());
        }
    };
    if let Some(predecessor) = predecessor {
        successor::replace(predecessor, &started.is_ready).await;
    }
    started.alone.store(true, Ordering::Release);
    service::ready();
    let ending = serve(&mut started, &mut terminations, supervisor.is_some()).await;
    let (is_own_restart, failed) = (matches!(ending, Ok(StopCause::Restart)), ending.err());
    let supervisor = supervisor.filter(|_| failed.is_none());
    if supervisor.is_some() {
        // The service ends with the supervisor. A later sign of life would start systemd's watchdog again, whose timeout
        // restarts even a stopped service.
        watchdog.abort();
        let _cancelled = (&mut watchdog).await;
    }
    let is_replaced = if let Some(supervisor) = supervisor
        && let Some(next) = successor::next(&data_dir, &supervisor, &mut terminations, is_own_restart).await
    {
        let is_replaced = tokio::select! {
            is_replaced = successor::hand_over(&mut started, lock, &sockets, next) => is_replaced,
            signal = terminations.next() => {
                warn!(signal, "asked again; stopping without another process");
                false
            }
        };
        sockets.close();
        is_replaced
    } else {
        sockets.close();
        leave(&started, failed.is_some()).await;
        false
    };
    let config = started.live.load();
    let deadline_ms = if is_replaced { config.restart_drain_ms } else { config.drain_ms };
    drain(started, &mut terminations, Duration::from_millis(deadline_ms)).await;
    info!("stopped");
    match failed {
        Some(why) => bail!(why),
        None => Ok(()),
    }
}

/// Why a node that works stops.
enum StopCause {
    Signal,
    Restart,
}

/// Serves until a signal or a restart. The error names a part that has failed.
async fn serve(
    node: &mut StartedNode,
    terminations: &mut Terminations,
    is_supervised: bool,
) -> Result<StopCause, String> {
    let half_alive = |part: &str| format!("{part} ended; stopping the node so that it restarts as a whole");
    let failed = tokio::select! {
        signal = terminations.next() => {
            info!(signal, "asked to stop");
            return Ok(StopCause::Signal);
        }
        why = node.restart.next() => {
            if is_supervised {
                warn!(why, "restarting");
                return Ok(StopCause::Restart);
            }
            format!("{why}; stopping the node so that it restarts")
        }
        failed = node.running.first_end() => failed,
        part = node.tasks.vital_end() => half_alive(part),
        part = node.gossip.broken() => half_alive(part),
    };
    error!(failed, "a part of the node failed");
    Err(failed)
}

/// Tells others that the node stops. Gives them time to route around it before it refuses new work.
async fn leave(node: &StartedNode, has_failed: bool) {
    service::stopping();
    node.leaving.start();
    let roles = node.live.load().roles;
    if !has_failed && (roles.has(Role::Gateway) || roles.has(Role::Edge)) {
        let mut anycast = node.anycast.clone();
        let withdrawn = anycast.wait_for(|states| states.iter().all(atoll_anycast::State::has_left));
        if timeout(WITHDRAWN_WITHIN, withdrawn).await.is_err() {
            warn!("routers may still send clients of anycast addresses");
        }
        tokio::time::sleep(LEAVING_HEARD).await;
    }
}

/// Ends what still runs: at once if it is idle, and when the drain has lasted too long.
async fn drain(mut node: StartedNode, terminations: &mut Terminations, deadline: Duration) {
    info!("draining");
    node.trigger.start();
    node.data_path.start();
    let overdue = async {
        let closing_time = CLOSING_TIME_MAX.min(deadline / 3);
        tokio::time::sleep(deadline - closing_time).await;
        node.data_path.announce_deadline();
        tokio::time::sleep(closing_time).await;
    };
    tokio::select! {
        () = node.running.all_ended() => {}
        () = overdue => warn!(?deadline, "the drain took too long; ending what is left"),
        signal = terminations.next() => warn!(signal, "asked again; ending what is left"),
    }
    node.gossip.close().await;
    node.trigger.force();
    node.data_path.force();
    for tasks in [&node.tasks, &node.data_path_tasks] {
        if !tasks.finished(END_WITHIN).await {
            warn!("some tasks did not end");
        }
    }
}
