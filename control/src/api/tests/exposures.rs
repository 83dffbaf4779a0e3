//! Visitors never reach a revision that was private, by whichever command it comes to run.

use super::hosts::{edit, end};
use crate::state::store::objects::{Placement, PlacementState, Revision, Service};
use crate::testing::{Platform, shop};
use atoll_model::{InstanceId, Kind};
use atoll_wire::{Message, record};
use http::Method;
use serde_json::{Value, json};

/// `shop` with the private service `api` in some version, and with or without a route to it.
fn app(version: &str, is_routed: bool) -> Value {
    let mut app = shop(&[("fra", 1)]);
    app["services"]["web"]["network_identity"] = json!(true);
    let mut api = app["services"]["web"].clone();
    (api["public"], api["env"]) = (json!(false), json!({ "VERSION": version }));
    app["services"]["api"] = api;
    app["hosts"] = if is_routed { json!([{ "routes": [{ "to": "api" }] }]) } else { json!([]) };
    app
}

async fn accept(platform: &Platform, app: Value) -> Value {
    let (status, answer) = platform.call(Method::PUT, "/v1/apps/shop", None, app).await;
    assert_eq!(status, 202, "{answer}");
    answer
}

async fn after(apps: impl IntoIterator<Item = Value>) -> Platform {
    let platform = Platform::start().await;
    for app in apps {
        end(&platform, &accept(&platform, app).await, true).await;
    }
    platform
}

async fn roll_back(platform: &Platform, body: Value) -> (u16, Value) {
    platform.call(Method::POST, "/v1/apps/shop/rollback", None, body).await
}

fn hosts(platform: &Platform) -> Vec<record::VirtualHost> {
    let records = platform.store.desired().into_iter().filter(|record| record.kind == Kind::VIRTUAL_HOST);
    records.filter_map(|record| record::VirtualHost::decode(record.body?.as_slice()).ok()).collect()
}

/// Where the published routes lead: to a service, or to a status.
fn targets(platform: &Platform) -> Vec<String> {
    let routes = hosts(platform).into_iter().flat_map(|host| host.host_routes).flat_map(|host| host.routes);
    let target = |route: String| {
        let route: Value = serde_json::from_str(&route).unwrap();
        route["to"].as_str().map_or_else(|| route["respond"]["status"].to_string(), str::to_owned)
    };
    routes.map(target).collect()
}

fn has_route(platform: &Platform) -> bool {
    targets(platform) == ["api"]
}

