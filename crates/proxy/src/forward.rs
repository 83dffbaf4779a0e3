//! Chooses where a request goes next, and sends it there: to a region, an instance or an app's process.

pub mod backend;
pub mod breaker;
pub mod counts;
pub mod database;
pub mod instances;
pub mod journal;
pub mod regions;
pub mod request;
pub mod tunnel;
