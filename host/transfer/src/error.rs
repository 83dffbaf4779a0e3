//! Why a pass fails.

use std::io;

/// Why a pass has failed. Neither end can be used afterwards. The messages are for the files' owner.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// A file can't be read or written.
    #[error("{path}: {cause}")]
    File {
        /// Below the folder that is copied.
        path: String,
        /// What the system says.
        cause: io::Error,
    },
    /// The connection has ended.
    #[error("the connection between the hosts has ended")]
    Connection(#[source] io::Error),
    /// The sender breaks the protocol.
    #[error("the other host sent {0}")]
    Protocol(&'static str),
    /// There is more than an index can hold.
    #[error("the volumes have more than {0}, which is the limit of a move: use a backup instead")]
    TooLarge(&'static str),
    /// The copy would take the space that the receiver keeps free.
    #[error("the disk has no room for the copy")]
    DiskFull,
    /// The receiver has read something else from its disk than the sender from its own.
    #[error("the copy differs from the original")]
    Mismatch,
}

/// Makes the error about a file.
pub(crate) fn at<E: Into<io::Error>>(path: &[u8]) -> impl FnOnce(E) -> TransferError {
    move |cause| TransferError::File { path: path.escape_ascii().to_string(), cause: cause.into() }
}
