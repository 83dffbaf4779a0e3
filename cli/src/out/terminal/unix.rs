//! Terminals and signals on Linux and macOS.

use super::InputMode;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetpgrp, tcgetwinsize, tcsetattr};
use std::io::{self, stdin};
use std::os::fd::AsFd;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The terminal's name in terminfo.
pub(crate) fn kind() -> Option<String> {
    std::env::var("TERM").ok()
}

/// Returns columns and rows; `None` if this is no terminal.
pub(crate) fn size_of(stream: impl AsFd) -> Option<(u16, u16)> {
    tcgetwinsize(stream).ok().map(|size| (size.ws_col, size.ws_row))
}

pub(crate) fn is_background_job() -> bool {
    tcgetpgrp(stdin()).is_ok_and(|foreground| foreground != rustix::process::getpgrp())
}

/// Restores stdin's terminal when it is dropped.
#[derive(Debug)]
pub(crate) struct InputModeGuard {
    before: Termios,
    when: OptionalActions,
}

impl InputModeGuard {
    pub(crate) fn enter(mode: InputMode) -> io::Result<Self> {
        let before = tcgetattr(stdin())?;
        let mut modes = before.clone();
        match mode {
            InputMode::Lines => modes.local_modes.remove(LocalModes::ECHO),
            InputMode::Keys => modes.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO),
            InputMode::Raw => modes.make_raw(),
        }
        // What was pasted beyond a hidden line must not reach the shell.
        let when = if mode == InputMode::Lines { OptionalActions::Flush } else { OptionalActions::Now };
        tcsetattr(stdin(), when, &modes)?;
        Ok(Self { before, when })
    }
}

impl Drop for InputModeGuard {
    fn drop(&mut self) {
        // If the terminal is gone, there is nothing to restore.
        let _gone = tcsetattr(stdin(), self.when, &self.before).is_err();
    }
}

/// Changes of the terminal's size.
#[derive(Debug)]
pub(crate) struct ResizeEvents(Option<Signal>);

impl ResizeEvents {
    pub(crate) fn listen() -> Self {
        Self(signal(SignalKind::window_change()).ok())
    }

    /// Cancel-safe.
    pub(crate) async fn next(&mut self) {
        next(&mut self.0).await;
    }
}

async fn next(signal: &mut Option<Signal>) {
    let received = match signal {
        Some(signal) => signal.recv().await,
        None => None,
    };
    if received.is_none() {
        std::future::pending::<()>().await;
    }
}

/// Waits for a signal that ends this process, so that the terminal is restored before. Ctrl-C at a raw terminal is no
/// signal, but a character for the command.
pub(crate) async fn ending_signal() -> i32 {
    let listen = |kind| signal(kind).ok();
    let (mut hangup, mut terminate) = (listen(SignalKind::hangup()), listen(SignalKind::terminate()));
    let mut interrupt = listen(SignalKind::interrupt());
    tokio::select! {
        () = next(&mut hangup) => SignalKind::hangup().as_raw_value(),
        () = next(&mut terminate) => SignalKind::terminate().as_raw_value(),
        () = next(&mut interrupt) => SignalKind::interrupt().as_raw_value(),
    }
}
