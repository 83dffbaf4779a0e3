//! Finds the faults of rules that show without a look at the rest of the app. Fields have the manifest's names.

use super::{
    AccessRule, Adaptive, AuthRule, Claims, FilterRule, FirewallRule, JwtAuth, LimitRule, OidcAuth,
    Protection,
};
use crate::route::check::{Faults, check_headers, is_token, shown};
use crate::route::{HeaderChanges, RouteFault, RouteMatch};

const DAY_MS: u64 = 24 * 3_600_000;

impl Protection {
    /// Every fault of every rule.
    #[must_use]
    pub fn faults(&self) -> Vec<RouteFault> {
        fn each<R>(key: &str, rules: &[R], of: fn(&R) -> Vec<RouteFault>) -> Vec<RouteFault> {
            let numbered = rules
                .iter()
                .enumerate()
                .flat_map(|(i, rule)| of(rule).into_iter().map(move |fault| (i, fault)));
            numbered.map(|(i, (field, what))| (format!("{key}[{i}].{field}"), what)).collect()
        }
        let adaptive = self.adaptive.iter().flat_map(Adaptive::faults);
        [
            each("access", &self.access, AccessRule::faults),
            each("limits", &self.limits, LimitRule::faults),
            each("auth", &self.auth, AuthRule::faults),
            each("firewall", &self.firewall, FirewallRule::faults),
            each("filters", &self.filters, FilterRule::faults),
            adaptive.map(|(field, what)| (format!("adaptive.{field}"), what)).collect(),
        ]
        .concat()
    }
}

impl Faults {
    fn of_match(matched: &RouteMatch) -> Self {
        let mut faults = Self::default();
        matched.check(&mut faults);
        faults
    }

    fn unless(&mut self, is_right: bool, field: &str, what: &str) {
        if !is_right {
            self.add(field, what);
        }
    }
}

impl AccessRule {
    /// What is wrong with it.
    #[must_use]
    pub fn faults(&self) -> Vec<RouteFault> {
        let mut faults = Faults::of_match(&self.matched);
        let names_some = !self.allow.is_empty() || !self.deny.is_empty();
        faults.unless(names_some, "", "it names nobody: give it `allow` or `deny`");
        faults.0
    }
}

impl FilterRule {
    /// What is wrong with it.
    #[must_use]
    pub fn faults(&self) -> Vec<RouteFault> {
        let mut faults = Faults::of_match(&self.matched);
        let is_plain = self.name().chars().all(|char| char.is_alphanumeric() || " -_.()".contains(char));
        faults.unless(
            is_plain && (1..=100).contains(&self.name().len()),
            "wasm",
            "it is the path of one file, such as \"filter.wasm\"",
        );
        faults.unless(self.secrets.len() <= 8, "secrets", "a filter has at most 8 secrets");
        for (key, bytes) in
            [("request_body", self.request_body_bytes), ("response_body", self.response_body_bytes)]
        {
            faults.unless(
                bytes.is_none_or(|bytes| (1..=Self::BODY_BYTES_MAX).contains(&bytes)),
                key,
                "expected 1 byte to 1 MiB",
            );
        }
        let is_type = |kind: &String| {
            !kind.contains('*')
                && kind.split_once('/').is_some_and(|(main, sub)| is_token(main) && is_token(sub))
        };
        faults.unless(
            self.response_types.iter().all(is_type),
            "response_types",
            "expected media types such as \"text/html\"",
        );
        faults.unless(
            self.response_types.is_empty() || self.response_body_bytes.is_some(),
            "response_types",
            "it needs `response_body`",
        );
        faults.0
    }
}

impl LimitRule {
    /// What is wrong with it.
    #[must_use]
    pub fn faults(&self) -> Vec<RouteFault> {
        let mut faults = Faults::of_match(&self.matched);
        faults.unless(self.name.as_deref().is_none_or(is_quotable), "name", QUOTABLE);
        faults.unless(self.key.len() <= 4, "key", "a key has at most 4 parts");
        let has_prefix = self.ipv6_prefix.is_none_or(|bits| (1..=128).contains(&bits));
        faults.unless(has_prefix, "ipv6_prefix", "a prefix has 1 to 128 bits");
        let refill_s =
            u64::from(self.burst()) * u64::from(self.rate.period_s()) / u64::from(self.rate.count());
        let has_burst = self.burst() > 0 && refill_s <= 30 * DAY_MS / 1_000;
        faults.unless(
            has_burst,
            "burst",
            "a burst is at least 1, and at most what the rate gives in 30 days",
        );
        let has_tarpit = self.tarpit_ms.is_none_or(|ms| (1..=60_000).contains(&ms));
        faults.unless(has_tarpit, "tarpit", "a refusal is held back for 1ms to 60s");
        faults.0
    }
}

