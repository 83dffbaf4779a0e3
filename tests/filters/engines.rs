//! The example `gate` with a stub of the host inside the module, so that any engine can run its callbacks unaided.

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

#[no_mangle]
extern "C" fn proxy_get_header_map_value(
    _: u32,
    _: u32,
    _: u32,
    data: &mut *mut u8,
    size: &mut usize,
) -> u32 {
    let path = std::hint::black_box(b"/open").to_vec().leak();
    (*data, *size) = (path.as_mut_ptr(), path.len());
    0
}

#[no_mangle]
extern "C" fn proxy_replace_header_map_value(_: u32, _: u32, _: u32, _: u32, _: u32) -> u32 {
    std::hint::black_box(0)
}
