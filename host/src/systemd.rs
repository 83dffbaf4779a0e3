//! Runs commands outside the restrictions of the node's unit.

use std::path::Path;
use std::process::Command;

/// The variable that systemd sets for the processes of a service.
pub(crate) const UNIT_VARIABLE: &str = "INVOCATION_ID";

/// The start of a command that runs as a transient service; `None` if this process is in no unit.
pub(crate) fn transient_service(description: &str) -> Option<Command> {
    (std::env::var_os(UNIT_VARIABLE).is_some() && Path::new("/run/systemd/system").is_dir()).then(|| {
        let mut command = Command::new("systemd-run");
        command.args(["--quiet", "--pipe", "--collect", &format!("--description=Atoll: {description}")]);
        command
    })
}
