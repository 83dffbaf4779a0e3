//! Waits for work that control does on volumes.

use crate::api::{Api, encode};
use crate::failure::{Exit, Failure, Outcome};
use crate::out;
use atoll_api_types::apps::{AppStatus, InstanceView};
use atoll_api_types::states::{InstanceState, VolumeState};
use atoll_api_types::volumes::VolumesView;
use std::time::{Duration, Instant};

const ASK_EVERY: Duration = Duration::from_millis(300);
const CONTROL_BACKUP_TIMEOUT: Duration = Duration::from_secs(60);
/// The beginning of the failure of [`healthy`] for a program that does not start.
pub(in crate::commands) const CRASHES: &str = "the program keeps ending with the restored data";
/// How often it says that it still waits.
pub(in crate::commands) const SAY_EVERY: Duration = Duration::from_secs(15);

/// Waits until the instance that has the volumes stays healthy, or crashes repeatedly. With `is_waived`, their host is
/// about to learn that they may be outdated.
pub(in crate::commands) async fn healthy(api: &Api, app: &str, set: &str, is_waived: bool) -> Outcome {
    let path = format!("/v1/instances?app={}", encode(app));
    let status_path = format!("/v1/status/{}", encode(app));
    wait(api, app, set, async |volumes| {
        let instances: Vec<InstanceView> = api.list_as(&path).await.unwrap_or_default();
        if volumes.state == VolumeState::Replaced {
            return Some(Err("other volumes have taken the place of the restored ones".to_owned()));
        }
        if volumes.state == VolumeState::Outdated && !is_waived {
            return Some(Err(volumes.detail.clone()));
        }
        if volumes.instance.is_none()
            && api.get_as(&status_path).await.is_ok_and(|status: AppStatus| status.suspended)
        {
            return Some(Err(
                "the organization is suspended: the service starts with these volumes when it is resumed"
                    .to_owned(),
            ));
        }
        let instance = instances.iter().find(|instance| Some(&instance.id) == volumes.instance.as_ref())?;
        match &instance.crashing {
            Some(crash) => Some(Err(format!("{CRASHES} ({})", crash.ended))),
            // COMPAT(3a0bc0ae): its control does not report `available`.
            None => instance.available.unwrap_or(instance.state == InstanceState::Healthy).then_some(Ok(())),
        }
    })
    .await
}

/// Waits until a recovery from the bucket would give the service these volumes, or warns.
pub(in crate::commands) async fn recoverable(api: &Api, app: &str, set: &str) -> Outcome {
    let backup = wait(api, app, set, async |volumes| (!volumes.awaits_control_backup).then_some(Ok(())));
    tokio::time::timeout(CONTROL_BACKUP_TIMEOUT, backup).await.unwrap_or_else(|_| {
        out::note(
            "warning: control's backup does not know yet that the service has these volumes, so a recovery of the \
             platform would not return to them; the operator's `atoll doctor` says why",
        );
        Ok(())
    })
}

/// Waits until `ended` says how it went.
pub(in crate::commands) async fn wait(
    api: &Api,
    app: &str,
    set: &str,
    ended: impl AsyncFn(&VolumesView) -> Option<Result<(), String>>,
) -> Outcome {
    let (begun, mut said) = (Instant::now(), Instant::now());
    loop {
        match api.list_as::<VolumesView>(&format!("/v1/volumes?app={}", encode(app))).await {
            // It goes on without control.
            Err(failure) if failure.exit == Exit::Unreachable => {}
            Err(failure) => return Err(failure),
            Ok(all) => match all.iter().find(|volumes| volumes.id == set) {
                Some(volumes) => match ended(volumes).await {
                    None => {}
                    Some(Ok(())) => return Ok(()),
                    Some(Err(why)) => return Err(Failure::failed(out::harmless(&why))),
                },
                None => {
                    return Err(Failure::failed(format!("the volumes {} were removed", out::harmless(set))));
                }
            },
        }
        if said.elapsed() >= SAY_EVERY {
            said = Instant::now();
            out::note(&format!(
                "still at it after {} s; Ctrl-C leaves it to the platform",
                begun.elapsed().as_secs()
            ));
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}
