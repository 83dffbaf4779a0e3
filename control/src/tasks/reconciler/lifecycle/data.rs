//! Commands that could give the database empty or older data. Each write checks that it has happened only on request.

use super::Trial;
use super::platform::compile;
use crate::apps::restores::{self, RestoreStep};
use crate::apps::{self, DeployRejection, volume_warnings, volumes};
use crate::state::store::objects::{Backups, PlatformDefaults, VolumeLocation, VolumeSet};

#[derive(Debug, Clone, Copy)]
pub(super) enum Rename {
    Volume,
    Service,
    Region,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RestoreOutcome {
    Success,
    /// Its cause is gone at the next attempt.
    Failure,
    /// Control is away for some minutes after the request.
    Late,
}

impl Trial {
    pub(super) async fn rename(&mut self, rename: Rename) {
        let mut app = compile("shop", self.model.manifest(), "");
        let (mut name, mut spec) = app.services.pop_first().unwrap();
        match rename {
            Rename::Volume => spec.volumes[0].name = "other".parse().unwrap(),
            Rename::Service => name = "other".parse().unwrap(),
            Rename::Region => {
                spec.regions =
                    spec.regions.into_values().map(|scale| ("was".parse().unwrap(), scale)).collect()
            }
        }
        app.services.insert(name, spec);
        let deploy = self.platform.control.command(move |change, context, caller| {
            change.put(&PlatformDefaults { confirm_left_data: true, ..PlatformDefaults::default() })?;
            volume_warnings::check_unconfirmed(change, &caller.org, &app)?;
            apps::accept(change, context, caller, &app, Default::default())
        });
        let result = deploy.await;
        assert!(matches!(result, Err(DeployRejection::LeavesData(_))), "{result:?}");
    }

    pub(super) async fn restore_volumes(&mut self, host: &'static str, outcome: RestoreOutcome) {
        let tail = format!("default/shop/db/{}", self.platform.data.as_ref().unwrap().1);
        let is_possible = !self.platform.hosts.0[host].is_down && !self.drained.contains(host);
        let Some(set) = self.platform.control.store.get::<VolumeSet>(&tail).filter(|_| is_possible) else {
            return;
        };
        let request = self.platform.control.command(move |change, context, _| {
            let location = VolumeLocation { host: host.parse().unwrap(), ..set.location() };
            let new = restores::start(change, context, Backups::of(set), "backup".to_owned(), location)?;
            if outcome == RestoreOutcome::Failure {
                restores::finish(change, &new, Err("the storage is away".to_owned()), context.now_ms)?;
            }
            Ok(new.id.to_string())
        });
        let id = request.await.unwrap();
        self.platform.hosts.0.get_mut(host).unwrap().disk.insert(id.clone(), self.platform.acknowledged / 2);
        match outcome {
            RestoreOutcome::Success => {
                self.platform.confirmed_volumes = Some(id);
                self.continue_restores().await;
                self.platform.settle().await;
                assert_eq!(self.platform.confirmed_volumes, None, "the restored data does not serve");
            }
            RestoreOutcome::Failure => {}
            RestoreOutcome::Late => {
                self.platform.control.context.now_ms += 150_000;
                self.platform.control.restart();
            }
        }
    }

    /// Acts as the loop of backups does, with hosts that succeed.
    pub(super) async fn continue_restores(&self) {
        let steps = self.platform.control.command(|change, context, _| {
            for set in change.list::<VolumeSet>("").into_iter().filter(|set| !set.removing) {
                match set
                    .restoring
                    .as_ref()
                    .and_then(|restore| restores::next_step(&set, restore, context.now_ms))
                {
                    Some(RestoreStep::Start) => restores::finish(change, &set, Ok(()), context.now_ms)?,
                    Some(RestoreStep::Expire) => {
                        restores::finish(change, &set, Err("it is late".to_owned()), context.now_ms)?
                    }
                    Some(RestoreStep::Discard) => volumes::give_up(change, set)?,
                    None => {}
                }
            }
            Ok(())
        });
        steps.await.unwrap();
    }
}
