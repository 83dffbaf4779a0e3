//! Policy from observed traffic: which rules cover it, and what changed rules would have done to it. Pure.

mod impact;
mod observed;
mod suggest;
mod templates;

pub(crate) use impact::{changes_rules, impact_of};
pub(crate) use observed::{ObservedCalls, ObservedTraffic, window_of};
pub(crate) use suggest::suggest;
