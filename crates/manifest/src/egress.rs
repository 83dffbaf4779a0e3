//! Parses `egress`: where a service may go outside of the platform.

use super::catalog::read_secret;
use super::error::Problems;
use super::section::Section;
use crate::keys;
use atoll_model::egress::{EgressEntry, EgressRules, InspectedEgress};
use atoll_model::external::{EGRESS_MAX, EgressField, EgressRule};
use atoll_model::mesh::{ENTRIES_MAX, HttpPermit};
use std::ops::Range;
use toml::de::DeValue;

/// The egress rules of a service.
#[derive(Debug, Default)]
pub(super) struct Egress {
    pub(super) rules: Vec<EgressRule>,
    pub(super) inspected: Vec<InspectedEgress>,
    pub(super) fields: Vec<EgressField>,
    pub(super) by_gateway: bool,
    positions: Vec<(EgressEntry, Range<usize>)>,
}

impl Egress {
    fn add(&mut self, to: EgressRule, http: Option<Vec<HttpPermit>>, at: Range<usize>) {
        match http {
            Some(http) => {
                self.positions.push((EgressEntry::Inspected(self.inspected.len()), at));
                self.inspected.push(InspectedEgress { to, http });
            }
            None => {
                self.positions.push((EgressEntry::Plain(self.rules.len()), at));
                self.rules.push(to);
            }
        }
    }

    /// Reports the rules that can't match.
    fn check(&self, path: &str, problems: &mut Problems<'_>) {
        let faults =
            EgressRules { plain: &self.rules, inspected: &self.inspected, fields: &self.fields }.faults();
        for (entry, at) in &self.positions {
            if let Some((_, what)) = faults.iter().find(|(faulty, _)| faulty == entry) {
                problems.add(at.clone(), path, what.clone());
            }
        }
    }
}

