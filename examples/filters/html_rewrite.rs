//! Puts the configuration, a piece of HTML, at the end of each page.

use proxy_wasm::traits::{Context, HttpContext, RootContext};
use proxy_wasm::types::{Action, ContextType, LogLevel};

proxy_wasm::main! {{
    proxy_wasm::set_log_level(LogLevel::Info);
    proxy_wasm::set_root_context(|_| Box::<Footer>::default());
}}

#[derive(Clone, Default)]
struct Footer {
    html: Vec<u8>,
    is_page: bool,
}

impl Context for Footer {}

impl RootContext for Footer {
    fn on_configure(&mut self, _: usize) -> bool {
        self.html = self.get_plugin_configuration().unwrap_or_default();
        !self.html.is_empty()
    }

    fn create_http_context(&self, _: u32) -> Option<Box<dyn HttpContext>> {
        Some(Box::new(self.clone()))
    }

    fn get_type(&self) -> Option<ContextType> {
        Some(ContextType::HttpContext)
    }
}

impl HttpContext for Footer {
    fn on_http_response_headers(&mut self, _: usize, _: bool) -> Action {
        self.is_page =
            self.get_http_response_header("content-type").is_some_and(|kind| kind.starts_with("text/html"));
        if self.is_page {
            self.set_http_response_header("content-length", None);
        }
        Action::Continue
    }

    fn on_http_response_body(&mut self, size: usize, is_last: bool) -> Action {
        if !self.is_page {
            return Action::Continue;
        }
        if !is_last {
            return Action::Pause;
        }
        let page = self.get_http_response_body(0, size).unwrap_or_default();
        if let Some(end) = page.windows(7).rposition(|tag| tag.eq_ignore_ascii_case(b"</body>")) {
            self.set_http_response_body(0, size, &[&page[..end], &self.html, &page[end..]].concat());
        }
        Action::Continue
    }
}
