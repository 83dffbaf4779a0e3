//! Reads and prints the state of the mesh CA.

use crate::out::{self, Column, Format};
use atoll_api_types::ca::{CaView, NodeCertificates};
use atoll_api_types::decode;
use atoll_api_types::states::{CertificateState, RotationPhase};
use serde_json::Value;

pub(super) fn print(status: &Value, format: Format) -> crate::failure::Outcome {
    let (Format::Table, Value::Object(fields)) = (format, status) else {
        out::json(status);
        return Ok(());
    };
    let is_line =
        |(key, value): &(&String, &Value)| !(key.ends_with("_pem") || value.is_array() || value.is_null());
    let mut rows: Vec<(String, String)> = fields.iter().filter(is_line).map(shown).collect();
    let status: CaView = decode(status)?;
    for revoked in &status.revoked {
        let (service, by) = (out::cell(&revoked.service), out::cell(&revoked.by));
        let at = out::date(revoked.at_ms);
        rows.push(("revoked".to_owned(), format!("{service}, by {by}, {at}")));
    }
    let width = rows.iter().map(|(key, _)| key.len()).max().unwrap_or(0);
    for (key, value) in rows {
        out::data(&format!("{key:width$}  {value}"));
    }
    out::data("");
    print_nodes(&status);
    Ok(())
}

/// Formats one line of the table: times as dates, lifetimes with their unit.
fn shown((key, value): (&String, &Value)) -> (String, String) {
    match (key.strip_suffix("_ms"), key.strip_suffix("_s"), value.as_u64()) {
        (Some(name), _, Some(ms)) => (name.replace('_', " "), out::date(ms)),
        (_, Some(name), Some(seconds)) => (name.replace('_', " "), out::span(seconds)),
        _ => (key.replace('_', " "), out::cell(value)),
    }
}

/// Names the nodes that need attention, and the next step.
pub(super) fn print_nodes(status: &CaView) {
    let nodes = &status.nodes;
    // COMPAT(7e089ae): an earlier control does not check its nodes.
    if status.phase == RotationPhase::default() {
        return;
    }
    let others: Vec<Value> = nodes
        .iter()
        .filter(|node| node.state != CertificateState::Ok)
        .map(|node| serde_json::json!(node))
        .collect();
    out::data(&format!(
        "{} of {} nodes are up to date, and their certificates pass",
        nodes.len() - others.len(),
        nodes.len()
    ));
    if !others.is_empty() {
        out::table(
            &[Column("NODE", "name"), Column("STATE", "state"), Column("REASON", "reason")],
            &others,
            "",
        );
    }
    match status.phase {
        RotationPhase::Trusting => {
            out::note("both roots are trusted; next: `atoll ca rotate-root switch`, or `abort`")
        }
        RotationPhase::Issuing => {
            out::note("the new root issues; next: `atoll ca rotate-root finish`, or `abort`")
        }
        _ => {}
    }
}

/// The number of nodes that have yet to follow, not counting those that are `left` behind, nor their records.
pub(super) fn awaited(status: &CaView, left: &[String]) -> usize {
    let is_awaited = |node: &&NodeCertificates| match node.state {
        _ if left.contains(&node.name) => false,
        CertificateState::Ok | CertificateState::Outdated => false,
        CertificateState::Waiting => node.waits_for.iter().any(|owner| !left.contains(owner)),
        _ => true,
    };
    status.nodes.iter().filter(is_awaited).count()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    #[test]
    fn nobody_waits_for_a_node_that_is_left_behind() {
        let status = json!({ "nodes": [
            { "name": "off", "state": "unreachable" },
            { "name": "old", "state": "outdated" },
            { "name": "a", "state": "waiting", "waits_for": ["off"] },
            { "name": "b", "state": "waiting", "waits_for": ["control", "off"] },
        ] });
        let status = decode(&status).unwrap();
        assert_eq!((awaited(&status, &[]), awaited(&status, &["off".to_owned()])), (3, 1));
    }
}
