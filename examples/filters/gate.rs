//! The smallest useful filter: it closes `/closed`, and sets a header in each direction.

use proxy_wasm::traits::{Context, HttpContext};
use proxy_wasm::types::Action;

proxy_wasm::main! {{ proxy_wasm::set_http_context(|_, _| Box::new(Gate)); }}

struct Gate;

impl Context for Gate {}

impl HttpContext for Gate {
    fn on_http_request_headers(&mut self, _: usize, _: bool) -> Action {
        if self.get_http_request_header(":path").is_some_and(|path| path.starts_with("/closed")) {
            self.send_http_response(403, vec![], Some(b"closed"));
            return Action::Pause;
        }
        self.set_http_request_header("x-seen", Some("1"));
        Action::Continue
    }

    fn on_http_response_headers(&mut self, _: usize, _: bool) -> Action {
        self.set_http_response_header("x-plugin", Some("1"));
        Action::Continue
    }
}
