//! The example `gate` with a driver, so that any engine can run it unaided. A second instance provides `host_call`.

#[path = "../../examples/filters/gate.rs"]
mod gate;

extern "C" {
    fn proxy_on_context_create(id: u32, root: u32);
    fn proxy_on_request_headers(id: u32, count: usize, ends: bool) -> u32;
    fn proxy_on_response_headers(id: u32, count: usize, ends: bool) -> u32;
    fn proxy_on_done(id: u32) -> bool;
    fn proxy_on_log(id: u32);
    fn proxy_on_delete(id: u32);
}

#[no_mangle]
unsafe extern "C" fn run(requests: u32) {
    gate::_initialize();
    proxy_on_context_create(1, 0);
    for id in 2..requests + 2 {
        proxy_on_context_create(id, 1);
        proxy_on_request_headers(id, 4, true);
        proxy_on_response_headers(id, 4, true);
        proxy_on_done(id);
        proxy_on_log(id);
        proxy_on_delete(id);
    }
}

/// Stands for the host's functions that get and set a header. They succeed, without an effect.
#[no_mangle]
extern "C" fn host_call(_: u32, _: u32, _: u32, _: u32, _: u32) -> u32 {
    0
}
