//! Output files of instances: limited in size, readable from the end and while they grow.
//!
//! A program's output is appended to the same file all its life, by a relay that does not depend on the host's process
//! ([`atoll_process::relay`]). Old parts are replaced by a hole (`FALLOC_FL_PUNCH_HOLE`): the file's length keeps
//! growing, but its blocks are freed, and nothing is lost that the program writes meanwhile. On filesystems without
//! holes the file is truncated, which loses all of its content.
//!
//! A *position* counts the bytes of an instance's output since its first one. Positions stay valid after truncations
//! and restarts of the host, because the index of times next to the file records where the file begins.

mod file;
mod janitor;
mod reader;
mod retired;
mod split;
mod times;

pub(crate) use file::{LogFile, LogPosition};
pub(crate) use janitor::Janitor;
pub(crate) use reader::read;
pub(crate) use retired::RetiredLogs;
