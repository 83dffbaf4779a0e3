//! Checks the services that mount another one's volumes against that owner.

use super::Faults;
use atoll_model::app::CompiledApp;

pub(super) fn check(app: &CompiledApp, faults: &mut Faults) {
    for (name, spec) in &app.services {
        let Some(from) = spec.shared_volumes.first().map(|shared| &shared.from) else { continue };
        let fault = app
            .services
            .get(from)
            .map_or(Some("the app has no such service"), |owner| spec.volume_owner_fault(owner));
        if let Some(fault) = fault {
            faults.add(
                format!("services.{name}.volumes"),
                format!("it can't mount volumes of `{from}`: {fault}"),
            );
        }
    }
}
