//! How the platform and its apps are doing: doctor's facts, alerts, and request statistics.

pub(crate) mod alerts;
pub(crate) mod doctor;
pub(crate) mod external;
