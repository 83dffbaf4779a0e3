//! Copies folders that are in use to another machine, in passes. Each pass sends what has changed since the one before,
//! block by block, and ends with a digest, which the receiver compares with what it reads from its own disk.
//!
//! The copy is consistent only after a pass during which nothing wrote to the folders. The crate knows neither how the
//! bytes travel nor how writers are stopped. It follows no links, so whoever owns the files can't lead it elsewhere. All
//! calls block.

mod attributes;
mod error;
mod index;
mod message;
mod receiver;
mod scanner;
mod sender;

pub use error::TransferError;
pub use receiver::Receiver;
pub use sender::{PassTotals, Sender};

#[cfg(test)]
mod tests;
