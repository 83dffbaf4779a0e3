//! The rules of RFC 9111 and related RFCs, as pure functions: they have no clock, store or network. Moments are
//! milliseconds since 1970, spans are seconds where HTTP has them.

pub mod app_rules;
pub mod conditional;
pub(crate) mod date;
pub mod directives;
pub mod freshness;
pub mod invalidation;
pub mod range;
pub(crate) mod storing;
pub(crate) mod update;
pub(crate) mod vary;

#[cfg(test)]
mod model;
