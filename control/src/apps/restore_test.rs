//! The preview in which a database starts on its backup. It has an identity of its own and no egress, so it reaches
//! neither the real app nor the outside.

use super::databases::DATABASE_LABEL;
use super::secret_values::{open, purpose};
use super::{Caller, Context, DeployRejection, accept, accept_delete, preview};
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{
    App, Revision, Secret, SeededVolumes, Seeding, SeedingPhase, Service, VolumeSet,
};
use crate::state::store::{Change, StoreError};
use atoll_model::app::CompiledApp;
use atoll_model::{AppName, ClusterName, ObjectId, Scale, ServiceSpec};
use std::collections::{BTreeMap, VecDeque};

pub(super) const CALLER: &str = "backup verification";
/// The time after which the preview is removed, whatever has become of its test.
const TTL_MS: u64 = 6 * 3_600_000;

/// The preview for these volumes; `None` if they are not a deployed database's, or it is suspended.
pub(crate) fn preview_of(store: &Change<'_>, set: &VolumeSet) -> Option<CompiledApp> {
    let ClusterName { app, service, .. } = &set.cluster;
    super::suspension::check(store, &set.cluster.org).ok()?;
    let current = store.get::<Service>(&set.cluster)?.current?;
    let spec = store.get::<Revision>(RevisionKey(&set.cluster, &current))?.spec;
    if !spec.labels.contains_key(DATABASE_LABEL) || spec.volumes.is_empty() || spec.schedule.is_some() {
        return None;
    }
    let spec = ServiceSpec {
        regions: [(set.region.clone(), Scale { min: 1, max: 1 })].into(),
        public: false,
        listeners: Vec::new(),
        allow: Vec::new(),
        release_command: Vec::new(),
        release_after: Vec::new(),
        depends_on: Vec::new(),
        scrub_command: Vec::new(),
        sleep_after_ms: None,
        scaling: Default::default(),
        traffic: Default::default(),
        telemetry: None,
        drain_ms: 0,
        ..spec
    };
    // The same name each time, so that the next leader finds the preview of an interrupted test.
    let (prefix, id) = (format!("{:.24}", app.as_str()), set.id.as_str());
    let app = format!("{}-verify-{}", prefix.trim_end_matches('-'), &id[id.len().saturating_sub(8)..])
        .parse()
        .ok()?;
    let services = [(service.clone(), spec)].into();
    let mut app = CompiledApp { app, services, hosts: Vec::new(), generated_secrets: BTreeMap::new() };
    preview::close_egress(&mut app);
    Some(app)
}

/// Deploys the preview with the volumes that get the backup of `source`. Returns the deploy's id.
pub(crate) fn start(
    change: &mut Change<'_>,
    context: &Context,
    source: &ClusterName,
    mut app: CompiledApp,
    set: VolumeSet,
) -> Result<ObjectId, DeployRejection> {
    let org = &source.org;
    if change.get::<App>(AppKey(org, &app.app)).is_some() {
        return Err(DeployRejection::HasOtherData(format!("the app {} exists already", app.app)));
    }
    preview::check_name(change, org, &app.app)?;
    copy_secrets(change, context, source, &mut app)?;
    change.put(&set)?;
    let restores =
        vec![SeededVolumes { id: set.id, service: set.cluster.service, region: set.region, host: set.host }];
    let seeding = Seeding {
        from: source.app.clone(),
        phase: SeedingPhase::Restore,
        restores,
        failure: None,
        scrubs: VecDeque::new(),
    };
    let accepted = accept(
        change,
        context,
        &Caller::platform(org.clone(), CALLER),
        &app,
        super::AcceptOptions { seeding: Some(seeding), ..Default::default() },
    )?;
    if let Some(stored) = change.get::<App>(AppKey(org, &app.app)) {
        change.put(&App { expires_ms: Some(context.now_ms + TTL_MS), ..stored })?;
    }
    Ok(accepted.deploy)
}

/// Unlike other previews, it gets the real secrets: it runs the real revision, whose data may need them.
fn copy_secrets(
    change: &mut Change<'_>,
    context: &Context,
    source: &ClusterName,
    app: &mut CompiledApp,
) -> Result<(), StoreError> {
    let (org, sealer) = (&source.org, context.certificates.sealer());
    for (_, name) in app.services.values_mut().flat_map(ServiceSpec::secret_references_mut) {
        let Some(secret) = change.get::<Secret>(&Secret::tail(org, Some(&source.app), name)) else {
            continue;
        };
        let value = open(sealer, &secret).ok();
        let sealed = value.and_then(|value| sealer.seal(&purpose(org, Some(&app.app), name), &value).ok());
        let sealed =
            sealed.ok_or_else(|| StoreError::Damaged(format!("the secret `{name}` can't be copied")))?;
        // Generated secrets go with a first deploy that fails.
        change.put(&Secret {
            app: Some(app.app.clone()),
            sealed,
            is_generated: true,
            outlived_app: false,
            ..secret
        })?;
    }
    Ok(())
}

/// Deletes the preview with its volumes and secrets, unless the name is another app's.
pub(crate) fn remove(
    change: &mut Change<'_>,
    context: &Context,
    source: &ClusterName,
    name: &AppName,
) -> Result<(), DeployRejection> {
    let is_own = |app: App| app.expires_ms.is_some() && app.data.is_some_and(|data| data.from == source.app);
    if change.get::<App>(AppKey(&source.org, name)).is_some_and(is_own) {
        accept_delete(change, context, &Caller::platform(source.org.clone(), CALLER), name)?;
    }
    Ok(())
}
