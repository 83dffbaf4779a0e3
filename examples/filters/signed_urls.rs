//! Lets in only URLs that end with `?expires=SECONDS&signature=HEX`. The signature is the HMAC-SHA256 of all before
//! `&signature`. Both parameters are removed, so that all links to a file share its entry in the cache.

use proxy_wasm::traits::{Context, HttpContext, RootContext};
use proxy_wasm::types::{Action, ContextType, LogLevel};
use std::time::UNIX_EPOCH;

proxy_wasm::main! {{
    proxy_wasm::set_log_level(LogLevel::Info);
    proxy_wasm::set_root_context(|_| Box::<SignedUrls>::default());
}}

#[derive(Clone, Default)]
struct SignedUrls {
    key: Vec<u8>,
}

impl Context for SignedUrls {}

impl RootContext for SignedUrls {
    fn on_configure(&mut self, _: usize) -> bool {
        // Envoy has no secrets for plugins.
        let key = self.get_property(vec!["secrets", "key"]).or_else(|| self.get_plugin_configuration());
        self.key = key.unwrap_or_default();
        if self.key.is_empty() {
            log::error!("the secret `key` is missing");
        }
        !self.key.is_empty()
    }

    fn create_http_context(&self, _: u32) -> Option<Box<dyn HttpContext>> {
        Some(Box::new(self.clone()))
    }

    fn get_type(&self) -> Option<ContextType> {
        Some(ContextType::HttpContext)
    }
}

impl SignedUrls {
    /// Returns the path of a valid link.
    fn verify<'a>(&self, target: &'a str) -> Option<&'a str> {
        let (signed, signature) = target.rsplit_once("&signature=")?;
        let (path, expires) = signed.split_once("?expires=")?;
        let expected: String =
            hmac_sha256::HMAC::mac(signed, &self.key).map(|byte| format!("{byte:02x}")).concat();
        // In constant time.
        let difference = expected.bytes().zip(signature.bytes()).fold(0, |all, (a, b)| all | (a ^ b));
        let now = self.get_current_time().duration_since(UNIX_EPOCH).ok()?.as_secs();
        (difference == 0 && signature.len() == expected.len() && now < expires.parse().ok()?).then_some(path)
    }
}

impl HttpContext for SignedUrls {
    fn on_http_request_headers(&mut self, _: usize, _: bool) -> Action {
        let target = self.get_http_request_header(":path").unwrap_or_default();
        let Some(path) = self.verify(&target) else {
            self.send_http_response(403, vec![], Some(b"This link is not valid, or has expired.\n"));
            return Action::Pause;
        };
        self.set_http_request_header(":path", Some(path));
        Action::Continue
    }
}
