//! Runs the instances that control places on this node, and a sidecar beside each.
//!
//! [`supervisor`] decides what to do about an instance, without I/O; [`fleet`] and the modules below it carry it out.
//! Instances and sidecars keep running when the host ends. Each leads its own process group and writes to a file, and
//! the next host finds it by pid and start time.
//!
//! Services with an image run in containers, each with a network of its own. Other programs get a [`sandbox`] where the host
//! may make one.

mod accounting;
mod backups;
mod builder;
mod builds;
pub mod capacity;
mod cgroups;
mod check;
mod config;
mod container;
mod disk;
mod disk_space;
mod expand;
mod family;
mod fleet;
mod folder_usage;
mod host;
mod inspection;
mod instance;
mod logs;
mod metrics;
mod moves;
mod network;
mod ports;
mod process;
mod procfs;
mod program;
mod region;
mod runtime_class;
mod sandbox;
mod secrets;
mod sidecars;
mod state;
mod streams;
mod supervisor;
mod system_tools;
mod systemd;
mod telemetry;
mod templates;
mod vm_agent;
mod volumes;
mod workload;

pub use builder::{BUILDAH_FOLDER, podman_version, run as run_builder};
pub use config::{BuildsConfig, Config, NetworkMode, SandboxMode, VmConfig};
pub use container::{CarrierConfig, carry_container};
pub use disk::image::mounts_below as mounted_disk_images;
pub use fleet::{RemovalState, kill_leftovers};
pub use host::{BindError, BoundHost, Handles, Host, HostView, ImageSupport, ProbeResult};
pub use network::NetworkError;
pub use network::obstacle as isolation_obstacle;
pub use sandbox::enter as enter_sandbox;
pub use vm_agent::run as run_vm_agent;
