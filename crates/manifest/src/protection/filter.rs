//! Parses `[[host.filter]]`.

use super::{matched, needed};
use crate::error::Problems;
use crate::keys;
use crate::limits::read_size;
use crate::route::parsed;
use crate::section::Section;
use atoll_model::protection::FilterRule;
use serde_json::{Number, Value};
use toml::de::DeValue;

const TYPES_MAX: usize = 16;

pub(super) fn read(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<FilterRule> {
    table.check_keys(keys::protection::FILTER.names, problems);
    let secrets = table.table("secrets", problems).map(|secrets| {
        secrets.keys().filter_map(|name| Some((name.to_owned(), parsed(&secrets, name, problems)?))).collect()
    });
    Some(FilterRule {
        bundle: None,
        matched: matched(table, problems),
        config: read_config(table, problems).unwrap_or_default(),
        secrets: secrets.unwrap_or_default(),
        request_body_bytes: read_size(table, "request_body", problems),
        response_body_bytes: read_size(table, "response_body", problems),
        response_types: table
            .list("response_types", TYPES_MAX, problems)
            .into_iter()
            .map(|(kind, _)| kind)
            .collect(),
        fail_open: table.boolean("fail_open", problems).unwrap_or(false),
        wasm: needed(table, "wasm", "the module's file, such as \"filter.wasm\"", problems)?,
    })
}

/// A string reaches the plugin as it is, and a table as JSON.
fn read_config(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<String> {
    let value = table.get("config")?;
    if !value.get_ref().is_table() {
        return table.text_of("config", value, problems);
    }
    let json = to_json(value.get_ref());
    if json.is_none() {
        problems.add(value.span(), &table.path_of("config"), "it has a number that JSON can't hold");
    }
    json.map(|json| json.to_string())
}

fn to_json(value: &DeValue<'_>) -> Option<Value> {
    Some(match value {
        DeValue::String(text) => text.to_string().into(),
        DeValue::Datetime(time) => time.to_string().into(),
        DeValue::Boolean(is_so) => (*is_so).into(),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix()).ok()?.into(),
        DeValue::Float(number) => Number::from_f64(number.as_str().parse().ok()?)?.into(),
        DeValue::Array(items) => items.iter().map(|item| to_json(item.get_ref())).collect::<Option<_>>()?,
        DeValue::Table(table) => table
            .iter()
            .map(|(key, item)| Some((key.get_ref().to_string(), to_json(item.get_ref())?)))
            .collect::<Option<_>>()?,
    })
}
