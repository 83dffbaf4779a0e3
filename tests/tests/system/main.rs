//! Whole-system tests: each module starts `atoll dev` on free ports and uses real clients. They are one program,
//! because linking one for each file took minutes. `cargo test -p atoll-tests --test system NAME::` runs one module.
//! Modules in `with_room` run beside fewer others: see `crates/testkit/src/turn.rs`.
#![recursion_limit = "256"]
#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, reason = "tests")]

mod abuse;
mod acme;
mod anycast;
mod api_contract;
mod awkward_programs;
mod backups;
mod bad_input;
mod balancing;
mod behind_proxies;
mod bind;
mod browser;
mod bundles;
mod caching;
mod catalogs;
mod ci;
mod client_certificates;
mod clients;
mod control_backup;
mod control_failover;
mod dashboard;
mod datagrams;
mod deploying;
mod dns;
mod docs;
mod doctor;
mod domains;
mod exec;
mod grpc_service;
mod hot_restart;
mod http3;
mod identity;
mod images;
mod installed;
mod jobs;
mod limits;
mod logs;
mod nodes;
mod old_data;
mod operating;
mod outside;
mod ports;
mod previews;
mod program_output;
mod protection;
mod pushes;
mod releases;
mod releasing;
mod resumption;
mod rollbacks;
mod routes;
mod sandbox;
mod scaling;
mod second_machine;
mod secrets;
mod staging;
mod tcp_service;
mod telemetry;
mod tenants;
mod terminal;
mod volumes;
mod websockets;
mod with_room;
