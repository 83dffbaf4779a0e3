//! Nodes and control: installation, restarts, failover and upgrades.

mod adding_nodes;
mod clocks;
pub(crate) mod control_backup;
pub(crate) mod control_failover;
mod control_gone;
mod crowd;
mod cut_link;
mod disks;
mod drain;
pub(crate) mod hot_restart;
mod infra;
pub(crate) mod installed;
mod membership;
pub(crate) mod nodes;
pub(crate) mod old_data;
pub(crate) mod operating;
mod removed_hosts;
mod rolling_restart;
mod scale;
mod scheduling;
pub(crate) mod second_machine;
pub(crate) mod settings;
mod staging;
mod static_stability;
mod tenants;
mod upgrade;
