//! Runs a command in a container, whose exit status reports the health.

use super::engine::{Engine, EngineError};
use super::frames::Frames;
use super::monitor;
use crate::check::CheckError;
use crate::process::{SavedProcess, signal_group};
use atoll_process::Stat;
use http::Method;
use http_body_util::BodyExt;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

/// How much of the command's errors is kept, for its last line.
const KEPT_BYTES: usize = 4 << 10;

/// How often to ask for the status of a command whose output has ended.
const STATUS_EVERY: Duration = Duration::from_millis(20);

/// Runs the command once. Returns the end of its output.
pub(crate) async fn exec(
    engine: &Engine,
    container: &str,
    words: &[String],
    timeout_ms: u64,
) -> Result<Vec<u8>, CheckError> {
    let name = words.first().cloned().unwrap_or_default();
    let failed = |cause: EngineError| match cause.is_not_running() {
        true => CheckError::Exec("its container is not running yet".to_owned()),
        false => CheckError::Exec(format!("cannot run `{name}`: {cause}")),
    };
    let wanted = json!({ "AttachStdout": true, "AttachStderr": true, "Cmd": words });
    let id = &create(engine, container, &wanted).await.map_err(failed)?;
    let deadline = Instant::now() + Duration::from_millis(timeout_ms);
    let said = tokio::time::timeout_at(deadline, said(engine, id)).await.ok().transpose().map_err(failed)?;
    let facts = ended(engine, id, deadline).await.map_err(failed)?;
    process(&facts).iter().for_each(|process| signal(process, Signal::KILL));
    monitor::release(id.clone());
    let Some((output, errors)) = said.filter(|_| facts["Running"] != true) else {
        return Err(CheckError::ExecTimeout(name, timeout_ms));
    };
    match facts["ExitCode"].as_i64() {
        Some(0) => Ok(output),
        status => {
            let status =
                status.map_or_else(|| "nothing".to_owned(), |status| format!("exit status: {status}"));
            Err(CheckError::failed(&name, &status, &errors))
        }
    }
}

/// Returns the id of a command that is ready to start.
pub(super) async fn create(engine: &Engine, container: &str, wanted: &Value) -> Result<String, EngineError> {
    let made = engine.ask(Method::POST, &format!("/containers/{container}/exec"), Some(wanted)).await?;
    let id = made["Id"].as_str().filter(|id| !id.is_empty() && id.bytes().all(|b| b.is_ascii_hexdigit()));
    id.map(str::to_owned).ok_or_else(|| engine.broken("it gave the command no id"))
}

/// Waits for the command's end, which may come after that of its output. Until then `ExitCode` is null, or 0 with podman.
pub(super) async fn ended(engine: &Engine, id: &str, deadline: Instant) -> Result<Value, EngineError> {
    loop {
        let facts = engine.ask(Method::GET, &format!("/exec/{id}/json"), None).await?;
        if facts["Running"] != true || Instant::now() >= deadline {
            return Ok(facts);
        }
        tokio::time::sleep(STATUS_EVERY).await;
    }
}

/// Returns the end of what the command writes to standard output and standard error, once it has ended.
async fn said(engine: &Engine, id: &str) -> Result<(Vec<u8>, Vec<u8>), EngineError> {
    let start = json!({ "Detach": false, "Tty": false });
    let started = engine.open(Method::POST, &format!("/exec/{id}/start"), Some(&start)).await?;
    let (mut body, mut frames) = (started.into_body(), Frames::default());
    let (mut output, mut errors) = (Vec::new(), Vec::new());
    while let Some(Ok(frame)) = body.frame().await {
        let Ok(data) = frame.into_data() else { continue };
        frames.take(&data, |is_error, piece| {
            let kept = if is_error { &mut errors } else { &mut output };
            kept.extend_from_slice(piece);
            kept.drain(..kept.len().saturating_sub(KEPT_BYTES));
        });
    }
    Ok((output, errors))
}

/// The process of a command that runs.
pub(super) fn process(facts: &Value) -> Option<SavedProcess> {
    let pid = facts["Pid"].as_u64().and_then(|pid| u32::try_from(pid).ok());
    let pid = pid.filter(|pid| *pid > 1 && facts["Running"] == true)?;
    Some(SavedProcess { pid, start_time: Stat::of(pid)?.start_time })
}

/// Signals a command and its children: the engine has no way to do it. crun and runc give it a process group, whose id
/// is not used again while it has members.
pub(super) fn signal(process: &SavedProcess, signal: Signal) {
    let stat = Stat::of(process.pid);
    if stat.as_ref().is_some_and(|stat| stat.start_time != process.start_time) {
        return;
    }
    if stat.is_none_or(|stat| stat.group == process.pid) {
        signal_group(process.pid, signal);
    } else if let Some(pid) = i32::try_from(process.pid).ok().and_then(Pid::from_raw) {
        // It may have ended since.
        let _gone = kill_process(pid, signal);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::fake_engine;

    async fn run(looks_while_running: u32, timeout_ms: u64) -> Result<Vec<u8>, CheckError> {
        let (folder, mut looks) = (tempfile::tempdir().unwrap(), 0);
        let engine = fake_engine::start(folder.path(), move |request| {
            looks += u32::from(request.ends_with("/json"));
            let body = match request {
                "POST /v1.41/containers/web/exec" => json!({ "Id": "ab" }).to_string(),
                "GET /v1.41/exec/ab/json" if looks > looks_while_running => {
                    json!({ "ExitCode": 3 }).to_string()
                }
                "GET /v1.41/exec/ab/json" => json!({ "Running": true, "ExitCode": 0 }).to_string(),
                _ => String::new(),
            };
            (200, "1.41", body)
        });
        exec(&engine, "web", &["check".to_owned()], timeout_ms).await
    }

    #[tokio::test]
    async fn a_command_whose_output_has_ended_has_not_passed_yet() {
        let failure = run(2, 60_000).await.unwrap_err().to_string();
        assert!(failure.contains("exit status: 3"), "{failure}");
        assert!(matches!(run(u32::MAX, 50).await, Err(CheckError::ExecTimeout(..))));
    }
}
