//! The part of `atoll setup --restore` that comes before the node starts.

use super::advice::Summary;
use super::bucket;
use super::install::{BACKUP_FOLDER, DATA_DIR};
use super::node_file::NodeFile;
use super::step::Step;
use crate::args::{RecoveryArgs, SetupArgs};
use crate::commands::platform::recovery::note_volumes;
use crate::failure::{Failure, Outcome};
use crate::out;
use atoll_control::BackupsConfig;
use atoll_control::recovery::{CA_LOG, Inventory, RecoveryError, RecoveryPlan, RecoverySource};
use atoll_node::config::NodeConfig;
use atoll_process::clock::unix_ms;
use std::path::{Path, PathBuf};
use std::time::Duration;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);
const DOWNLOAD_ADVICE: &str = "remove the cause, and run this command again. If the backup is damaged, go on without those \
    files by --skip-damaged-files, or choose an earlier one with --control-backup ID";

/// Reads the backup, shows what it has, and fills in the options that follow from it. `None`: an earlier run has started
/// the node on it.
pub(super) async fn plan(
    args: &mut SetupArgs,
    bucket: &BackupsConfig,
    existing: Option<&NodeConfig>,
) -> Outcome<Option<RecoveryPlan>> {
    let key = args.recovery.recovery_key.as_deref().map(bucket::read_key).transpose()?.unwrap_or_default();
    let source = RecoverySource::new(bucket, &key, args.recovery.rehearsal).map_err(failure)?;
    let data_dir = existing.map_or_else(|| Path::new(DATA_DIR), |config| &config.data_dir);
    let wanted = args.recovery.control_backup.as_deref();
    if source.has_started(data_dir, wanted).map_err(failure)? {
        args.zone = Some(existing.ok_or_else(|| failure(RecoveryError::Occupied))?.control.zone.clone());
        out::note("the backup is in place already; continuing");
        return Ok(None);
    }
    out::note("reading the bucket…");
    let plan = source.plan(wanted).await.map_err(failure)?;
    show(&plan.manifest.zone, &plan.inventory);
    choose_place(args, &plan)?;
    (args.zone, args.delegate) =
        (Some(plan.manifest.zone.clone()), args.delegate || plan.manifest.serves_dns);
    if !args.recovery.rehearsal && !args.machine.dry_run {
        out::note("making sure that the platform no longer runs, which takes up to 45 s…");
        plan.check_is_lost().await.map_err(failure)?;
    } else if !args.recovery.rehearsal {
        out::note("note: a dry run does not check that the platform is lost; the real one does");
    }
    Ok(Some(plan))
}

fn show(zone: &str, inventory: &Inventory) {
    let Inventory { backup, backup_ms, regions, apps, volumes, warnings } = inventory;
    let (date, age) = (out::date(*backup_ms), out::age(unix_ms(), *backup_ms));
    out::note(&format!("backup {backup:.8} of {} is from {date}, {age} ago", out::harmless(zone)));
    out::note(&format!("  regions: {}", Vec::from_iter(regions.iter().cloned()).join(", ")));
    out::note(&format!("  apps ({}): {}", apps.len(), apps.join(", ")));
    note_volumes(volumes);
    warnings.iter().for_each(|warning| out::note(&format!("warning: {}", out::harmless(warning))));
}

/// By default, the server takes the site of the lost leader, under a new name.
fn choose_place(args: &mut SetupArgs, plan: &RecoveryPlan) -> Outcome {
    let region = args.region.get_or_insert_with(|| plan.manifest.region.clone());
    let is_wrong = |(lost, substitute): &&(_, _)| {
        substitute != region || lost == region || !plan.inventory.regions.contains(&ToString::to_string(lost))
    };
    if let Some((lost, substitute)) = args.recovery.map_region.iter().find(is_wrong) {
        return Err(Failure::usage(format!("{lost} can't be mapped to {substitute}"))
            .place("--map-region")
            .fix(format!("map another of the regions above to {region}, where this server is")));
    }
    let of_region = format!("{region}1").parse().ok().filter(|_| *region != plan.manifest.region);
    let site = args.site.get_or_insert_with(|| of_region.unwrap_or_else(|| plan.manifest.site.clone()));
    let name = plan.node_name(site, args.machine.name.take()).ok_or_else(|| {
        Failure::usage("a lost server has this name, and its keys must stay locked out")
            .fix("choose another --name, or leave it out")
    })?;
    args.machine.name = Some(name);
    Ok(())
}

/// Gives the node the lost leader's settings. Returns the files that they name.
pub(super) fn configure(file: &mut NodeFile, plan: &RecoveryPlan) -> Vec<Step> {
    let files = file.set_shared(plan.manifest.settings.clone());
    file.set("ca.trust_domain", plan.manifest.trust_domain.as_str());
    // The bucket is in the stored settings, which override this.
    file.set("control.backups.folder", BACKUP_FOLDER);
    files
}

/// Fills the data folder. Returns warnings about the files that were left out.
pub(super) async fn download(
    plan: RecoveryPlan,
    bucket: &BackupsConfig,
    config: &NodeConfig,
    args: &RecoveryArgs,
) -> Outcome<Vec<String>> {
    let damaged = {
        let mut download = std::pin::pin!(plan.download(&config.data_dir, args.skip_damaged_files));
        loop {
            out::note("downloading control's keys, and the apps' files and images…");
            if let Ok(result) = tokio::time::timeout(PROGRESS_INTERVAL, &mut download).await {
                break result.map_err(|error| failure(error).fix(DOWNLOAD_ADVICE))?;
            }
        }
    };
    if !args.rehearsal {
        // Packages and the download take minutes.
        plan.check_is_still_lost().await.map_err(failure)?;
    }
    plan.install(&config.data_dir, bucket::settings(bucket)?, &args.map_region).map_err(failure)?;
    let warning = |folder: &PathBuf| {
        if folder.starts_with(CA_LOG) {
            return format!("{CA_LOG} was damaged: the CA's audit log begins anew");
        }
        format!(
            "files in {} were damaged: that organization must deploy its apps that don't start again",
            folder.display()
        )
    };
    Ok(damaged.iter().map(warning).collect())
}

/// Adds what the operator must know about a restored platform.
pub(super) fn advise(summary: &mut Summary, is_rehearsal: bool) {
    let warnings: &[&str] = match is_rehearsal {
        true => &[
            "this is a rehearsal: its apps have their real secrets, and can call outside services. Reach them with \
                   `curl --resolve`, and leave DNS as it is. Give its `--context` to all further commands, also those below",
        ],
        false => &[
            "remove the DNS records of the lost servers: their addresses may go to somebody else",
            "all tokens of the backup are valid, also those on lost machines: check `atoll tokens api list` of each organization",
        ],
    };
    summary.warnings.extend(warnings.iter().map(|text| (*text).to_owned()));
}

fn failure(error: RecoveryError) -> Failure {
    let failure = Failure::failed(out::harmless(&error.to_string()));
    match error {
        RecoveryError::Unusable(_, others) if !others.is_empty() => failure
            .details(others.iter().map(|(id, at_ms)| format!("{id:.8}  {}", out::date(*at_ms))))
            .fix("remove the cause and run this command again, or choose one of these backups with --control-backup ID"),
        RecoveryError::Bucket(_) => failure.fix("check the bucket's name, --s3-endpoint, --s3-region and --s3-credentials"),
        RecoveryError::WrongKey(_) => failure.fix("the file must have only the key that `atoll setup --backups` has printed"),
        _ => failure,
    }
}
