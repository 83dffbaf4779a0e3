//! Whole-system tests: each module starts `atoll dev` on free ports and uses real clients. They are one program,
//! because linking one for each file took minutes. `tests/run NAME::` runs one module.
//! `tests/schedule` has their tiers, weights and timeouts.
#![recursion_limit = "256"]
#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, reason = "tests")]

mod addressing;
mod apps;
mod data;
mod external;
mod interfaces;
mod observability;
mod operations;
mod security;
mod support;
mod traffic;
