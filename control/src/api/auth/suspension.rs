//! The operations that a suspended organization can't use.

use crate::api::Problem;
use crate::api::operation::Operation;
use crate::apps::{DeployRejection, suspension};
use crate::state::store::Store;
use atoll_model::OrgName;

/// These start a program, or prepare that.
const REFUSED: [(&str, &str); 14] = [
    ("PUT", "/v1/apps/{app}"),
    ("POST", "/v1/apps/{app}/builds"),
    ("POST", "/v1/apps/{app}/restart"),
    ("POST", "/v1/apps/{app}/rollback"),
    ("POST", "/v1/apps/{app}/services/{service}/jobs"),
    ("POST", "/v1/apps/{app}/services/{service}/release"),
    ("PATCH", "/v1/apps/{app}/services/{service}/scale"),
    ("GET", "/v1/apps/{app}/services/{service}/stream"),
    ("POST", "/v1/apps/{app}/source/syncs"),
    ("POST", "/v1/backups/{id}/restore"),
    ("POST", "/v1/blobs"),
    ("PUT", "/v1/blobs/{sha256}"),
    ("POST", "/v1/bundles"),
    ("POST", "/v1/volumes/{id}/move"),
];

pub(super) fn check(store: &Store, org: &OrgName, operation: &Operation) -> Result<(), Problem> {
    if is_refused(operation) {
        store.read(|store| suspension::check(store, org)).map_err(DeployRejection::from)?;
    }
    Ok(())
}

fn is_refused(operation: &Operation) -> bool {
    REFUSED.contains(&(operation.method.as_str(), &operation.template))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_refused_operation_exists() {
        let operations = crate::api::router::operations();
        assert_eq!(operations.iter().filter(|operation| is_refused(operation)).count(), REFUSED.len());
    }
}
