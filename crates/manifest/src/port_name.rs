//! Parses the `port` with which a table names one of a service's `ports`.

use crate::error::Problems;
use crate::section::Section;
use atoll_model::PortName;

/// Reads `port = "ssh"`.
pub(crate) fn read(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<PortName> {
    if table.get("port")?.get_ref().is_integer() {
        let why = "expected the name of one of the service's `ports`; leave it out for the main port";
        report(table, why, problems);
        return None;
    }
    let (text, at) = table.string("port", problems)?;
    crate::read_name(&text, at, &table.path_of("port"), problems)
}

/// Reports a problem of a table's `port`.
pub(crate) fn report(table: &Section<'_, '_>, why: impl Into<String>, problems: &mut Problems<'_>) {
    problems.add(table.span_of("port").unwrap_or_else(|| table.span()), &table.path_of("port"), why.into());
}
