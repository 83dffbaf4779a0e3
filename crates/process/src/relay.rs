//! A process that copies a program's output from a pipe to its log file.
//!
//! A program must not get the file itself: `echo > /dev/stderr` would open it anew, and truncate it. Nor can the host
//! read the pipe, because programs outlive the host's process.

use nix::sys::signal::{SigSet, Signal};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::process::ExitCode;

/// The first argument with which `atoll` and `atoll-sidecar` act as the relay.
pub const ARGUMENT: &str = "relay-output";

/// The default capacity of a pipe.
const BUFFER_BYTES: usize = 64 << 10;

/// If this process was started as a relay, copies standard input to standard output until every writer has closed it.
#[must_use]
pub fn run_if_asked() -> Option<ExitCode> {
    (std::env::args_os().nth(1)? == ARGUMENT)
        .then(|| if run().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn run() -> io::Result<()> {
    // At a shutdown every process gets SIGTERM. Without its relay, a program would die of SIGPIPE while it cleans up.
    SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]).thread_block()?;
    // `Stdout` would hold back incomplete lines.
    let log = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    copy(io::stdin().lock(), log)
}

/// Drops what can't be written: a full disk must not block or end the program.
fn copy(mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match from.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(count) => drop(to.write_all(&buffer[..count])),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_does_not_stop_the_reading() {
        let mut output = &vec![b'x'; 3 * BUFFER_BYTES][..];
        let mut disk = [0; 10];
        copy(&mut output, &mut disk[..]).unwrap();
        assert!(output.is_empty());
        assert_eq!(disk, [b'x'; 10]);
    }
}
