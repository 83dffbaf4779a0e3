//! Runs the system's tools for disk images. All functions block.

use std::ffi::OsStr;
use std::io;
use std::process::Command;

const TOOLS_PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

/// The node's unit has no loop devices, and neither the container engine nor its next run would see its mounts.
pub(crate) fn run_unconfined(program: &str, arguments: &[&dyn AsRef<OsStr>]) -> io::Result<()> {
    let arguments = arguments.iter().map(|argument| argument.as_ref());
    match crate::systemd::transient_service("a disk image") {
        Some(mut service) => {
            let escaped = arguments.map(|argument| argument.to_string_lossy().replace('$', "$$"));
            run(program, service.args(["--", program]).args(escaped))
        }
        None => run(program, Command::new(program).args(arguments)),
    }
}

pub(crate) fn run(program: &str, command: &mut Command) -> io::Result<()> {
    let output = command.env("PATH", TOOLS_PATH).output();
    let output = output.map_err(|cause| io::Error::other(format!("cannot run {program}: {cause}")))?;
    if output.status.success() {
        return Ok(());
    }
    let message = Vec::from_iter(String::from_utf8_lossy(&output.stderr).split_whitespace()).join(" ");
    Err(io::Error::other(format!("{program} has failed: {message:.300}")))
}
