//! What the engine knows of the Core Rule Set: its variables, and where its defaults don't suit a platform for APIs.

use std::ops::RangeInclusive;

use crate::Tuning;
use crate::rule::operator::Operator;
use crate::rule::{Link, Rule, Selector, Target};
use crate::text::Text;
use crate::variables::Collection;

pub(crate) const CORE_RULES: RangeInclusive<u32> = 900_000..=999_999;
/// Compare the score with the threshold, and find nothing themselves.
pub(crate) const JUDGING_RULES: RangeInclusive<u32> = 949_110..=949_111;
/// About the form of a request. They often match beside the rule that names the attack.
pub(crate) const PROTOCOL_RULES: RangeInclusive<u32> = 920_000..=920_999;
/// Denies every request unless `crs-setup.conf` came before it.
pub(crate) const SETUP_CHECK_RULE: u32 = 901_001;
const RESTRICTED_HEADERS_RULE: u32 = 901_165;
const LOCAL_FILE_RULE: u32 = 930_120;
const SEVEN_BIT_TAG_RULE: u32 = 941_310;

const THRESHOLD: &str = "inbound_anomaly_score_threshold";
/// Of version 3, and of version 4.
const PARANOIA: [&str; 4] =
    ["paranoia_level", "executing_paranoia_level", "blocking_paranoia_level", "detection_paranoia_level"];

/// Variables that are set before the first rule. The Core Rule Set leaves them alone; `crs-setup.conf` may not.
pub(crate) fn presets(tuning: &Tuning<'_>, media_type: &str) -> impl Iterator<Item = (&'static str, Text)> {
    let presets = [
        (THRESHOLD, Text::decimal(tuning.threshold.max(1).into())),
        ("allowed_methods", Text::new(b"GET HEAD POST OPTIONS PUT PATCH DELETE QUERY CONNECT")),
        ("allowed_http_versions", Text::new(b"HTTP/1.0 HTTP/1.1 HTTP/2.0 HTTP/3.0")),
        ("allowed_request_content_type", Text::new(["|", media_type, "|"].concat().as_bytes())),
    ];
    presets.into_iter().chain(PARANOIA.map(|name| (name, Text::decimal(tuning.paranoia.clamp(1, 4).into()))))
}

/// Whether a variable belongs to the tuning, so that no rule may set it.
pub(crate) fn is_tuned(name: &str) -> bool {
    name == THRESHOLD || PARANOIA.contains(&name)
}

/// The paranoia level whose score a variable holds.
pub(crate) fn score_level(name: &str) -> Option<u8> {
    name.trim_start_matches("inbound_").strip_prefix("anomaly_score_pl")?.parse().ok()
}

/// Allows header fields that ordinary clients send. Compressed bodies are a matter of `Limit::Compressed`.
pub(crate) fn amend(rule: u32, value: &str) -> String {
    if rule != RESTRICTED_HEADERS_RULE {
        return value.into();
    }
    let allowed = ["/expect/", "/content-range/", "/accept-charset/", "/content-encoding/"];
    value.split(' ').filter(|field| !allowed.contains(field)).collect::<Vec<_>>().join(" ")
}

/// Gives rules a second link, which spares values that they are known to take for attacks.
pub(crate) fn spare_harmless(rule: &mut Rule) {
    let is_suspect: fn(&[u8]) -> bool = match rule.id {
        // Version 3 takes the bytes 0xbc and 0xbe for `<` and `>`, and so most Russian or Japanese sentences for a script.
        // Version 4 has a second link against that.
        SEVEN_BIT_TAG_RULE => |value| str::from_utf8(value).is_err(),
        // It finds the file `.profile` in the scope `userinfo.profile`, and so blocks every sign-in with Google.
        LOCAL_FILE_RULE => |value| !are_google_scopes(value),
        _ => return,
    };
    if let [only] = &mut rule.links[..] {
        let assignments = std::mem::take(&mut only.assignments);
        rule.links.push(Link {
            targets: vec![Target {
                collection: Collection::Matches,
                selector: Selector::All,
                counts: false,
                slots: Vec::new(),
            }],
            operator: Operator::Check(is_suspect),
            assignments,
            ..Link::default()
        });
    }
}

/// Whether a value has OAuth scopes of Google, and nothing else. The rule has normalized it as a path: `//` is `/`.
fn are_google_scopes(value: &[u8]) -> bool {
    let is_word =
        |word: &[u8]| !word.is_empty() && word.iter().all(|b| b.is_ascii_lowercase() || b"-_".contains(b));
    value.split(|byte| *byte == b' ').all(|scope| {
        match scope.strip_prefix(b"https:/www.googleapis.com/auth/") {
            Some(name) => name.split(|byte| *byte == b'.').all(is_word),
            None => matches!(scope, b"openid" | b"email" | b"profile"),
        }
    })
}
