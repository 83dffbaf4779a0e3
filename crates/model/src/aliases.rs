//! Further DNS names of services, which resolve within their app (decision 124).

use crate::names::is_hostname;
use std::net::IpAddr;

/// Maximum aliases of an app. The revision of each of its services has them all.
pub const ALIASES_MAX: usize = 128;

/// The reason why a name can't be an alias, if there is one.
#[must_use]
pub fn fault(alias: &str) -> Option<&'static str> {
    if !is_hostname(alias) || alias.contains(|char: char| char.is_ascii_uppercase()) {
        return Some("expected up to 63 lower-case letters, digits, `-`, `_` and `.`, such as \"my_db\"");
    }
    if alias.parse::<IpAddr>().is_ok() || alias.rsplit('.').next() == Some("localhost") {
        return Some("programs resolve an address and `localhost` by themselves: choose another name");
    }
    let is_reserved =
        alias.strip_suffix(".internal").is_some_and(|rest| rest == "host" || rest.contains('.'));
    is_reserved
        .then_some("`SERVICE.APP.internal` and `host.internal` are the platform's: choose another name")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_is_a_name_that_reaches_the_name_server() {
        for alias in ["db", "my_db", "pg.local", "shop.example.com", "db.internal", "1st"] {
            assert_eq!(fault(alias), None, "{alias}");
        }
        let long = "a".repeat(64);
        for alias in ["", "Db", "a b", "a.", "*.a", &long, "10.0.0.1", "localhost", "a.localhost"] {
            assert!(fault(alias).is_some(), "{alias}");
        }
        assert!(fault("db.shop.internal").is_some() && fault("host.internal").is_some());
    }
}
