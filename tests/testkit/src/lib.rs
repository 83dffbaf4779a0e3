//! What whole-system tests need: the platform as its own processes, real clients, constant load,
//! foreign certificates, and waiting for conditions.
//!
//! * [`require!`]: skips a test whose tools are missing, or fails it under `tests/run`.
//! * [`Platform`]: `atoll dev` in a folder of its own, stopped and cleaned up when it is dropped.
//! * [`Atoll`], [`Curl`]: the CLI and curl as child processes, with their output.
//! * [`HeldDown`], [`OwnNode`]: a node that is kept down, or run in another way than `atoll dev` runs it.
//! * [`Load`]: a constant rate of requests, with the number of successes and the detail of each failure.
//! * [`Ran`]: the result of a command that [`Platform::run_in`] has run in an instance.
//! * [`Origin`]: an HTTP server that records the requests it gets.
//! * [`ForeignCa`], [`MeshClient`]: certificates from another CA, and a client that shows any certificate.
//! * [`Disks`]: disks that are full, read-only or slow.
//! * [`containers`]: a container engine and a registry.
//! * [`clock`]: processes with a wrong clock.
//! * [`lifecycle`]: a reference model of deploys, releases and rollbacks.
//! * [`Machine`]: machines of the test's own, joined by wires.
//! * [`network`]: a network namespace of the test's own, in which packets can be dropped.
//! * [`wait_until`], [`processes`]: conditions with a deadline, and facts from `/proc`.
//!
//! Everything here panics with the details that a reader of a failed test needs: it is for tests only.
#![allow(
    clippy::unwrap_used,
    clippy::print_stderr,
    clippy::print_stdout,
    reason = "a test that can't go on panics, and says why"
)]

mod binary;
mod cli;
pub mod clock;
pub mod containers;
mod curl;
mod disk;
mod fake_control;
pub mod generated;
mod keepers;
pub mod lifecycle;
mod load;
mod machine;
mod mesh;
pub mod network;
mod origin;
mod platform;
mod ports;
mod probe;
pub mod processes;
pub mod require;
pub mod rogue;
mod table;
mod turn;
mod wait;
mod watchdog;

pub use binary::{atoll_binary, shop_binary};
pub use cli::{Atoll, CliOutput};
pub use curl::{Curl, CurlAnswer};
pub use disk::{Disk, Disks};
pub use fake_control::FakeControl;
pub use keepers::{HeldDown, OwnNode};
pub use load::{Load, LoadFailure, LoadReport, LoadTarget, Version};
pub use machine::Machine;
pub use mesh::{ForeignCa, MeshAnswer, MeshClient, MeshFailure};
pub use origin::{Origin, Seen};
pub use platform::{Edge, Node, Options, Platform};
pub use ports::free_port;
pub use probe::{Ran, probe_words, write_probe};
pub use turn::Turn;
pub use wait::{wait_for, wait_until, wait_until_equal};
pub use watchdog::without_limit;
