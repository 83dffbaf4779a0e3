//! What the platform itself says about requests.

use super::{Observed, SOON};
use atoll_testkit::{wait_for, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};

impl Observed {
    pub(super) fn explained(&self, id: &str) -> Value {
        let ask =
            || Some(self.platform.atoll().run(&["explain", id, "-o", "json"])).filter(|said| said.code == 0);
        wait_for(&format!("an edge knows {id}"), SOON, ask).json()["requests"][0].take()
    }
}

pub(super) fn each_fault_is_found_at_its_place(seen: &Observed) {
    let file = seen.platform.scratch("upload").join("body");
    std::fs::write(&file, [0; 400_000]).unwrap();
    let upload = ["--http1.1", "--limit-rate", "100k", "--data-binary", &format!("@{}", file.display())];
    let faults: [(_, _, &[&str], _); _] = [
        ("fails", "/status/500", &[], "instance"),
        ("sleeps", "/sleep?ms=2500", &[], "instance"),
        ("gives-up", "/sleep?ms=20000", &["--max-time", "5"], "instance"),
        ("delayed", "/headers", &[], "edge"),
        ("sends-slowly", "/upload", &upload, "client"),
        ("reads-slowly", "/download?bytes=100000000", &["--limit-rate", "10k", "--max-time", "5"], "client"),
    ];
    std::thread::scope(|threads| {
        for (id, path, arguments, _) in faults {
            threads.spawn(move || seen.ask(id, path, arguments));
        }
    });
    for (id, .., place) in faults {
        let request = seen.explained(id);
        assert_eq!(request["verdict"]["hop"], place, "{request:#}");
    }
    let said = seen.atoll("explain sleeps");
    assert!(
        said.starts_with("GET shop.localhost/sleep: 200") && said.contains("Problem: instance."),
        "{said}"
    );
    for of in ["--app shop", "--region cdg"] {
        let said = seen.atoll(&format!("explain {of}"));
        assert!(said.contains("requests failed at the instance. The app answered with 500."), "{said}");
    }
    assert_eq!(seen.platform.api("/v1/diagnosis?app=shop&region=was")["failures"], 0);
    // A path is text, also if it has what a terminal takes for a command.
    seen.ask("odd", "/", &["--http1.1", "--request-target", "/\u{9b}2J\u{202e}"]);
    seen.explained("odd");
    assert!(!seen.atoll("explain odd").contains(['\u{9b}', '\u{202e}']));
}

pub(super) fn others_see_nothing(seen: &Observed) {
    let operator = seen.platform.operator();
    let _org = operator.run(&["orgs", "create", "other"]).expect_code(0);
    let token = operator
        .run(&["tokens", "api", "create", "them", "--org", "other", "--role", "admin"])
        .expect_code(0)
        .stdout;
    let other = seen.platform.cli(token.trim());
    assert!(other.run(&["explain", "fails"]).expect_code(1).stderr.contains("no edge knows"));
    assert_eq!(other.run(&["explain", "--region", "cdg", "-o", "json"]).json()["requests"], 0);
    assert_eq!(other.run(&["endpoints", "shop"]).code, 1);
}

pub(super) fn endpoints_and_the_graph_come_from_requests(seen: &Observed) {
    for path in ["/status/200", "/status/201", "/status/404", "/wp-login.php"] {
        seen.ask("counted", path, &[]);
    }
    let listed = |filter: &str| {
        let all = seen.platform.api(&format!("/v1/apps/shop/endpoints?{filter}"))["endpoints"].take();
        let counts = |one: &Value| {
            (
                one["path"].as_str().unwrap().to_owned(),
                json!([one["requests"], one["client_errors"], one["failures"]]),
            )
        };
        all.as_array().unwrap().iter().map(counts).collect::<Value>()
    };
    let is_counted = || listed("caller=public")["/status/{id}"] == json!([4, 1, 1]);
    wait_until("the template has its requests", SOON, is_counted);
    let said = seen.atoll("endpoints shop --from web");
    assert!(said.contains("/v1/products") && !said.contains("/status"), "{said}");
    let document: Value = serde_json::from_str(&seen.atoll("endpoints shop --openapi")).unwrap();
    assert!(
        document["paths"]["/status/{id}"]["get"].is_object() && document["paths"]["/wp-login.php"].is_null(),
        "{document:#}"
    );

    wait_until("the graph has both calls with their rates", SOON, || {
        seen.ask("counted", "/products", &[]);
        let traffic = seen.platform.api("/v1/traffic?app=shop");
        let busy = traffic["graph"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|edge| edge["requests_per_s"].as_f64() > Some(0.0));
        busy.map(|edge| json!([edge["caller"], edge["service"]])).collect::<Value>()
            == json!([["shop/web", "api"], [null, "web"]])
    });
    seen.platform.restart(&seen.platform.node("cdg1", "control").name, Signal::TERM);
    wait_until("a restart of control keeps the hours", SOON, is_counted);
}

pub(super) fn a_lost_gateway_is_the_tunnel_s_fault(seen: &Observed) {
    let _down = seen.platform.hold_down("cdg1-gateway", Signal::KILL);
    assert!(seen.ask("cut-off", "/json", &[]).status >= 500);
    let request = seen.explained("cut-off");
    assert_eq!(request["verdict"]["hop"], "tunnel", "{request:#}");
}
