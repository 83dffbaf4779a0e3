//! `atoll setup`, `join`, `nodes add`, `upgrade` and `uninstall`: Atoll on servers with systemd.

mod add;
mod advice;
mod apt;
mod bucket;
mod buildah;
mod context;
mod engine;
mod etcd;
mod install;
mod join;
mod node_file;
mod restore;
mod setup;
mod shell;
mod step;
mod uninstall;
mod upgrade;
mod verify;

pub(in crate::commands) use add::run as add;
pub(super) use install::refresh_unit;
pub(super) use join::run as join;
pub(super) use setup::run as setup;
pub(super) use uninstall::run as uninstall;
pub(super) use upgrade::run as upgrade;
