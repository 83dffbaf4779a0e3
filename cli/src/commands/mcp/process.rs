//! Runs the command of a tool.

use super::output::{BoundedOutput, marked_untrusted};
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::Semaphore;

const COMMANDS_MAX: usize = 16;
const STDOUT_BYTES_MAX: usize = 32 * 1024;
const STDERR_BYTES_MAX: usize = 8 * 1024;

pub(super) struct CommandRunner {
    program: PathBuf,
    context: Option<String>,
    permits: Semaphore,
}

impl CommandRunner {
    pub(super) fn new(context: Option<String>) -> io::Result<Self> {
        Ok(Self { program: std::env::current_exe()?, context, permits: Semaphore::new(COMMANDS_MAX) })
    }

    /// Returns what the command has printed. Dropping the future ends the command.
    pub(super) async fn run(&self, words: &[String], timeout: Duration) -> Result<String, String> {
        let _permit = self
            .permits
            .try_acquire()
            .map_err(|_| format!("{COMMANDS_MAX} calls are running; wait for one of them"))?;
        let mut command = Command::new(&self.program);
        command.args(self.context.iter().map(|name| format!("--context={name}"))).args(words);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child =
            command.spawn().map_err(|error| format!("cannot run {}: {error}", self.program.display()))?;
        let (mut data, mut notes) =
            (BoundedOutput::new(STDOUT_BYTES_MAX), BoundedOutput::new(STDERR_BYTES_MAX));
        let finished = async {
            tokio::try_join!(data.read(child.stdout.take()), notes.read(child.stderr.take()))?;
            child.wait().await
        };
        let status = tokio::time::timeout(timeout, finished).await;
        let output = marked_untrusted(&(data.into_text() + &notes.into_text()), rand::random());
        let problem = match status {
            Ok(Ok(status)) if status.success() => return Ok(output),
            Ok(Ok(status)) => format!("The command failed ({status})."),
            Ok(Err(error)) => format!("The command's output can't be read: {error}."),
            Err(_elapsed) => {
                format!("No result after {} s. An accepted change goes on; see `status`.", timeout.as_secs())
            }
        };
        Err(format!("{problem}\n{output}"))
    }
}
