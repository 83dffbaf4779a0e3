//! The terminal's size, and keys as they are pressed.

#[cfg_attr(unix, path = "terminal/unix.rs")]
#[cfg_attr(windows, path = "terminal/windows.rs")]
mod system;

pub(crate) use system::{InputModeGuard, ResizeEvents, ending_signal, is_background_job, kind, size_of};

use std::io::{IsTerminal, Read};
use tokio::sync::mpsc;

/// How the terminal passes on what is typed. None of them echoes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InputMode {
    Lines,
    Keys,
    /// Also Ctrl-C and the other keys that would be signals.
    Raw,
}

/// Returns columns and rows of stdout's terminal; `None` if stdout is not a terminal.
pub(crate) fn size() -> Option<(usize, usize)> {
    let (columns, rows) = size_of(std::io::stdout())?;
    (columns > 0 && rows > 0).then(|| (columns.into(), rows.into()))
}

/// Returns the columns of stderr's terminal; `None` if lines can't be redrawn there.
pub(crate) fn width_of_stderr() -> Option<usize> {
    kind().filter(|kind| kind != "dumb")?;
    Some(size_of(std::io::stderr())?.0.into()).filter(|width| *width > 0)
}

/// Reads a line from stdin's terminal without showing it. Returns `None` after Ctrl-C.
pub(crate) async fn hidden_line() -> std::io::Result<Option<String>> {
    let _mode = InputModeGuard::enter(InputMode::Lines)?;
    let (sender, line) = tokio::sync::oneshot::channel();
    // This thread ends with the process, because a read from a terminal can't be cancelled.
    std::thread::spawn(move || {
        let mut line = String::new();
        let _given_up = sender.send(std::io::stdin().read_line(&mut line).map(|_| line)).is_err();
    });
    tokio::select! {
        line = line => line.unwrap_or_else(|_| Ok(String::new())).map(Some),
        _ = tokio::signal::ctrl_c() => Ok(None),
    }
}

/// Reads keys as they are pressed, without echo, until it is dropped.
#[derive(Debug)]
pub(crate) struct Keys {
    _mode: Option<InputModeGuard>,
    pressed: mpsc::Receiver<u8>,
}

impl Keys {
    /// Takes over stdin's terminal. If stdin is not a terminal, no key is ever pressed.
    pub(crate) fn take() -> Self {
        let (sender, pressed) = mpsc::channel(16);
        // If this fails, keys arrive only after Enter, which is harmless.
        let mode = InputModeGuard::enter(InputMode::Keys).ok();
        if std::io::stdin().is_terminal() {
            // This thread ends with the process, because a read from a terminal can't be cancelled.
            std::thread::spawn(move || {
                let mut key = [0];
                while std::io::stdin().read(&mut key).is_ok_and(|count| count == 1) {
                    if sender.blocking_send(key[0]).is_err() {
                        return;
                    }
                }
            });
        }
        Self { _mode: mode, pressed }
    }

    /// Waits until this key is pressed. Cancel-safe.
    pub(crate) async fn wait_for(&mut self, wanted: u8) {
        loop {
            match self.pressed.recv().await {
                Some(key) if key == wanted => return,
                Some(_) => {}
                None => std::future::pending().await,
            }
        }
    }
}
