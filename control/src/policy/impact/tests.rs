use super::*;
use crate::policy::observed::fixtures::{shop, traffic};

fn effects(old: &CompiledApp, new: &CompiledApp, traffic: &ObservedTraffic) -> Vec<String> {
    assert!(changes_rules(old, new) && !changes_rules(new, new));
    let affected = impact_of(&"o".parse().unwrap(), old, new, traffic).affected;
    affected.iter().map(|row| format!("{} {} {}", row.effect, row.destination, row.request)).collect()
}

fn route(keys: &str) -> String {
    format!("[[host.route]]\n{keys}\n")
}

fn routed(routes: &[&str]) -> CompiledApp {
    shop("", &format!("[[host]]\n{}", routes.iter().map(|keys| route(keys)).collect::<String>()))
}

#[test]
fn a_list_refuses_what_was_allowed_and_is_not_in_it() {
    let seen = traffic(
        &[],
        &[("a.example", 443, false), ("b.example", 443, false), ("c.example", 25, true), ("", 443, false)],
    );
    let (open, listed) = (shop("", ""), shop("egress = [\"a.example:443\"]", ""));
    assert_eq!(effects(&open, &listed, &seen), ["refused b.example:443 tcp", "unknown (other) tcp"]);
    assert_eq!(effects(&listed, &shop("egress = []", ""), &seen)[0], "refused a.example:443 tcp");
    assert!(effects(&listed, &open, &seen).is_empty());
    let inspected = |key: &str| shop(&format!("egress = [{{ to = 'https://a.example', {key} }}]"), "");
    let (any, limited) = (inspected("inspect = true"), inspected("http = ['GET /**']"));
    assert_eq!(effects(&listed, &any, &seen), ["unknown (other) tcp"]);
    assert_eq!(effects(&any, &limited, &seen)[0], "unknown a.example:443 tcp");
}

#[test]
fn a_loosened_rule_and_a_removed_service_get_no_all_clear() {
    let seen = traffic(&["shop/web api GET /"], &[("a.example", 443, false)]);
    let strict =
        shop("egress = [{ to = 'https://a.example', http = ['GET /**'], bearer = { secret = 'key' } }]", "");
    let loose = shop("egress = ['https://a.example']", "");
    let notes = impact_of(&"o".parse().unwrap(), &strict, &loose, &seen).notes.join("\n");
    assert!(notes.contains("loses its `http` limits") && notes.contains("the secret `key`"), "{notes}");
    let mut without_api = loose.clone();
    without_api.services.retain(|name, _| name.as_str() != "api");
    assert_eq!(effects(&loose, &without_api, &seen), ["refused shop/api GET /"]);
}

#[test]
fn the_first_allow_rule_locks_other_callers_out() {
    let seen = traffic(
        &[
            "shop/web api GET /users/{id}",
            "shop/web api DELETE /users/{id}",
            "shop/web api GET",
            "shop/web api POST /shop.Cart/Add",
            "shop/db api GET /",
            "billing/worker api GET /",
            "shop/web db CONNECT",
        ],
        &[],
    );
    let rule =
        "[[allow]]\nfrom = [\"web\"]\nto = \"api\"\nhttp = [\"GET /users/*\"]\ngrpc = [\"shop.Cart/*\"]\n";
    assert_eq!(
        effects(&shop("", ""), &shop("", rule), &seen),
        ["refused shop/api DELETE /users/{id}", "refused shop/api GET /", "unknown shop/api GET (other)"]
    );
    let wider = format!("{rule}[[allow]]\nfrom = [\"db\"]\nto = \"api\"\n");
    assert!(effects(&shop("", rule), &shop("", &wider), &seen).is_empty());
}

#[test]
fn a_route_is_judged_by_path_and_method() {
    let seen = traffic(
        &["public web GET /", "public web GET /v1/{id}", "public web POST /admin", "public web GET /admin"],
        &[],
    );
    let new = routed(&[
        "match = { path = \"/v1/**\" }\nto = \"api\"",
        "match = { path = \"/admin\", methods = [\"POST\"] }\nrespond = { status = 403 }",
        "match = { path = \"/\" }\nto = \"web\"",
    ]);
    assert_eq!(
        effects(&shop("", ""), &new, &seen),
        ["rerouted shop/web GET /v1/{id}", "refused shop/web POST /admin"]
    );
    let seen = traffic(&["public api GET /v1/{id}", "public api GET /older"], &[]);
    assert_eq!(effects(&new, &shop("", ""), &seen), ["rerouted shop/api GET /v1/{id}"]);
}

#[test]
fn headers_and_domains_are_not_known() {
    let seen = traffic(&["public web GET /v1/{id}", "public web GET /"], &[]);
    let by_header = "match = { path = \"/v1/**\", headers = { x-beta = \"1\" } }\nto = \"api\"";
    let by_domain = format!(
        "[[host]]\ndomains = [\"a.example\"]\n{}",
        route("match = { path = \"/v1/**\" }\nto = \"api\"")
    );
    for new in [routed(&[by_header]), shop("", &by_domain)] {
        assert_eq!(effects(&shop("", ""), &new, &seen), ["unknown shop/web GET /v1/{id}"]);
    }
    let unrelated = routed(&[by_header, "match = { path = \"/new\" }\nto = \"api\""]);
    assert!(effects(&routed(&[by_header]), &unrelated, &seen).is_empty());
}

#[test]
fn a_list_of_paths_refuses_ambiguous_ones() {
    let seen = traffic(&["shop/web api GET /a%2Fb", "shop/web api GET /a"], &[]);
    let new = shop("", "[[allow]]\nfrom = [\"web\"]\nto = \"api\"\nhttp = [\"* /**\"]\n");
    assert_eq!(effects(&shop("", ""), &new, &seen), ["refused shop/api GET /a%2Fb"]);
}

#[test]
fn each_changed_rule_without_traffic_is_named() {
    let allow = |to: &str| format!("[[allow]]\nfrom = [\"web\"]\nto = \"{to}\"\n");
    let tables = format!("{}{}[[host]]\n{}", allow("api"), allow("db"), route("to = \"api\""));
    let seen = traffic(&["shop/web api GET /"], &[("refused.example", 443, true)]);
    let impact = impact_of(&"o".parse().unwrap(), &shop("", ""), &shop("egress = []", &tables), &seen);
    assert_eq!((impact.checked, impact.affected.len()), (1, 0));
    let unchecked: Vec<_> =
        impact.notes.iter().filter_map(|note| Some(note.split_once(" not checked")?.0)).collect();
    assert_eq!(unchecked, ["the routes are", "`[[allow]]` of `db` is", "`egress` of `web` is"]);
}
