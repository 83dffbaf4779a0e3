//! Prints what a deploy or a rollback would change.

use super::policy::window_text;
use super::warnings::note_warnings;
use crate::args::Global;
use crate::failure::Outcome;
use crate::out::{self, Column, Format};
use atoll_api_types::decode;
use atoll_api_types::deploys::Plan;
use atoll_api_types::policy::TrafficImpact;
use serde_json::{Value, json};

pub(super) fn print_plan(plan: &Value, global: &Global) -> Outcome {
    if global.output == Format::Json {
        out::json(plan);
        return Ok(());
    }
    let columns = [
        Column("ACTION", "action"),
        Column("OBJECT", "object"),
        Column("NAME", "name"),
        Column("DETAIL", "detail"),
    ];
    let plan: Plan = decode(plan)?;
    let rows: Vec<Value> = plan.changes.iter().map(|change| json!(change)).collect();
    out::table(&columns, &rows, "no changes");
    super::protection::of_plan(&plan).iter().for_each(|line| out::data(line));
    plan.traffic.iter().for_each(print_impact);
    note_warnings(&plan.warnings);
    Ok(())
}

fn print_impact(impact: &TrafficImpact) {
    let window = window_text(&impact.window);
    if impact.checked == 0 {
        out::data(&format!(
            "\nThe changed rules are not checked: no traffic that they apply to was counted {window}."
        ));
    } else if impact.affected.is_empty() {
        out::data(&format!(
            "\nNone of the traffic counted {window} would have been newly refused or rerouted."
        ));
    } else {
        out::data(&format!("\nWhat would have become of the traffic {window}:"));
        let columns = [
            Column("EFFECT", "effect"),
            Column("CALLER", "caller"),
            Column("DESTINATION", "destination"),
            Column("REQUEST", "request"),
            Column("COUNT", "count"),
            Column("DETAIL", "detail"),
        ];
        out::table(&columns, &impact.affected.iter().map(|row| json!(row)).collect::<Vec<_>>(), "");
    }
    impact.notes.iter().for_each(|note| out::data(&format!("note: {}", out::harmless(note))));
}
