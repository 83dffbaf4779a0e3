//! Assigns each visitor to `a` or `b`, keeps that in a cookie, and tells the app in `X-Variant`. The configuration is
//! the percentage for `b`.

use proxy_wasm::hostcalls::{define_metric, increment_metric};
use proxy_wasm::traits::{Context, HttpContext, RootContext};
use proxy_wasm::types::{Action, ContextType, LogLevel, MetricType};

const VARIANTS: [&str; 2] = ["a", "b"];

proxy_wasm::main! {{
    proxy_wasm::set_log_level(LogLevel::Info);
    proxy_wasm::set_root_context(|_| Box::<Experiment>::default());
}}

#[derive(Clone, Default)]
struct Experiment {
    percent: u16,
    /// The metrics that count new visitors.
    assigned: [u32; 2],
    new_variant: Option<usize>,
}

impl Context for Experiment {}

impl RootContext for Experiment {
    fn on_configure(&mut self, _: usize) -> bool {
        let text = String::from_utf8(self.get_plugin_configuration().unwrap_or_default()).unwrap_or_default();
        let Ok(percent @ 0..=100) = text.trim().parse() else {
            log::error!("expected a percentage, found `{text}`");
            return false;
        };
        self.percent = percent;
        self.assigned = VARIANTS.map(|variant| {
            define_metric(MetricType::Counter, &format!("assigned_{variant}")).unwrap_or_default()
        });
        true
    }

    fn create_http_context(&self, _: u32) -> Option<Box<dyn HttpContext>> {
        Some(Box::new(self.clone()))
    }

    fn get_type(&self) -> Option<ContextType> {
        Some(ContextType::HttpContext)
    }
}

impl Experiment {
    fn assign(&mut self) -> usize {
        // The request's id is random.
        let hash =
            hmac_sha256::Hash::hash(&self.get_http_request_header_bytes("x-request-id").unwrap_or_default());
        let variant = usize::from(u16::from_le_bytes([hash[0], hash[1]]) % 100 < self.percent);
        increment_metric(self.assigned[variant], 1).ok();
        *self.new_variant.insert(variant)
    }
}

impl HttpContext for Experiment {
    fn on_http_request_headers(&mut self, _: usize, _: bool) -> Action {
        let cookies = self.get_http_request_header_bytes("cookie").unwrap_or_default();
        let known = cookies
            .split(|byte| *byte == b';')
            .find_map(|cookie| cookie.trim_ascii().strip_prefix(b"variant="));
        let variant =
            VARIANTS.iter().position(|name| known == Some(name.as_bytes())).unwrap_or_else(|| self.assign());
        self.set_http_request_header("x-variant", Some(VARIANTS[variant]));
        Action::Continue
    }

    fn on_http_response_headers(&mut self, _: usize, _: bool) -> Action {
        if let Some(variant) = self.new_variant {
            let cookie =
                format!("variant={}; Path=/; Max-Age=2592000; Secure; SameSite=Lax", VARIANTS[variant]);
            self.add_http_response_header("set-cookie", &cookie);
        }
        Action::Continue
    }
}