/// Places an instance of the service's target, as the reconciler would.
async fn place(platform: &Platform, service: &'static str) {
    edit(platform, move |change, _| {
        let Service { cluster, target, .. } = change.get_raw(&format!("default/shop/{service}")).unwrap();
        let placement = json!({
            "instance": InstanceId::from_parts(1, 1), "cluster": cluster, "revision": target, "region": "fra",
            "host": "fra1-host", "state": PlacementState::Run, "placed_ms": 1, "state_ms": 1,
        });
        change.put(&serde_json::from_value::<Placement>(placement).unwrap()).unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_route_is_removed_by_a_deploy_that_leaves_the_instances() {
    let platform = after([app("open", true)]).await;
    for path in ["/v1/apps/shop", "/v1/apps/shop?service=api"] {
        let (status, answer) = platform.call(Method::PUT, path, None, app("private", false)).await;
        assert_eq!((status, &answer["code"]), (409, &json!("needs-two-deploys")), "{answer}");
    }
    let path = "/v1/apps/shop?service=api";
    let (_, answer) = platform.call(Method::PUT, path, None, app("also open", true)).await;
    end(&platform, &answer, true).await;
    end(&platform, &accept(&platform, app("also open", false)).await, true).await;
    assert!(!has_route(&platform));
    accept(&platform, app("private", false)).await;
}

#[tokio::test]
async fn a_rollback_removes_a_route_before_it_starts_the_private_revision() {
    for has_instance in [false, true] {
        let platform = after([app("private", false), app("open", true)]).await;
        assert!(has_route(&platform));
        let (status, answer) = roll_back(&platform, json!({})).await;
        assert_eq!((status, has_route(&platform)), (202, false), "{answer}");
        if has_instance {
            place(&platform, "api").await;
        }
        end(&platform, &answer, false).await;
        assert_eq!(targets(&platform), [if has_instance { "503" } else { "api" }]);
        let (_, deploy) = platform.get(&format!("/v1/deploys/{}", answer["deploy"].as_str().unwrap())).await;
        assert_eq!(deploy.to_string().contains("`api` stays closed"), has_instance, "{deploy}");
    }
}

#[tokio::test]
async fn a_route_stays_closed_through_the_deploys_that_supersede_a_rollback() {
    let platform = after([app("private", false), app("open", true)]).await;
    assert_eq!(roll_back(&platform, json!({})).await.0, 202);
    place(&platform, "api").await;
    for (version, succeeds) in [("crashes", false), ("fixed", true)] {
        let answer = accept(&platform, app(version, true)).await;
        assert_eq!(targets(&platform), ["503"]);
        end(&platform, &answer, succeeds).await;
        assert_eq!(targets(&platform), [if succeeds { "api" } else { "503" }]);
    }
}

#[tokio::test]
async fn a_rollback_returns_a_path_at_once_to_a_service_that_it_leaves_alone() {
    for (has_other_code, meanwhile) in [(false, "web"), (true, "503")] {
        let mut first = app("private", true);
        first["hosts"][0]["routes"][0]["to"] = json!("web");
        if has_other_code {
            first["services"]["web"]["env"] = json!({ "VERSION": "0" });
        }
        let platform = after([first, app("open", true)]).await;
        assert_eq!(roll_back(&platform, json!({})).await.0, 202);
        assert_eq!(targets(&platform), [meanwhile]);
    }
}

#[tokio::test]
async fn an_undone_deploy_opens_its_service_again_once_its_instances_are_gone() {
    for (ending, has_instance) in
        ["failed", "cancelled", "superseded"].into_iter().flat_map(|one| [(one, false), (one, true)])
    {
        let (platform, mut private) = (after([app("1", false)]).await, app("1", false));
        private["services"]["web"] = private["services"]["api"].clone();
        let answer = accept(&platform, private).await;
        if has_instance {
            place(&platform, "web").await;
        }
        match ending {
            "failed" => end(&platform, &answer, false).await,
            "cancelled" => drop(platform.call(Method::POST, "/v1/apps/shop/cancel", None, json!({})).await),
            _ => drop(accept(&platform, app("1", false)).await),
        }
        assert_eq!(hosts(&platform).is_empty(), has_instance, "{ending}");
        if ending != "superseded" {
            end(&platform, &accept(&platform, app("2", false)).await, true).await;
            assert_eq!(
                hosts(&platform).is_empty(),
                has_instance,
                "a deploy of `api` after one that {ending}"
            );
        }
    }
}

#[tokio::test]
async fn a_service_alone_goes_back_only_to_a_revision_that_was_public() {
    let platform = after([app("private", false), app("2", false), app("2", true), app("3", true)]).await;
    let (status, answer) = roll_back(&platform, json!({ "service": "api", "revision": 1 })).await;
    assert_eq!((status, &answer["code"]), (409, &json!("not-restorable")), "{answer}");
    let (status, answer) = roll_back(&platform, json!({ "service": "api" })).await;
    assert_eq!(status, 202, "{answer}");
}

#[tokio::test]
async fn only_a_revision_that_was_public_is_kept_for_open_pages() {
    let with_pages = |(version, is_routed)| {
        let mut app = app(version, is_routed);
        app["services"]["api"]["release"] = json!({ "open_pages_ms": 3_600_000 });
        app
    };
    let cases: [(&[_], _); 3] = [
        (&[("1", true), ("2", true)], 1),
        (&[("1", false), ("2", true)], 0),
        (&[("1", false), ("2", false), ("2", true)], 0),
    ];
    for (deploys, kept) in cases {
        let platform = after(deploys.iter().copied().map(with_pages)).await;
        let api = platform.store.read(|store| store.get_raw::<Service>("default/shop/api")).unwrap();
        assert_eq!(api.pages.len(), kept, "{deploys:?}");
    }
}

#[tokio::test]
async fn a_route_to_a_revision_that_must_start_first_gets_a_warning() {
    let labelled = |version: &str, is_routed| {
        let mut app = app(version, is_routed);
        app["services"]["api"]["labels"] = json!({ "version": version });
        if is_routed {
            app["hosts"][0]["routes"][0]["select"] = json!("version = v1");
        }
        app
    };
    let platform = after([labelled("v1", true)]).await;
    for (is_routed, is_warned) in [(true, false), (false, false), (true, true)] {
        let answer = accept(&platform, labelled("v2", is_routed)).await;
        assert_eq!(answer.to_string().contains("which must start first"), is_warned, "{answer}");
        end(&platform, &answer, true).await;
    }
}

#[tokio::test]
async fn neither_a_new_route_nor_a_release_opens_a_closed_service() {
    let public = |version, is_routed| {
        let mut app = app(version, is_routed);
        (app["services"]["api"]["public"], app["services"]["web"]["primary"]) = (json!(true), json!(true));
        app
    };
    let platform = after([public("1", false)]).await;
    let answer = accept(&platform, app("private", false)).await;
    place(&platform, "api").await;
    end(&platform, &answer, false).await;
    let mut released = public("3", true);
    released["services"]["api"]["release"] = json!({ "strategy": "bluegreen" });
    for next in [public("1", true), released] {
        end(&platform, &accept(&platform, next).await, true).await;
        assert_eq!((hosts(&platform).len(), targets(&platform)), (1, vec!["503".to_owned()]));
    }
}

#[tokio::test]
async fn a_route_waits_only_for_failed_instances_that_had_none() {
    for (was_routed, target) in [(false, "503"), (true, "api")] {
        let platform = after([app("1", was_routed)]).await;
        let answer = accept(&platform, app("fails", was_routed)).await;
        place(&platform, "api").await;
        end(&platform, &answer, false).await;
        let answer = accept(&platform, app("1", true)).await;
        end(&platform, &answer, true).await;
        assert_eq!(targets(&platform), [target]);
        let (_, status) = platform.get("/v1/status/shop").await;
        assert_eq!(status.to_string().contains("`api` stays closed"), !was_routed, "{status}");
    }
}

/// The numbers of the revisions of `api` whose instances refuse visitors.
fn refusing(platform: &Platform) -> Vec<u64> {
    let records = platform.store.desired().into_iter();
    let mut records = records.filter(|it| it.kind == Kind::REGION_CLUSTER && it.key == "default/shop/api");
    let policy = record::RegionCluster::decode(records.next().unwrap().body.unwrap().as_slice()).unwrap();
    let mut revisions = platform.store.list::<Revision>("default/shop/api/");
    revisions.retain(|one| policy.private_ports.iter().any(|port| port.revision == one.id.as_str()));
    let mut numbers = Vec::from_iter(revisions.iter().map(|one| one.number));
    numbers.sort_unstable();
    numbers
}

#[tokio::test]
async fn only_revisions_that_were_never_public_refuse_visitors() {
    let versions = [("private", false), ("opened later", false), ("opened later", true), ("open", true)];
    let platform = after(versions.map(|(version, is_routed)| app(version, is_routed))).await;
    assert_eq!(refusing(&platform), [1]);
    let answer = accept(&platform, app("next", true)).await;
    assert_eq!(refusing(&platform), [1]);
    end(&platform, &answer, false).await;
    end(&platform, &accept(&platform, app("private", true)).await, true).await;
    assert_eq!(refusing(&platform), [0; 0], "its code is public now");
}

#[tokio::test]
async fn the_manifest_s_version_decides_for_services_without_a_network_identity() {
    for (version, expected) in [(json!(2), vec![1]), (Value::Null, vec![])] {
        let apps = [("private", false), ("open", true)].map(|(code, is_routed)| {
            let mut app = app(code, is_routed);
            for spec in app["services"].as_object_mut().unwrap().values_mut() {
                (spec["network_identity"], spec["manifest_version"]) = (json!(false), version.clone());
            }
            app
        });
        assert_eq!(refusing(&after(apps).await), expected);
    }
}

#[tokio::test]
async fn a_route_opens_only_the_revision_that_it_selects() {
    let labelled = |version: &str, select: Option<&str>| {
        let mut app = app(version, false);
        app["services"]["api"]["labels"] = json!({ "v": version });
        app["hosts"] =
            select.iter().map(|select| json!({ "routes": [{ "to": "api", "select": select }] })).collect();
        app
    };
    let platform = after([labelled("1", None), labelled("2", Some("v != 3"))]).await;
    assert_eq!(refusing(&platform), [1]);
    let platform = after([labelled("1", Some("v = 1")), labelled("2", Some("v = 1"))]).await;
    assert_eq!(refusing(&platform), [2]);
    for succeeds in [false, true] {
        let platform = after([labelled("1", None), labelled("2", Some("v = 2"))]).await;
        end(&platform, &accept(&platform, labelled("3", Some("v = 1"))).await, succeeds).await;
        assert_eq!(refusing(&platform).contains(&1), !succeeds);
    }
}

#[tokio::test]
async fn an_undone_deploy_leaves_a_route_open_that_selects_another_revision() {
    let labelled = |version: &str| {
        let mut app = app(version, true);
        app["services"]["api"]["labels"] = json!({ "v": version });
        app["hosts"][0]["routes"][0]["select"] = json!("v = 1");
        app
    };
    let platform = after([labelled("1"), labelled("2")]).await;
    let answer = accept(&platform, labelled("3")).await;
    place(&platform, "api").await;
    end(&platform, &answer, false).await;
    assert!(has_route(&platform), "{:?}", targets(&platform));
    assert_eq!(refusing(&platform), [2, 3]);
}

/// `shop` with these services, each with the version of its code and whether it is public.
fn services(services: &[(&str, &str, bool)]) -> Value {
    let mut app = app("", false);
    let template = app["services"].take()["api"].take();
    for (name, version, is_public) in services {
        app["services"][name] = template.clone();
        app["services"][name]["public"] = json!(is_public);
        app["services"][name]["env"] = json!({ "VERSION": version });
    }
    app
}

#[tokio::test]
async fn the_address_does_not_pass_on_implicitly_from_a_service_with_new_private_code() {
    let platform = after([services(&[("web", "1", true), ("api", "1", true)])]).await;
    let next = services(&[("web", "private", false), ("api", "1", true), ("proxy", "1", true)]);
    for query in ["", "dry_run=true", "service=web"] {
        let path = format!("/v1/apps/shop?{query}");
        let (status, answer) = platform.call(Method::PUT, &path, None, next.clone()).await;
        assert_eq!((status, &answer["code"]), (409, &json!("needs-two-deploys")), "{query}: {answer}");
    }
}

#[tokio::test]
async fn the_address_of_a_closed_service_passes_to_no_other() {
    let proxied = services(&[("api", "private", false), ("admin", "1", true), ("web", "1", true)]);
    let mut direct = services(&[("api", "open", true), ("admin", "1", true)]);
    direct["services"]["api"]["primary"] = json!(true);
    let platform = after([proxied]).await;
    let (_, answer) = platform.call(Method::PUT, "/v1/apps/shop?confirm=1", None, direct).await;
    end(&platform, &answer, true).await;
    let (status, answer) = roll_back(&platform, json!({})).await;
    assert!(status == 202 && answer.to_string().contains("closes at once"), "{answer}");
    assert_eq!(refusing(&platform), [1]);
    place(&platform, "api").await;
    end(&platform, &answer, false).await;
    let domains = Vec::from_iter(hosts(&platform).into_iter().flat_map(|host| host.domains));
    assert_eq!(domains, ["admin--shop.localhost"]);
}

#[tokio::test]
async fn a_part_of_a_manifest_does_not_give_the_address_to_a_third_service() {
    let with_primary = |primary: &str, code: &str| {
        let mut app = services(&[("site", "1", true), ("next", code, true), ("web", "1", true)]);
        app["services"][primary]["primary"] = json!(true);
        app["services"]["next"]["release"] = json!({ "strategy": "bluegreen" });
        app
    };
    let platform = after([with_primary("site", "1")]).await;
    for (query, code) in [("", "2"), ("service=site", "1")] {
        let path = format!("/v1/apps/shop?{query}");
        let (status, answer) = platform.call(Method::PUT, &path, None, with_primary("next", code)).await;
        assert!(status == 409 && answer.to_string().contains("would lead to `web`"), "{query}: {answer}");
    }
    end(&platform, &accept(&platform, with_primary("next", "1")).await, true).await;
    let (status, answer) = roll_back(&platform, json!({ "service": "next", "revision": 1 })).await;
    assert!(status == 409 && answer.to_string().contains("would lead to `web`"), "{answer}");
    accept(&platform, with_primary("next", "2")).await;
}

#[tokio::test]
async fn a_part_of_a_manifest_does_not_lose_the_address() {
    let platform = after([services(&[("proxy", "1", true), ("web", "1", false)])]).await;
    let direct = services(&[("proxy", "1", false), ("web", "2", true)]);
    let mut released = direct.clone();
    released["services"]["web"]["release"] = json!({ "strategy": "bluegreen" });
    let (status, answer) = platform.call(Method::PUT, "/v1/apps/shop", None, released).await;
    assert!(status == 409 && answer.to_string().contains("would stop answering"), "{answer}");
    end(&platform, &accept(&platform, direct).await, true).await;
    let (status, answer) = roll_back(&platform, json!({ "service": "web" })).await;
    assert!(status == 409 && answer.to_string().contains("would stop answering"), "{answer}");
}

#[tokio::test]
async fn a_route_that_selects_another_revision_makes_no_port_public() {
    let labelled = |version: &str, is_routed: bool| {
        let mut app = app(version, true);
        app["services"]["api"]["labels"] = json!({ "v": version });
        let old = json!({ "match": { "path": "/old/**" }, "to": "api", "select": "v = 1" });
        app["hosts"][0]["routes"] =
            [old].into_iter().chain(is_routed.then(|| json!({ "to": "api" }))).collect();
        app
    };
    let platform = after([labelled("1", false), labelled("2", false), labelled("3", true)]).await;
    for path in ["/v1/apps/shop", "/v1/apps/shop?service=api"] {
        let (status, answer) = platform.call(Method::PUT, path, None, labelled("4", false)).await;
        assert_eq!((status, &answer["code"]), (409, &json!("needs-two-deploys")), "{answer}");
    }
    let (status, answer) = roll_back(&platform, json!({ "service": "api" })).await;
    assert_eq!((status, &answer["code"]), (409, &json!("not-restorable")), "{answer}");
    assert_eq!(roll_back(&platform, json!({})).await.0, 202);
    assert_eq!(targets(&platform), ["api"], "only the route to the first revision stays");
}

#[tokio::test]
async fn a_release_does_not_hold_back_a_name_that_protections_may_rely_on() {
    // `blog` is released. Each state has the public services, and the primary one.
    let state = |code: &str, public: &[&str], primary: &str| {
        let all = [("blog", code), ("web", "1")];
        let mut app = services(&all.map(|(name, code)| (name, code, public.contains(&name))));
        app["services"]["blog"]["release"] = json!({ "strategy": "bluegreen" });
        for (name, _) in all {
            app["services"][name]["primary"] = json!(name == primary);
        }
        app
    };
    let both = &["blog", "web"][..];
    for (before, next, refusal) in [
        (state("1", &[], ""), state("2", both, "blog"), "would lead to `web`"),
        (state("1", both, "blog"), state("2", both, "web"), "both `blog` and `web` would be primary"),
        (state("1", both, "blog"), state("2", both, ""), "would lead to `blog`"),
        (state("1", both, ""), state("2", both, "blog"), "would lead to `web`"),
    ] {
        let platform = after([before]).await;
        let (status, answer) = platform.call(Method::PUT, "/v1/apps/shop", None, next).await;
        assert!(status == 409 && answer.to_string().contains(refusal), "{refusal}: {answer}");
    }
    for before in [state("1", &[], ""), state("1", &["blog"], "")] {
        accept(&after([before]).await, state("2", &["blog"], "blog")).await;
    }
}

#[tokio::test]
async fn new_code_does_not_answer_at_a_former_name_without_its_protections() {
    let platform = after([services(&[("web", "1", true)])]).await;
    let moved = |code| {
        let mut app = services(&[("web", code, true), ("site", "1", true)]);
        app["services"]["site"]["primary"] = json!(true);
        let protection = json!({ "auth": [{ "forward": { "to": "site" } }] });
        app["hosts"] = json!([{ "domains": ["web--shop.localhost"], "protection": protection }]);
        app
    };
    let (status, answer) = platform.call(Method::PUT, "/v1/apps/shop", None, moved("staff")).await;
    assert!(status == 409 && answer.to_string().contains("without the protections of web--shop"), "{answer}");
    end(&platform, &accept(&platform, moved("1")).await, true).await;
    accept(&platform, moved("staff")).await;
}

#[tokio::test]
async fn a_route_does_not_keep_a_revision_that_must_stop_first() {
    let labelled = |version: &str, is_selected: bool| {
        let mut app = app(version, true);
        app["services"]["api"]["labels"] = json!({ "v": version });
        app["services"]["api"]["release"] = json!({ "strategy": "immediate" });
        app["hosts"][0]["routes"][0]["select"] = json!(is_selected.then_some("v = 1"));
        app
    };
    let platform = after([labelled("1", true)]).await;
    for is_selected in [true, false] {
        let (status, answer) =
            platform.call(Method::PUT, "/v1/apps/shop", None, labelled("2", is_selected)).await;
        assert!(status == 409 && answer.to_string().contains("must stop before"), "{answer}");
    }
    end(&platform, &accept(&platform, labelled("1", false)).await, true).await;
    accept(&platform, labelled("2", false)).await;
}

#[tokio::test]
async fn a_service_alone_gets_no_address_that_its_manifest_gives_to_another() {
    let platform = after([services(&[("web", "1", false), ("admin", "1", false)])]).await;
    let next = services(&[("web", "1", true), ("admin", "1", true)]);
    let (status, answer) =
        platform.call(Method::PUT, "/v1/apps/shop?service=admin", None, next.clone()).await;
    assert!(status == 409 && answer.to_string().contains("would lead to `admin`"), "{answer}");
    assert_eq!(platform.call(Method::PUT, "/v1/apps/shop?service=web", None, next).await.0, 202);
}

fn guarded(mut app: Value, domain: &str) -> Value {
    let protection = json!({ "auth": [{ "forward": { "to": "login" } }] });
    app["hosts"] = json!([{ "domains": [domain], "protection": protection }]);
    app
}

/// The ways in which a `[[host]]` keeps clients out.
fn restrictions(domain: &str) -> [Value; 3] {
    [
        json!([{ "domains": [domain], "protection": { "auth": [{ "forward": { "to": "login" } }] } }]),
        json!([{ "domains": [domain], "advertise": "region = fra" }]),
        json!([{ "domains": [domain], "routes": [{ "respond": { "status": 403 } }] }]),
    ]
}

#[tokio::test]
async fn only_a_new_private_service_is_deployed_without_the_manifest_s_hosts() {
    let version = |code| services(&[("web", code, true), ("login", code, false), ("new", code, false)]);
    let platform = after([services(&[("web", "1", true), ("login", "1", false)])]).await;
    for hosts in restrictions("shop.localhost") {
        let mut next = version("2");
        next["hosts"] = hosts;
        for (service, expected) in [("web", 409), ("login", 409), ("new", 200)] {
            let path = format!("/v1/apps/shop?dry_run=true&service={service}");
            let (status, answer) = platform.call(Method::PUT, &path, None, next.clone()).await;
            assert!(status == expected && answer.to_string().contains("deployed without the"), "{answer}");
        }
    }
}

#[tokio::test]
async fn no_service_moves_away_from_a_name_that_keeps_clients_out() {
    for hosts in restrictions("shop.localhost") {
        let mut first = services(&[("admin", "1", true), ("login", "1", false)]);
        let mut next = services(&[("admin", "1", true), ("login", "1", false), ("web", "1", true)]);
        (first["hosts"], next["hosts"]) = (hosts.clone(), hosts);
        let platform = after([first]).await;
        for path in ["/v1/apps/shop", "/v1/apps/shop?service=web"] {
            let (status, answer) = platform.call(Method::PUT, path, None, next.clone()).await;
            assert!(status == 422 && answer.to_string().contains("do not apply"), "{answer}");
        }
    }
}

#[tokio::test]
async fn the_rollback_of_a_service_does_not_open_it_without_its_protections() {
    for (is_web_public, refusal) in [(false, "would lead to `admin`"), (true, "makes `admin` public")] {
        let open = services(&[("web", "1", true), ("admin", "1", true), ("login", "1", false)]);
        let closed = services(&[("web", "1", is_web_public), ("admin", "1", false), ("login", "1", false)]);
        let platform = after([guarded(open, "admin--shop.localhost"), closed]).await;
        let (status, answer) = roll_back(&platform, json!({ "service": "admin" })).await;
        assert!(status == 409 && answer.to_string().contains(refusal), "{answer}");
        assert_eq!(roll_back(&platform, json!({})).await.0, 202);
    }
}

#[tokio::test]
async fn the_rollback_of_a_service_does_not_serve_code_without_the_guards_that_it_had_last() {
    let open = |code| services(&[("web", code, true), ("login", code, false)]);
    let closed = || guarded(open("1"), "shop.localhost");
    for (apps, service, expected) in [
        (vec![closed(), open("2")], "web", 409),
        (vec![open("1"), closed(), open("2")], "web", 409),
        (vec![closed(), open("2")], "login", 409),
        (vec![closed(), open("1"), open("2")], "web", 202),
    ] {
        let (status, answer) = roll_back(&after(apps).await, json!({ "service": service })).await;
        assert!(status == expected && answer.to_string().contains("came with protections"), "{answer}");
    }
}

#[tokio::test]
async fn the_rollback_of_a_service_warns_of_a_refusing_route_that_is_gone() {
    let open = |code| services(&[("web", code, true)]);
    let mut closed = open("1");
    closed["hosts"] =
        json!([{ "domains": ["shop.localhost"], "routes": [{ "respond": { "status": 403 } }] }]);
    let (status, answer) = roll_back(&after([closed, open("2")]).await, json!({ "service": "web" })).await;
    assert!(status == 202 && answer.to_string().contains("came with protections"), "{answer}");
}

#[tokio::test]
async fn a_rollback_that_leaves_protections_behind_says_how_to_go_back() {
    let first = services(&[("web", "1", true), ("login", "1", false)]);
    let mut moved = services(&[("web", "1", true), ("site", "1", true), ("login", "1", false)]);
    moved["services"]["site"]["primary"] = json!(true);
    let platform = after([first, guarded(moved, "web--shop.localhost")]).await;
    let (status, answer) = roll_back(&platform, json!({})).await;
    assert!(
        status == 409 && answer.to_string().contains("deploy the earlier version's manifest"),
        "{answer}"
    );
}

#[tokio::test]
async fn no_command_keeps_a_selected_revision_that_must_stop_first() {
    let labelled = |version: &str, select: Option<&str>| {
        let mut app = app(version, true);
        app["services"]["api"]["labels"] = json!({ "v": version });
        app["services"]["api"]["release"] = json!({ "strategy": "immediate" });
        app["hosts"][0]["routes"][0]["select"] = json!(select);
        app
    };
    let platform = after([labelled("1", None), labelled("2", Some("v = 2"))]).await;
    for (status, answer) in [
        platform.call(Method::PUT, "/v1/apps/shop?service=api", None, labelled("3", Some("v = 3"))).await,
        platform.call(Method::PUT, "/v1/apps/shop", None, labelled("2", Some("v = 1"))).await,
        roll_back(&platform, json!({ "service": "api" })).await,
    ] {
        assert!(status == 409 && answer.to_string().contains("must stop before"), "{answer}");
    }
    assert_eq!(roll_back(&platform, json!({})).await.0, 202);
    assert_eq!(platform.store.read(|store| store.get_raw::<Service>("default/shop/api")).unwrap().kept, []);
}

#[tokio::test]
async fn a_rollback_names_the_ports_and_rules_that_it_removes() {
    let mut with_port = app("2", false);
    with_port["services"]["api"]["allow"] = json!([{ "from": ["web"] }]);
    with_port["services"]["api"]["protocol"] = json!("tcp");
    with_port["services"]["api"]["listeners"] = json!([{ "name": "raw", "port": 20_001 }]);
    let platform = after([app("1", false)]).await;
    let (status, answer) = roll_back(&platform, json!({ "service": "api" })).await;
    assert!(status == 404 && answer.to_string().contains("has no earlier revision"), "{answer}");
    end(&platform, &accept(&platform, with_port).await, true).await;
    let (_, answer) = roll_back(&platform, json!({ "service": "api" })).await;
    assert!(answer.to_string().contains("TCP port 20001 of the edges closes"), "{answer}");
    assert_eq!(answer.to_string().matches("api loses its `[[allow]]` rules").count(), 1, "{answer}");
}

#[tokio::test]
async fn a_deploy_warns_of_a_service_that_loses_its_rules() {
    let mut closed = app("1", false);
    closed["services"]["api"]["allow"] = json!([{ "from": ["web"] }]);
    let answer = accept(&after([closed]).await, app("2", false)).await;
    assert!(answer.to_string().contains("api loses its `[[allow]]` rules"), "{answer}");
}

#[tokio::test]
async fn a_rollback_that_the_hosts_do_not_fit_says_how_to_go_back() {
    let version =
        |is_public| services(&[("web", "1", true), ("admin", "1", is_public), ("login", "1", false)]);
    let platform = after([version(false), guarded(version(true), "admin--shop.localhost")]).await;
    let (status, answer) = roll_back(&platform, json!({ "service": "admin" })).await;
    assert!(status == 409 && answer.to_string().contains("Roll the whole app back"), "{answer}");
}
