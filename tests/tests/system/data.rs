//! Volumes and their backups.

mod backup_contents;
pub(crate) mod backups;
mod clusters;
mod database_drains;
pub(crate) mod database_protocols;
pub(crate) mod databases;
pub(crate) mod disk_images;
mod failed_moves;
mod files_in_use;
pub(crate) mod primary_region;
mod restores;
mod retained_data;
pub(crate) mod shared_volumes;
mod volume_moves;
pub(crate) mod volume_safety;
pub(crate) mod volumes;
