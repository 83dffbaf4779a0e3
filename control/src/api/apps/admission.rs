//! Finds out whether a deploy would be accepted now, for clients that must change something else before they send it.

use crate::api::{Api, Problem};
use crate::apps::{AcceptOptions, Caller, accept, volume_warnings};
use crate::state::store::StoreError;
use atoll_model::app::CompiledApp;

/// Both variants are errors of the transaction, which is therefore discarded.
enum Verdict {
    Accepted,
    Refused(Problem),
}

impl From<StoreError> for Verdict {
    fn from(error: StoreError) -> Self {
        Self::Refused(error.into())
    }
}

pub(super) async fn check(
    api: &Api,
    caller: Caller,
    app: CompiledApp,
    confirm: Option<usize>,
    may_leave_data: bool,
) -> Result<(), Problem> {
    let context = api.context();
    let attempt = api.store.change(move |change| -> Result<!, Verdict> {
        let confirmed = match may_leave_data {
            true => Ok(()),
            false => volume_warnings::check_unconfirmed(change, &caller.org, &app),
        };
        // The log says that a deploy was accepted, so it must show that this one is not real.
        let _span = tracing::info_span!("dry run").entered();
        let options = AcceptOptions { confirmed_removals: confirm, ..AcceptOptions::default() };
        let accepted = confirmed.and_then(|()| accept(change, &context, &caller, &app, options));
        Err(accepted.map_or_else(|rejection| Verdict::Refused(rejection.into()), |_| Verdict::Accepted))
    });
    match attempt.await {
        Err(Verdict::Refused(problem)) => Err(problem),
        _ => Ok(()),
    }
}
