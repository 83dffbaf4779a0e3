//! The Windows console.

use super::InputMode;
use std::io::{self, stdout};
use std::os::windows::io::AsHandle;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::Interval;
use winapi_util::{HandleRef, console};

// Flags of `SetConsoleMode`.
const PROCESSED_INPUT: u32 = 0x1;
const LINE_INPUT: u32 = 0x2;
const ECHO_INPUT: u32 = 0x4;
const VIRTUAL_TERMINAL_INPUT: u32 = 0x200;
const VIRTUAL_TERMINAL_PROCESSING: u32 = 0x4;

const SIGINT: i32 = 2;
const RESIZE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The terminal's name in terminfo. The first call turns the console's escape sequences on.
pub(crate) fn kind() -> Option<String> {
    static HAS_ESCAPES: LazyLock<bool> = LazyLock::new(|| {
        let enable = |handle: HandleRef| {
            console::mode(&handle)
                .and_then(|mode| console::set_mode(&handle, mode | VIRTUAL_TERMINAL_PROCESSING))
        };
        enable(HandleRef::stdout()).or_else(|_| enable(HandleRef::stderr())).is_ok()
    });
    let of_console = if *HAS_ESCAPES { "xterm-256color" } else { "dumb" };
    Some(std::env::var("TERM").unwrap_or_else(|_| of_console.to_owned()))
}

/// Returns columns and rows; `None` if this is no console.
pub(crate) fn size_of(stream: impl AsHandle) -> Option<(u16, u16)> {
    let file = std::fs::File::from(stream.as_handle().try_clone_to_owned().ok()?);
    let window = console::screen_buffer_info(&file).ok()?.window_rect();
    Some((window.right.abs_diff(window.left) + 1, window.bottom.abs_diff(window.top) + 1))
}

/// Windows has no job control.
pub(crate) fn is_background_job() -> bool {
    false
}

/// Restores the console's input when it is dropped.
#[derive(Debug)]
pub(crate) struct InputModeGuard {
    before: u32,
}

impl InputModeGuard {
    pub(crate) fn enter(mode: InputMode) -> io::Result<Self> {
        let before = console::mode(HandleRef::stdin())?;
        let flags = match mode {
            InputMode::Lines => before & !ECHO_INPUT,
            InputMode::Keys => before & !(ECHO_INPUT | LINE_INPUT),
            InputMode::Raw => before & !(ECHO_INPUT | LINE_INPUT | PROCESSED_INPUT) | VIRTUAL_TERMINAL_INPUT,
        };
        console::set_mode(HandleRef::stdin(), flags)?;
        Ok(Self { before })
    }
}

impl Drop for InputModeGuard {
    fn drop(&mut self) {
        // If the console is gone, there is nothing to restore.
        let _gone = console::set_mode(HandleRef::stdin(), self.before).is_err();
    }
}

/// Changes of the console's size. They are polled, because the console reports them only among the keys.
#[derive(Debug)]
pub(crate) struct ResizeEvents {
    size: Option<(u16, u16)>,
    interval: Interval,
}

impl ResizeEvents {
    pub(crate) fn listen() -> Self {
        Self { size: size_of(stdout()), interval: tokio::time::interval(RESIZE_POLL_INTERVAL) }
    }

    /// Cancel-safe.
    pub(crate) async fn next(&mut self) {
        while size_of(stdout()) == self.size {
            self.interval.tick().await;
        }
        self.size = size_of(stdout());
    }
}

/// Waits for Ctrl-C, so that the console is restored before the process ends.
pub(crate) async fn ending_signal() -> i32 {
    match tokio::signal::ctrl_c().await {
        Ok(()) => SIGINT,
        Err(_) => std::future::pending().await,
    }
}
