//! `restart` and `deploy.restart_policy`.

use super::{Draft, order};
use crate::notes::Notes;
use crate::tree::Fields;
use atoll_model::RestartPolicy;

const UNLIMITED: &str = "the number of restarts has no limit";

/// A restart policy, and its place in the file.
#[derive(Debug)]
pub(super) struct RestartSetting {
    line: usize,
    key: String,
    pub(super) policy: RestartPolicy,
}

/// Reads both keys. As under Compose, the one below `deploy` takes precedence.
pub(super) fn read(fields: &mut Fields, deploy: &mut Fields, notes: &mut Notes) -> Option<RestartSetting> {
    let of_service = read_policy(fields, "restart", notes);
    let mut table = deploy.table("restart_policy", notes);
    let of_deploy = read_policy(&mut table, "condition", notes);
    let backoff = "the delay between restarts grows from 0.1 to 10 s";
    table.finish_except("x-", &[("delay", backoff), ("max_attempts", UNLIMITED), ("window", backoff)], notes);
    of_deploy.or(of_service)
}

fn read_policy(fields: &mut Fields, key: &str, notes: &mut Notes) -> Option<RestartSetting> {
    let (value, key) = (fields.text(key)?, fields.path_of(key));
    let policy = match value.text.as_str() {
        "" => return None,
        "always" | "unless-stopped" | "any" => RestartPolicy::Always,
        "no" | "none" | "false" => RestartPolicy::Never,
        "on-failure" => RestartPolicy::OnFailure,
        limited if limited.starts_with("on-failure:") => {
            notes.lost(value.line, &key, UNLIMITED);
            RestartPolicy::OnFailure
        }
        _ => {
            notes.todo(value.line, &key, "expected `no`, `on-failure`, `always` or `unless-stopped`");
            return None;
        }
    };
    Some(RestartSetting { line: value.line, key, policy })
}

/// Gives the services their policies. Without one, a worker that crashes is restarted, since nobody watches a platform
/// as they watch `docker compose up`.
pub(super) fn settle(drafts: &mut [Draft], notes: &mut Notes) {
    for at in 0..drafts.len() {
        let draft = &drafts[at];
        if draft.always_restarts() || order::is_one_off(drafts, at) {
            continue;
        }
        let mut volumes = drafts.iter().flat_map(|other| &other.service.volumes);
        let is_owner = volumes.any(|volume| volume.owner.as_ref() == Some(&draft.service.name));
        match &draft.restart {
            Some(setting) if draft.service.listens => {
                notes.lost(
                    setting.line,
                    &setting.key,
                    "it has a port, or the image of a server, and so it is always restarted",
                );
            }
            None if draft.service.listens => {}
            _ if is_owner => {
                let what = "it owns a shared volume, so it must keep running, and is always restarted: if it only fills \
                            the volume, end its command with `sleep infinity`";
                notes.lost(draft.service.line, &draft.key, what);
            }
            Some(setting) => drafts[at].service.restart = setting.policy,
            None => {
                let what =
                    "unlike under Compose, it is restarted if it fails: `restart: \"no\"` prevents that";
                notes.lost(draft.service.line, &draft.key, what);
                drafts[at].service.restart = RestartPolicy::OnFailure;
            }
        }
    }
}
