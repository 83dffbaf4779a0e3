//! Failures stay with their request, and VMs within their memory.
#![allow(clippy::unwrap_used, reason = "tests")]

use atoll_wasm::{
    ClientInfo, Content, FieldAccess, FilterError, Message, Module, ModuleError, Plugin, Runtime, StartLine,
    Stream,
};
use http::{HeaderMap, Method, StatusCode, Uri};
use std::sync::Arc;
use std::time::{Duration, Instant};

const SCRIPTED: &str = include_str!("scripted.wat");

fn plugin(org: &str, text: &str) -> Arc<Plugin> {
    let module = Module::compile(&wat::parse_str(text).unwrap()).unwrap();
    let (name, org, config) = (String::new(), org.to_owned(), "v1".to_owned());
    Arc::new(Plugin {
        name,
        org,
        module,
        config,
        secrets: [].into(),
        access: |_| FieldAccess::Writable,
        telemetry: Arc::default(),
    })
}

async fn request(runtime: &Runtime, plugin: &Arc<Plugin>, action: &str) -> Result<Stream, FilterError> {
    let fields = HeaderMap::from_iter([("x-do".parse().unwrap(), action.parse().unwrap())]);
    let message =
        Message::new(StartLine::Request(Method::GET, Uri::from_static("/"), "https"), fields, Content::Empty);
    runtime
        .on_request(Arc::clone(plugin), ClientInfo { address: [127, 0, 0, 1].into(), user: None }, message)
        .await
}

/// The letter that the stream's context has kept.
async fn respond(runtime: &Runtime, stream: Stream) -> Result<String, FilterError> {
    let message = Message::new(StartLine::Response(StatusCode::OK), HeaderMap::new(), Content::NotRequested);
    let (Message { mut fields, changes, .. }, result) = runtime.on_response(stream, message).await;
    changes.apply(&mut fields);
    result.map(|()| fields["x-did"].to_str().unwrap().to_owned())
}

#[tokio::test]
async fn a_failure_leaves_the_state_of_concurrent_requests() {
    for (action, expected) in [
        ("trap", "unreachable"),
        ("loop", "out of fuel"),
        ("grow", "more than 32 MiB"),
        ("deep", "stack"),
        ("unsupported", "`proxy_grpc_cancel`, which Atoll does not support"),
        ("pause", "nothing would resume it"),
        ("response", "unreachable"),
        ("body", "`response_body = "),
    ] {
        let (runtime, plugin) = (Runtime::default(), plugin("a", SCRIPTED));
        let before = request(&runtime, &plugin, "x").await.unwrap();
        let error =
            async { respond(&runtime, request(&runtime, &plugin, action).await?).await }.await.unwrap_err();
        assert!(error.to_string().contains(expected), "{action}: {error}");
        // In the new VM, this one has the id that the first one had.
        let after = request(&runtime, &plugin, "y").await.unwrap();
        assert_eq!(
            [respond(&runtime, before).await.unwrap(), respond(&runtime, after).await.unwrap()],
            ["x", "y"]
        );
        assert_eq!(plugin.telemetry.metrics()["requests"], 3);
    }
}

#[tokio::test]
async fn a_loop_lets_another_organization_run_and_may_be_dropped_halfway() {
    let (runtime, looping, other) = (Runtime::default(), plugin("a", SCRIPTED), plugin("b", SCRIPTED));
    let before = request(&runtime, &looping, "x").await.unwrap();
    tokio::select! {
        biased;
        _ = request(&runtime, &looping, "loop") => panic!("the loop has kept the worker"),
        served = request(&runtime, &other, "y") => drop(served.unwrap()),
    }
    assert_eq!(respond(&runtime, before).await.unwrap(), "x");
}

#[tokio::test]
async fn an_organization_s_vms_are_evicted_without_a_failed_request() {
    let (runtime, large) = (Runtime::default(), SCRIPTED.replace("\"memory\") 2", "\"memory\") 400"));
    let mut streams = Vec::new();
    for _ in 0..4 {
        streams.push(request(&runtime, &plugin("a", &large), "x").await.unwrap());
    }
    assert_eq!(runtime.sweep(Instant::now()) >> 20, 75);
    assert_eq!(respond(&runtime, streams.remove(0)).await.unwrap(), "x");
    assert_eq!(runtime.sweep(Instant::now() + Duration::from_secs(60)), 0);
}

#[test]
fn other_files_are_no_plugins() {
    let whole = wat::parse_str(SCRIPTED).unwrap();
    assert!(matches!(Module::compile(SCRIPTED.as_bytes()), Err(ModuleError::NotWasm)));
    assert!(matches!(Module::compile(&whole[..200]), Err(ModuleError::Invalid(_))));
    assert!(matches!(Module::compile(&whole[..8]), Err(ModuleError::OtherAbi)));
}