impl FirewallRule {
    /// What is wrong with it.
    #[must_use]
    pub fn faults(&self) -> Vec<RouteFault> {
        let mut faults = Faults::of_match(&self.matched);
        faults.unless((1..=4).contains(&self.paranoia), "paranoia", "the levels are 1 to 4");
        faults.unless((1..=10_000).contains(&self.threshold), "threshold", "a threshold is 1 to 10000");
        faults.unless(self.body_bytes <= 1 << 20, "body", "at most 1MiB of a body is inspected");
        faults.0
    }
}

impl Adaptive {
    /// What is wrong with it.
    #[must_use]
    pub fn faults(&self) -> Vec<RouteFault> {
        let mut faults = Faults::default();
        faults.unless(Self::LEARN_MS.contains(&self.learn_ms), "learn", "edges learn for 5s to 7d");
        faults.unless((2..=1_000).contains(&self.factor), "factor", "a factor is 2 to 1000");
        faults.unless(self.floor.count() >= self.floor.period_s(), "floor", "a flood has at least \"1/s\"");
        faults.0
    }
}

impl AuthRule {
    /// What is wrong with it.
    #[must_use]
    pub fn faults(&self) -> Vec<RouteFault> {
        let mut faults = Faults::of_match(&self.matched);
        match (self.open, self.methods().first()) {
            (false, None) => faults.add(
                "",
                "it names no way in: give it `basic`, `api_key`, `jwt`, `oidc`, `client_cert` or `forward`, or `open = true`",
            ),
            (true, Some(method)) => faults.add("open", format!("it lets everybody in, so `{method}` has no effect")),
            _ => {}
        }
        let realm = self.basic.as_ref().and_then(|basic| basic.realm.as_deref());
        faults.unless(realm.is_none_or(is_quotable), "basic.realm", QUOTABLE);
        let header = self.api_key.as_ref().and_then(|key| key.header.clone());
        check_fields("api_key.header", header.as_slice(), &mut faults);
        if let Some(jwt) = &self.jwt {
            jwt.check(&mut faults);
        }
        if let Some(oidc) = &self.oidc {
            oidc.check(&mut faults);
        }
        if let Some(forward) = &self.forward {
            let what = "both `oidc` and `forward` answer clients without credentials: choose one";
            faults.unless(self.oidc.is_none(), "forward", what);
            let is_path = |path: &str| path.starts_with('/') && is_url_text(path);
            faults.unless(
                forward.path.as_deref().is_none_or(is_path),
                "forward.path",
                "write a path such as \"/verify\"",
            );
            check_fields("forward.headers", &forward.headers, &mut faults);
        }
        faults.0
    }
}

impl JwtAuth {
    fn check(&self, faults: &mut Faults) {
        match &self.jwks {
            Some(url) => check_url("jwt.jwks", url, faults),
            None => check_url("jwt.issuer", &self.issuer, faults),
        }
        let what =
            "`audience` is missing: without it, tokens that the issuer made for others would be accepted";
        faults.unless(!self.audience.is_empty(), "jwt.audience", what);
        faults.unless(
            self.cookie.as_deref().is_none_or(is_token),
            "jwt.cookie",
            "that is no name of a cookie",
        );
        check_claims("jwt.claims", &self.claims, faults);
    }
}

impl OidcAuth {
    fn check(&self, faults: &mut Faults) {
        check_url("oidc.issuer", &self.issuer, faults);
        faults.unless(!self.client_id.is_empty(), "oidc.client_id", "`client_id` is empty");
        let lasts = self.session_ms.is_none_or(|ms| (5_000..=30 * DAY_MS).contains(&ms));
        faults.unless(lasts, "oidc.session", "a session lasts 5s to 30d");
        check_claims("oidc.claims", &self.claims, faults);
    }
}

fn check_claims(field: &str, claims: &Claims, faults: &mut Faults) {
    for (name, _) in claims.iter().filter(|(_, values)| values.is_empty()) {
        faults.add(field, format!("`{}` allows no value, so nobody would come in", shown(name)));
    }
}

fn check_fields(field: &str, names: &[String], faults: &mut Faults) {
    check_headers(field, &HeaderChanges { remove: names.to_vec(), ..HeaderChanges::default() }, faults);
}

/// Whoever can change the keys on their way can sign in as anybody. Only `atoll dev` reaches its own machine.
fn check_url(field: &str, url: &str, faults: &mut Faults) {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    let is_local = matches!(authority.split(':').next(), Some("localhost" | "127.0.0.1"));
    let is_secure = scheme == "https" || scheme == "http" && is_local;
    if !is_secure || authority.is_empty() || authority.contains('@') || !is_url_text(url) {
        faults.add(field, format!("`{}` is no URL such as \"https://id.example.com\"", shown(url)));
    }
}

fn is_url_text(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_graphic() && !b"#\"<>\\`".contains(&b))
}

const QUOTABLE: &str = "it goes into a header field: use 1 to 63 ASCII characters, without `\"` and `\\`";

fn is_quotable(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && text.bytes().all(|b| (b' '..=b'~').contains(&b) && !b"\"\\".contains(&b))
}
