//! Deploys and what they run.

pub(crate) mod app_secrets;
pub(crate) mod awkward_programs;
pub(crate) mod bundles;
pub(crate) mod ci;
pub(crate) mod compose;
pub(crate) mod deploy_reports;
pub(crate) mod deploying;
pub(crate) mod exec;
pub(crate) mod guestbook;
pub(crate) mod images;
pub(crate) mod jobs;
pub(crate) mod lifecycle;
pub(crate) mod logs;
pub(crate) mod preview_data;
pub(crate) mod previews;
pub(crate) mod program_output;
pub(crate) mod pushes;
pub(crate) mod releases;
pub(crate) mod releasing;
pub(crate) mod rollbacks;
pub(crate) mod scaling;
pub(crate) mod secrets;
pub(crate) mod starting_and_stopping;
pub(crate) mod static_sites;
pub(crate) mod stock_images;
pub(crate) mod templates;
