//! The cookies of sign-ins and sessions.

/// Browsers drop cookies over 4,096 bytes.
pub(super) const COOKIE_BYTES_MAX: usize = 3_900;

/// Finds the value of a request's cookie by its name.
pub type CookieJar<'r> = &'r dyn Fn(&str) -> Option<Vec<u8>>;

/// A value that may need several cookies.
#[derive(Debug)]
pub(super) struct SplitCookie {
    pub(super) names: Vec<String>,
    /// Browsers send the cookies only there, so that they add nothing to other requests.
    pub(super) path: &'static str,
}

impl SplitCookie {
    /// The `Set-Cookie`s that replace the value, which is ASCII; `None` if it is too long.
    pub(super) fn set(&self, mut value: &str, lasts_ms: u64) -> Option<Vec<String>> {
        let fields = self.names.iter().map(|name| {
            let part;
            (part, value) = value.split_at(value.len().min(COOKIE_BYTES_MAX));
            set_cookie(name, part, self.path, if part.is_empty() { 0 } else { lasts_ms })
        });
        let fields = fields.collect();
        value.is_empty().then_some(fields)
    }

    /// The `Set-Cookie`s that remove the value.
    pub(super) fn clear(&self) -> Vec<String> {
        self.set("", 0).unwrap_or_default()
    }

    /// Empty if the request has none of the cookies.
    pub(super) fn read(&self, jar: CookieJar<'_>) -> Vec<u8> {
        self.names.iter().filter_map(|name| jar(name)).collect::<Vec<_>>().concat()
    }
}

pub(super) fn set_cookie(name: &str, value: &str, path: &str, lasts_ms: u64) -> String {
    format!("{name}={value}; Max-Age={}; Path={path}; Secure; HttpOnly; SameSite=Lax", lasts_ms / 1_000)
}