pub(super) fn read(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Egress {
    let mut egress = Egress::default();
    let path = table.path_of("egress");
    if let Some(value) = table.get("egress") {
        let DeValue::Array(items) = value.get_ref() else {
            table.wrong_type("egress", value.span(), "a list", value.get_ref(), problems);
            return egress;
        };
        if items.len() > EGRESS_MAX {
            problems.add(value.span(), &path, format!("at most {EGRESS_MAX} entries"));
            return egress;
        }
        for item in items.iter() {
            if let DeValue::Table(way) = item.get_ref() {
                read_way(&table.within("egress", way, item.span()), &mut egress, problems);
            } else if let Some(text) = table.text_of("egress", item, problems) {
                match text.parse() {
                    Ok(rule) => egress.add(rule, None, item.span()),
                    Err(error) => problems.add(item.span(), &path, format!("{error}")),
                }
            }
        }
        egress.check(&path, problems);
        if egress.rules.is_empty() {
            egress.rules.push(EgressRule::NONE);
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
    way.check_keys(keys::service::EGRESS.names, problems);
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
        let what = "a secret must not travel in plain text: write `https://`";
        problems.add(at.clone(), &way.path_of("to"), what);
    }
    let http = read_permits(way, &to, problems);
    egress.add(to, http, at);
}

/// Reads `http` and `inspect`. Returns the permitted requests if the sidecar is to inspect them.
fn read_permits(
    way: &Section<'_, '_>,
    to: &EgressRule,
    problems: &mut Problems<'_>,
) -> Option<Vec<HttpPermit>> {
    let inspect = way.boolean("inspect", problems);
    let fault = match inspect {
        Some(false) if way.get("http").is_some() => Some("`http` needs inspection: remove `inspect = false`"),
        Some(true) if to.tls_port().is_none() => Some("TLS inspection needs `https://` in `to`"),
        _ => None,
    };
    if let Some((what, at)) = fault.zip(way.span_of("inspect")) {
        problems.add(at, &way.path_of("inspect"), what);
        return None;
    }
    let Some(value) = way.get("http") else {
        return (inspect == Some(true)).then(|| vec![HttpPermit::any()]);
    };
    if value.get_ref().as_array().is_some_and(|items| items.is_empty()) {
        problems.add(
            value.span(),
            &way.path_of("http"),
            "`http` is empty, so the rule can't match: remove the rule",
        );
    }
    let permits = way.list::<HttpPermit>("http", ENTRIES_MAX, problems);
    // An empty list has had its error.
    (!permits.is_empty()).then(|| permits.into_iter().map(|(permit, _)| permit).collect())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use atoll_model::ServiceSpec;
    use std::path::Path;

    /// The first rule is in line 8.
    fn parsed(rules: &[&str]) -> Result<ServiceSpec, Vec<String>> {
        let text = format!(
            "manifest = 1\napp = \"shop\"\n[regions]\nfra = {{ min = 1 }}\n[service.web]\nrun = [\"./web\"]\negress = [\n{}\n]\n",
            rules.join(",\n")
        );
        match crate::parse(&text, "atoll.toml", Path::new("/app")) {
            Ok(manifest) => Ok(manifest.compile().services.into_values().next().unwrap()),
            Err(errors) => Err(errors.iter().map(ToString::to_string).collect()),
        }
    }

    const LIMITED: &str = "{ to = 'https://a.example', http = ['GET /v1/**'] }";
    const WITH_SECRET: &str = "{ to = 'https://a.example', bearer = { secret = 'key' } }";
    const WILDCARD: &str = "{ to = 'https://*.example', http = ['GET /**'] }";

    #[test]
    fn only_http_and_inspect_turn_inspection_on() {
        assert!(parsed(&[WITH_SECRET]).unwrap().egress_inspected.is_empty());
        let inspected = parsed(&["{ to = 'https://a.example', inspect = true }"]).unwrap();
        assert!(inspected.inspects_tls() && !inspected.limits_egress_requests());
        let limited = parsed(&[LIMITED]).unwrap();
        assert!(limited.inspects_tls() && limited.limits_egress_requests());
        assert_eq!(limited.egress[0].to_string(), "none", "who knows only this list allows nothing");
    }

    #[test]
    fn rules_may_overlap() {
        for rules in [
            ["'*.example:443'", "'a.example:443'"],
            ["'*.example:443'", LIMITED],
            ["'a.example:443'", WITH_SECRET],
            [WITH_SECRET, WITH_SECRET],
            [LIMITED, WILDCARD],
            [LIMITED, "'0.0.0.0/0:*'"],
            [WILDCARD, "'10.0.0.0/8:5432'"],
        ] {
            assert_eq!(parsed(&rules).err(), None, "{rules:?}");
        }
    }

    #[test]
    fn a_rule_that_cannot_match_is_refused_with_its_line() {
        for (rules, what) in [
            (["'b:1'", "'169.254.0.0/24:80'"], "169.254.0.0/16 is never allowed"),
            (["'b:1'", "'[ff02::1]:*'"], "ff00::/8 is never allowed"),
            (["'b:1'", "'10.1.0.5/16:80'"], "bits set"),
            (["'b:1'", "'https://a.example/v1'"], "no endpoint"),
            (["'b:1'", "'a.*.example:443'"], "no endpoint"),
            (["'*.example:*'", WITH_SECRET], "`*.example:*` comes first"),
            ([WILDCARD, LIMITED], "`https://*.example` comes first"),
            ([LIMITED, LIMITED], "listed twice"),
            ([LIMITED, "'a.example:443'"], "takes precedence"),
            ([WILDCARD, "'*.a.example:80'"], "takes precedence"),
            (["'0.0.0.0/0:443'", WILDCARD], "by address"),
            (["'b:1'", "{ to = 'a.example:443', http = ['GET /'] }"], "write `https://`"),
            (["'b:1'", "{ to = 'a.example:*', http = ['GET /'] }"], "one port"),
            (["'b:1'", "{ to = '10.0.0.0/8:80', http = ['GET /'] }"], "a name or an address"),
            (["'b:1'", "{ to = 'https://a.example', http = [] }"], "is empty"),
            (["'b:1'", "{ to = 'https://a.example', http = ['get /'] }"], "not a method and a path"),
            (["'b:1'", "{ to = 'https://a.example', http = ['GET /a?b'] }"], "not a method and a path"),
            (["'b:1'", "{ to = 'https://a.example', http = ['CONNECT /**'] }"], "never forwards"),
            (
                ["'b:1'", "{ to = 'https://a.example', http = ['GET /'], inspect = false }"],
                "needs inspection",
            ),
            (["'b:1'", "{ to = 'a.example:80', inspect = true }"], "needs `https://`"),
        ] {
            let errors = parsed(&rules).unwrap_err();
            let [error] = errors.as_slice() else { panic!("{rules:?}: {errors:?}") };
            assert!(error.contains("atoll.toml:9:") && error.contains(what), "{rules:?}: {error}");
        }
    }
}
