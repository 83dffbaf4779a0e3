//! What collectors get.

use super::{Observed, SOON};
use atoll_testkit::{wait_for, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CLIENT_SPAN: &str = "00f067aa0ba902b7";

fn sampled() -> String {
    format!("traceparent: 00-{TRACE}-{CLIENT_SPAN}-01")
}

fn spans_of<'a>(via: &'a str, id: &'a str) -> [(&'a str, &'a str); 3] {
    [("via", via), ("signal", "traces"), ("atoll.request_id", id)]
}

/// Follows the spans from parent to child.
fn chain(spans: &[Value], root_parent: &Value) -> Vec<String> {
    let child = |parent: &Value| {
        spans
            .iter()
            .find(|span| span["parent_span_id"] == *parent && span["trace_id"] == spans[0]["trace_id"])
    };
    let names = |span: &Value| {
        ["service.name", "cloud.region", "kind"]
            .map(|key| span[key].as_str().unwrap().trim_start_matches("SPAN_KIND_"))
            .join(" ")
    };
    std::iter::successors(child(root_parent), |span| child(&span["span_id"])).map(names).collect()
}

pub(super) fn a_wrong_key_is_shown_and_mended_without_a_restart(seen: &Observed) {
    seen.ask("first", "/json", &[]);
    wait_until("the status shows the refusal", SOON, || seen.atoll("status shop").contains("it answers 401"));
    let deploy = || seen.platform.api("/v1/status/shop")["deploy"].take();
    let before = deploy();
    let _set =
        seen.platform.atoll().run_with(&["secrets", "set", "otlp"], b"X-Api-Key: right\r\n").expect_code(0);
    assert_eq!(deploy()["id"].as_str().unwrap(), before["id"]);
    assert!(seen.platform.atoll().run(&["secrets", "remove", "otlp"]).stderr.contains("is used by"));
}

pub(super) fn a_trace_passes_all_hops(seen: &Observed) {
    wait_until("the api can be called", SOON, || seen.ask("early", "/products", &[]).status == 200);
    assert_eq!(seen.ask("whole", "/products?token=hidden", &["-H", &sampled()]).status, 200);
    for via in ["grpc", "http"] {
        let expected = [
            "atoll-edge cdg SERVER",
            "atoll-gateway cdg SERVER",
            "web cdg SERVER",
            "web cdg CLIENT",
            "atoll-gateway cdg SERVER",
            "atoll-gateway was SERVER",
            "api was SERVER",
        ];
        let spans = seen.at_least(expected.len(), &spans_of(via, "whole"));
        assert_eq!(chain(&spans, &json!(CLIENT_SPAN)), expected);
        assert!(
            spans.iter().all(|span| span["trace_id"] == TRACE && span["http.response.status_code"] == 200),
            "{spans:#?}"
        );
        let line = seen
            .at_least(1, &[("via", via), ("event_name", "atoll.access"), ("atoll.request_id", "whole")])
            .remove(0);
        assert_eq!(
            (&line["trace_id"], &line["body"]["string_value"]),
            (&json!(TRACE), &json!("GET /products 200"))
        );
        assert!(!json!([spans, line]).to_string().contains("hidden"));
    }
    // What a client says in the hops' own field counts for nothing.
    let forged = sampled().replace("traceparent", "atoll-trace");
    let got = seen.ask("plain", "/json", &["-H", &forged]).text();
    assert!(got.contains("traceparent") && !got.contains(TRACE) && !got.contains("atoll-trace"), "{got}");
}

pub(super) fn failed_and_slow_requests_are_traced_without_being_sampled(seen: &Observed) {
    for (id, status) in [("fails", json!("STATUS_CODE_ERROR")), ("sleeps", Value::Null)] {
        let spans = seen.at_least(3, &spans_of("grpc", id));
        assert_eq!(
            chain(&spans, &Value::Null),
            ["atoll-edge cdg SERVER", "atoll-gateway cdg SERVER", "web cdg SERVER"]
        );
        assert!(spans.iter().all(|span| span["status"]["code"] == status), "{spans:#?}");
    }
    if seen.explained("plain")["verdict"]["hop"].is_null() {
        assert_eq!(seen.items(&spans_of("grpc", "plain")), [Value::Null; 0]);
    }
}

pub(super) fn output_arrives_although_the_collector_was_down(seen: &Observed) {
    let down = seen.file.with_extension("down");
    std::fs::write(&down, "").unwrap();
    seen.atoll("run shop/web -- printf last-words");
    let line =
        |via| [("via", via), ("body/string_value", "last-words"), ("service.namespace", "globex/shop")];
    seen.at_least(1, &line("grpc"));
    wait_until("the status shows it", SOON, || seen.atoll("status shop").contains("it answers 503"));
    std::fs::remove_file(down).unwrap();
    assert_eq!(seen.at_least(1, &line("http")).len(), 1);
}

pub(super) fn metrics_come_from_every_node_and_an_app_gets_its_own(seen: &Observed) {
    for node in seen.platform.nodes() {
        seen.at_least(1, &[("via", "grpc"), ("name", "atoll_node_started_ms"), ("host.name", &node.name)]);
    }
    for node in ["cdg1-edge", "cdg1-host"] {
        seen.at_least(
            1,
            &[
                ("via", "http"),
                ("name", "atoll_app_response_head_seconds"),
                ("unit", "s"),
                ("host.name", node),
            ],
        );
    }
    let of_app = seen.items(&[("via", "http"), ("signal", "metrics")]);
    assert!(of_app.iter().all(|metric| metric["name"].as_str().unwrap().starts_with("atoll_app_")));
    let series = r#"atoll_app_requests_total{org="globex",app="shop",service="web",region="cdg",route="late",caller="",class="2xx"}"#;
    assert_eq!(seen.platform.metric(&seen.platform.node_named("cdg1-edge"), series), 1.0);
}

pub(super) fn the_operator_chooses_what_edges_tell(seen: &Observed) {
    seen.platform.set("cdg1-edge", "edge", "access_log_fields", r#"["status", "request_id"]"#);
    seen.platform.set("cdg1-edge", "edge", "access_log_sample", r#""0%""#);
    seen.platform.set("cdg1-edge", "telemetry", "parent_based", "false");
    // What is queued when a node stops still leaves.
    seen.ask("last", "/json", &[]);
    seen.platform.restart("cdg1-edge", Signal::TERM);
    seen.at_least(1, &[("via", "grpc"), ("atoll.request_id", "last")]);

    let got = seen.ask("left-out", "/json", &["-H", &sampled()]).text();
    assert_eq!(&got.split_once(TRACE).unwrap().1[17..20], "-00");
    seen.ask("kept", "/status/500", &[]);
    let read = || std::fs::read_to_string(seen.platform.data().join("logs/cdg1-access.log")).unwrap();
    let log = wait_for("the failure is logged", SOON, || {
        Some(read()).filter(|log| log.ends_with("{\"request_id\":\"kept\",\"status\":500}\n"))
    });
    assert_eq!(log.contains("left-out"), seen.explained("left-out")["verdict"]["hop"].is_string());
    let line = seen.at_least(1, &[("event_name", "atoll.access"), ("atoll.request_id", "kept")]).remove(0);
    assert!(line["client.address"].is_null() && line["severity_number"] == "SEVERITY_NUMBER_ERROR", "{line}");
}
