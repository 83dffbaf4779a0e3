//! The global allocator of both programs.
//!
//! Its entry points are compiled with the crate that declares it, and a release build does not optimize the CLI's crate.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
