//! Converts deploys to the API's types, which hold names and ids as strings.

use crate::apps;
use crate::state::store::objects;
use crate::tasks::reconciler::progress;
use atoll_api_types::deploys::{AcceptedDeploy, Cause, DeployStatus};
use std::collections::BTreeMap;

impl From<apps::StartedDeploy> for AcceptedDeploy {
    fn from(accepted: apps::StartedDeploy) -> Self {
        Self {
            deploy: accepted.deploy.into(),
            revisions: by_name(accepted.revisions, String::from),
            unchanged: accepted.unchanged.into_iter().map(String::from).collect(),
            replaces: accepted.replaces.map(String::from),
            version: accepted.version,
            domains: accepted.domains,
            waits_for: by_name(accepted.waits_for, String::from),
            starts_first: accepted.starts_first.into_iter().map(String::from).collect(),
            restores: Vec::new(),
            changes: accepted.changes,
            warnings: accepted.warnings,
        }
    }
}

impl From<progress::DeployStatus> for DeployStatus {
    fn from(status: progress::DeployStatus) -> Self {
        Self {
            id: status.id.into(),
            app: status.app.into(),
            state: status.state.into(),
            delete: status.delete,
            started_ms: status.started_ms,
            ended_ms: status.ended_ms,
            version: status.version,
            services: by_name(status.services, |revision| revision.map(String::from)),
            regions: by_name(status.regions, |services| by_name(services, |counts| counts)),
            edges: by_name(status.edges, |edge| edge),
            urls: status.urls,
            cause: status.cause.map(Cause::from),
            warnings: status.warnings,
            by: status.by,
            source: status.source,
        }
    }
}

impl From<objects::Cause> for Cause {
    fn from(cause: objects::Cause) -> Self {
        Self {
            code: cause.code,
            message: cause.message,
            service: cause.service.map(String::from),
            region: cause.region.map(String::from),
            instance: cause.instance.map(String::from),
            exit_status: cause.exit_status,
            signal: cause.signal,
            output: cause.output,
            stopped: cause.stopped.into_iter().map(String::from).collect(),
        }
    }
}

fn by_name<K: Into<String>, V, W>(map: BTreeMap<K, V>, convert: impl Fn(V) -> W) -> BTreeMap<String, W> {
    map.into_iter().map(|(name, value)| (name.into(), convert(value))).collect()
}
