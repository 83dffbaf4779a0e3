//! Parses `egress`: where a service may go outside of the platform.

use super::catalog::read_secret;
use super::error::Problems;
use super::section::Section;
use atoll_model::external::{EGRESS_MAX, EgressField, EgressRule};
use toml::de::DeValue;

const KEYS: &[&str] = &["to", "bearer", "headers"];

/// The egress rules of a service.
#[derive(Debug, Default)]
pub(super) struct Egress {
    pub(super) rules: Vec<EgressRule>,
    pub(super) fields: Vec<EgressField>,
    pub(super) by_gateway: bool,
}

pub(super) fn read(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Egress {
    let mut egress = Egress::default();
    let path = table.path_of("egress");
    if let Some(value) = table.get("egress") {
        let DeValue::Array(items) = value.get_ref() else {
            table.wrong_type("egress", value.span(), "a list", value.get_ref(), problems);
            return egress;
        };
        if items.is_empty() {
            egress.rules.push(EgressRule::NONE);
        }
        if items.len() > EGRESS_MAX {
            problems.add(value.span(), &path, format!("at most {EGRESS_MAX} entries"));
            return egress;
        }
        for item in items.iter() {
            if let DeValue::Table(way) = item.get_ref() {
                read_way(&table.within("egress", way, item.span()), &mut egress, problems);
            } else if let Some(text) = table.text_of("egress", item, problems) {
                match text.parse() {
                    Ok(rule) => egress.rules.push(rule),
                    Err(error) => problems.add(item.span(), &path, format!("{error}")),
                }
            }
        }
    }
    if let Some((text, at)) = table.string("egress_via", problems) {
        egress.by_gateway = text == "gateway";
        if !egress.by_gateway && text != "host" {
            problems.add(
                at,
                &table.path_of("egress_via"),
                "expected \"host\", which is the default, or \"gateway\"",
            );
        } else if egress.rules.is_empty() {
            problems.add(at, &table.path_of("egress_via"), "it belongs to `egress`, which is missing");
        }
    }
    egress
}

/// Reads `{ to = "https://api.example.com", bearer = { secret = "key" } }`.
fn read_way(way: &Section<'_, '_>, egress: &mut Egress, problems: &mut Problems<'_>) {
    way.check_keys(KEYS, problems);
    let Some((text, at)) = way.string("to", problems) else {
        if way.get("to").is_none() {
            problems.add(
                way.span(),
                way.path(),
                "`to` is missing: the host, such as \"https://api.example.com\"",
            );
        }
        return;
    };
    let to = match text.parse::<EgressRule>() {
        Ok(to) => to,
        Err(error) => return problems.add(at, &way.path_of("to"), error.to_string()),
    };
    let mut add = |field: &str, secret, bearer| {
        egress.fields.push(EgressField { to: to.clone(), field: field.to_owned(), secret, bearer });
    };
    if let Some(secret) = read_secret(way, "bearer", problems) {
        add("authorization", secret, true);
    }
    if let Some(headers) = way.table("headers", problems) {
        for (key, at) in headers.keys_with_spans() {
            let field = key.to_ascii_lowercase();
            if !EgressField::is_name(&field) {
                problems.add(at, &headers.path_of(key), "the sidecar can't set a field with this name");
            } else if let Some(secret) = read_secret(&headers, key, problems) {
                add(&field, secret, false);
            }
        }
    }
    if to.tls_port().is_none() && egress.fields.iter().any(|field| field.to == to) {
        let what =
            "a secret must not travel in plain text: write `https://`, and let the program ask for `http://`";
        problems.add(at, &way.path_of("to"), what);
    }
    egress.rules.push(to);
}
