//! `atoll dev`: the whole platform on this machine.
//!
//! It starts each node as its own process, watches the nodes and stops them. It does none of a
//! node's work itself: what it knows of the platform comes from the API and the public listeners.

mod acme;
mod apps;
pub(crate) mod demo;
pub(crate) mod doctor;
mod https;
mod layout;
mod leftovers;
mod logs;
mod ports;
pub(crate) mod probe;
mod procfs;
mod run;
mod settings;
mod start;
mod state;
mod supervisor;

use crate::args::DevArgs;
use crate::failure::{Exit, Failure, Outcome};
use crate::out;
use atoll_process::files;
use atoll_process::signals::Terminations;
use layout::Layout;
use ports::Ports;
use run::Platform;
use settings::Settings;
use state::RunFile;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait for the lock of an `atoll dev` that is about to end.
const LOCK_WAIT: Duration = Duration::from_millis(500);
/// Attempts to start if other programs take ports that were free a moment ago.
const STARTS: usize = 4;

/// Runs the platform until SIGTERM or Ctrl-C.
pub(crate) async fn run(args: DevArgs) -> Outcome {
    let mut signals =
        Terminations::listen().map_err(|error| crate::failure::io("cannot listen to signals", &error))?;
    let settings = Settings::check(args)?;
    let _lock = lock(&settings.data).await?;
    let last = RunFile::load(&settings.data);
    state::remove_dev_json(&settings.data);
    let left = leftovers::end_all(&settings.data, Some(&last))?;
    if left > 0 {
        out::note(&format!("stopped {left} processes left by an earlier `atoll dev`"));
    }
    let mut ports = Ports::new(last.addresses);
    for _ in 1..STARTS {
        let (platform, result) = run_once(&settings, &mut ports, &mut signals).await?;
        let Some(taken) = platform.taken() else { return result };
        out::note(&format!("another program took {taken}; starting again with other ports"));
        // Ports that are still free are reused.
        ports.start_again();
    }
    run_once(&settings, &mut ports, &mut signals).await?.1
}

/// Runs the platform once, from the choice of ports until everything has stopped.
async fn run_once(
    settings: &Settings,
    ports: &mut Ports,
    signals: &mut Terminations,
) -> Outcome<(Platform, Outcome)> {
    let mut layout = Layout::new(settings, ports)?;
    let _test_ca = acme::start(settings, &mut layout).await?;
    layout.write(&settings.data)?;
    let program = std::env::current_exe()
        .map_err(|error| crate::failure::io("cannot find the atoll executable", &error))?;

    let mut platform = Platform::new(settings, layout, program);
    let result = tokio::select! {
        ended = platform.start_and_watch(settings) => ended,
        name = signals.next() => {
            out::note(&format!("{name}: stopping"));
            Ok(())
        }
    };
    tokio::select! {
        () = platform.stop() => {}
        _ = signals.next() => out::note("stopping at once"),
    }
    state::remove_dev_json(&settings.data);
    // Stops whatever did not stop by itself, and what instances left behind.
    leftovers::end_all(&settings.data, Some(platform.run_file()))?;
    Ok((platform, result))
}

async fn lock(data: &Path) -> Outcome<files::FileLock> {
    let until = Instant::now() + LOCK_WAIT;
    loop {
        match files::lock(&data.join("lock")) {
            Ok(lock) => return Ok(lock),
            Err(files::LockError::Held { .. }) if Instant::now() < until => {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Err(files::LockError::Held { holder, .. }) => {
                let pid = holder.map(|pid| format!(" (pid {pid})")).unwrap_or_default();
                return Err(Failure::new(Exit::Failed, format!("another `atoll dev`{pid} is using this data folder"))
                    .place(data.display().to_string())
                    .fix("stop it, or choose another folder with --data and other ports with --https-port and --http-port"));
            }
            Err(error) => return Err(Failure::failed(error.to_string())),
        }
    }
}
