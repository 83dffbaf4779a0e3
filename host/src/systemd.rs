//! The service manager: its state, and commands outside the restrictions of the node's unit.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The variable that systemd sets for the processes of a service.
pub(crate) const UNIT_VARIABLE: &str = "INVOCATION_ID";
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

fn is_in_unit() -> bool {
    std::env::var_os(UNIT_VARIABLE).is_some() && Path::new("/run/systemd/system").is_dir()
}

/// Whether systemd stops the machine. It then stops containers too, at the same time as the node.
pub(crate) async fn is_shutting_down() -> bool {
    if !is_in_unit() {
        return false;
    }
    let query =
        tokio::process::Command::new("systemctl").arg("is-system-running").kill_on_drop(true).output();
    let result = tokio::time::timeout(QUERY_TIMEOUT, query).await;
    matches!(result, Ok(Ok(output)) if output.stdout.trim_ascii() == b"stopping")
}

/// The start of a command that runs as a transient service; `None` if this process is in no unit.
pub(crate) fn transient_service(description: &str) -> Option<Command> {
    is_in_unit().then(|| {
        let mut command = Command::new("systemd-run");
        command.args(["--quiet", "--pipe", "--collect", &format!("--description=Atoll: {description}")]);
        command
    })
}
