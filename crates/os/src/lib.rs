//! What both nodes and the CLI need from the operating system: addresses, the clock, files that are never half written,
//! and text in the encodings that people save.
//!
//! It builds for Linux, macOS and Windows. What only a daemon needs is in `atoll-process`.

pub mod address;
pub mod clock;
pub mod files;
pub mod text;

/// Whether this program was compiled with full optimization, as by `cargo build --release`.
pub const IS_OPTIMIZED: bool = !matches!(env!("ATOLL_OPT_LEVEL").as_bytes(), b"0" | b"1");
