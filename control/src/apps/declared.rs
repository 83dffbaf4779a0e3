//! An app as it was last declared: what `GET` shows, and what its entity tag covers.

use super::pending::gives_way;
use crate::state::store::Change;
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{App, Revision, Service};
use atoll_bundle::Digest;
use atoll_model::{AppName, OrgName, RevisionId, ServiceName};
use std::collections::BTreeMap;

#[derive(Debug)]
pub(crate) struct DeclaredApp {
    pub app: App,
    /// `None` for a service that is being removed.
    pub revisions: BTreeMap<ServiceName, Option<Revision>>,
    /// The revisions of releases that are under way.
    pub releases: BTreeMap<ServiceName, Revision>,
}

impl DeclaredApp {
    pub(crate) fn read(change: &Change<'_>, org: &OrgName, name: &AppName) -> Option<Self> {
        let app = change.get::<App>(AppKey(org, name))?;
        let running = gives_way(change, org, &app).map(|deploy| deploy.services).unwrap_or_default();
        let mut declared = Self { app, revisions: BTreeMap::new(), releases: BTreeMap::new() };
        for Service { cluster, target, release, .. } in change.list(&format!("{org}/{name}/")) {
            let revision = |id: RevisionId| change.get::<Revision>(RevisionKey(&cluster, &id));
            // A service that a deploy leaves out keeps its target until the others have settled.
            let stays = running.get(&cluster.service).is_none_or(|change| change.to.is_some());
            declared.revisions.insert(cluster.service.clone(), target.filter(|_| stays).and_then(revision));
            let release = release.filter(|_| stays).and_then(|release| revision(release.revision));
            declared.releases.extend(release.map(|revision| (cluster.service.clone(), revision)));
        }
        Some(declared)
    }

    /// Changes with all that a deploy would overwrite, and not with restarts, scaling or health.
    pub(crate) fn entity_tag(&self) -> String {
        let revisions: Vec<_> = self.revisions.values().flatten().map(|revision| &revision.id).collect();
        let releases: Vec<_> = self.releases.values().map(|revision| &revision.id).collect();
        let content = serde_json::json!([self.app.id, revisions, releases, self.app.hosts]).to_string();
        format!("\"{}\"", &Digest::of(content.as_bytes()).to_string()[..32])
    }
}
