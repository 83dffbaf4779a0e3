//! What both nodes and the CLI need from the operating system: addresses, the clock, files that are never half written,
//! and text in the encodings that people save.
//!
//! It builds for Linux, macOS and Windows. What only a daemon needs is in `atoll-process`.

pub mod address;
pub mod clock;
pub mod files;
pub mod text;
