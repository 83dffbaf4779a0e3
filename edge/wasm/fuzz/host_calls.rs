//! A guest calls a host function with any arguments, on any memory. `tests/fuzz/run` starts it.
#![no_main]
#![allow(clippy::unwrap_used, reason = "tests")]

use atoll_wasm::{ClientInfo, Content, FieldAccess, Message, Module, Plugin, Runtime, StartLine};
use http::{HeaderMap, Method, Uri};
use libfuzzer_sys::fuzz_target;
use std::sync::{Arc, LazyLock};

/// With their numbers of arguments.
const FUNCTIONS: [(&str, usize); 12] = [
    ("proxy_get_header_map_value", 5),
    ("proxy_get_header_map_pairs", 3),
    ("proxy_set_header_map_pairs", 3),
    ("proxy_add_header_map_value", 5),
    ("proxy_remove_header_map_value", 3),
    ("proxy_get_buffer_bytes", 5),
    ("proxy_set_buffer_bytes", 5),
    ("proxy_send_local_response", 8),
    ("proxy_get_property", 4),
    ("proxy_define_metric", 4),
    ("random_get", 2),
    ("fd_write", 4),
];
static MODULES: LazyLock<[Module; 12]> = LazyLock::new(|| FUNCTIONS.map(module));

/// Copies the request's body to the start of its memory, and takes the arguments from there.
fn module((name, count): (&str, usize)) -> Module {
    let parameters = " i32".repeat(count);
    let arguments: String =
        (0..count).map(|index| format!("(i32.load16_s (i32.const {}))", 2 * index)).collect();
    let text = format!(
        r#"(module
          (import "env" "proxy_get_buffer_bytes" (func $body (param i32 i32 i32 i32 i32) (result i32)))
          (import "env" "{name}" (func $tested (param{parameters}) (result i32)))
          (memory (export "memory") 1)
          (func (export "proxy_abi_version_0_2_1"))
          (func (export "malloc") (param i32) (result i32) (i32.const 0))
          (func (export "proxy_on_request_body") (param i32 i32 i32) (result i32)
            (drop (call $body (i32.const 0) (i32.const 0) (i32.const -1) (i32.const 9000) (i32.const 9004)))
            (call $tested {arguments})))"#
    );
    Module::compile(&wat::parse_str(text).unwrap()).unwrap()
}

fuzz_target!(|input: &[u8]| {
    let Some((function, memory)) = input.split_first() else { return };
    let plugin = Plugin {
        name: String::new(),
        org: String::new(),
        config: String::new(),
        secrets: [].into(),
        telemetry: Arc::default(),
        module: MODULES[usize::from(*function) % FUNCTIONS.len()].clone(),
        access: |name| if name.starts_with('a') { FieldAccess::Hidden } else { FieldAccess::Writable },
    };
    let start = StartLine::Request(Method::POST, Uri::from_static("/"), "https");
    let request = Message::new(start, HeaderMap::new(), Content::Buffered(memory.to_vec().into()));
    let (filters, client) = (Runtime::default(), ClientInfo { address: [0; 4].into(), user: None });
    let tokio = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    if let Ok(mut stream) = tokio.block_on(filters.on_request(Arc::new(plugin), client, request)) {
        assert!(stream.changes().fields.iter().all(|(name, _)| !name.as_str().starts_with('a')));
    }
});
