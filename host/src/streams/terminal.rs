//! The host's side of a pseudo-terminal.

use atoll_streams::WindowSize;
use rustix::io::ioctl_fionbio;
use rustix::pty::{OpenptFlags, grantpt, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{OptionalActions, Winsize, tcgetattr, tcsetattr, tcsetwinsize};
use std::io;
use std::os::fd::OwnedFd;
use tokio::net::unix::pipe::{Receiver, Sender};

/// An open terminal. It hangs up when all parts are dropped.
pub(super) struct Terminal {
    pub input: Sender,
    /// Reading fails once no process has the other side open any more.
    pub output: Receiver,
    pub size: Size,
}

/// Changes the size of a terminal.
pub(super) struct Size(OwnedFd);

impl Terminal {
    /// Opens a terminal. Returns the command's side too. A raw one only passes bytes on, to another terminal.
    pub(super) fn open(size: WindowSize, is_raw: bool) -> io::Result<(Self, OwnedFd)> {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let ours = openpt(flags)?;
        grantpt(&ours)?;
        unlockpt(&ours)?;
        let theirs = ioctl_tiocgptpeer(&ours, flags)?;
        if is_raw {
            let mut modes = tcgetattr(&theirs)?;
            modes.make_raw();
            tcsetattr(&theirs, OptionalActions::Now, &modes)?;
        }
        ioctl_fionbio(&ours, true)?;
        // A terminal is polled, read and written like a pipe.
        let (input, output) = (
            Sender::from_owned_fd_unchecked(ours.try_clone()?)?,
            Receiver::from_owned_fd_unchecked(ours.try_clone()?)?,
        );
        let terminal = Self { input, output, size: Size(ours) };
        terminal.size.set(size);
        Ok((terminal, theirs))
    }
}

impl Size {
    pub(super) fn set(&self, size: WindowSize) {
        let size = Winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 };
        if let Err(cause) = tcsetwinsize(&self.0, size) {
            tracing::debug!(%cause, "a terminal was not resized");
        }
    }
}
