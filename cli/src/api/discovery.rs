//! Adds the control nodes that the API names to the context, so that the CLI follows a failover.

use super::endpoints::ENDPOINTS_MAX;
use crate::contexts::ContextsFile;
use atoll_api_types::nodes::CONTROL_NODES_HEADER;
use http::HeaderMap;
use std::net::SocketAddr;
use std::sync::Once;

/// One response is enough for a command.
static LEARNED: Once = Once::new();

/// The addresses are safe to try: the context's CA decides who gets the token.
pub(super) fn learn(context: &str, headers: &HeaderMap) {
    let Some(named) = headers.get(CONTROL_NODES_HEADER).and_then(|value| value.to_str().ok()) else { return };
    LEARNED.call_once(|| {
        let Ok(file) = ContextsFile::of_user() else { return };
        let known = file.read().ok().and_then(|mut contexts| contexts.contexts.remove(context));
        if known.is_some_and(|known| known.ca.is_some() && merged(&known.api, named) != known.api) {
            let _is_tried_again_next_time = file.change(|contexts| {
                contexts
                    .contexts
                    .get_mut(context)
                    .into_iter()
                    .for_each(|known| known.api = merged(&known.api, named));
                Ok(())
            });
        }
    });
}

/// Keeps the addresses that are there, since the user may know better ones. If there are too many, the oldest that the
/// API no longer names go.
fn merged(known: &str, named: &str) -> String {
    let is_address = |url: &&str| {
        url.strip_prefix("https://").is_some_and(|address| address.parse::<SocketAddr>().is_ok())
    };
    let named: Vec<&str> = named.split(',').filter(is_address).take(ENDPOINTS_MAX - 1).collect();
    let mut urls: Vec<&str> = known.split(',').collect();
    let new: Vec<&str> = named
        .iter()
        .copied()
        .filter(|url| urls.iter().all(|old| old.trim().trim_end_matches('/') != *url))
        .collect();
    urls.extend(new);
    while urls.len() > ENDPOINTS_MAX {
        let outdated = urls.iter().skip(1).position(|url| !named.contains(url));
        urls.remove(outdated.map_or(ENDPOINTS_MAX, |index| index + 1));
    }
    urls.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_control_nodes_are_added_within_the_limit() {
        let urls = |hosts: &[u8]| {
            Vec::from_iter(hosts.iter().map(|host| format!("https://192.0.2.{host}:7400"))).join(",")
        };
        assert_eq!(merged(&urls(&[1]), &urls(&[2, 1, 3])), urls(&[1, 2, 3]));
        assert_eq!(merged(&urls(&[1]), "http://192.0.2.9:7400,https://example.com:7400"), urls(&[1]));
        assert_eq!(
            merged(&urls(&[1, 2, 3, 4, 5, 6, 7, 8, 9]), &urls(&[2, 10])),
            urls(&[1, 2, 4, 5, 6, 7, 8, 9, 10])
        );
    }
}
