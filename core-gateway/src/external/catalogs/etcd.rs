//! Follows the keys with a prefix in etcd, over its JSON gateway: reads them all, and again when a watch tells of a
//! change.
//!
//! The gateway writes protobuf's JSON: a field with its default value is omitted, and 64-bit numbers are strings.

use super::server::{Secret, Server, field, lines, next};
use super::{CatalogListing, Entry, WatchEnd, at, endpoint};
use crate::external::fault::{Fault, FaultKind, redact};
use data_encoding::BASE64;
use http::{HeaderMap, HeaderValue, header};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(30);
/// All keys are read again after so long without news: perhaps the watch is dead.
const SILENCE: Duration = Duration::from_secs(60);
/// Changes that come together are one.
const GATHER: Duration = Duration::from_millis(200);
const PAGE_KEYS: usize = 500;
const PAGES_MAX: usize = 10;

#[derive(Debug, Deserialize)]
struct Range {
    header: Value,
    kvs: Option<Vec<Value>>,
    more: Option<bool>,
}

#[derive(Debug, Deserialize)]
struct Token {
    token: String,
}

/// What the keys that were read so far list.
#[derive(Debug, Default)]
struct Keys {
    entries: Vec<Entry>,
    warning: Option<String>,
}

impl Keys {
    fn add(&mut self, pair: &Value) {
        let value = bytes(&pair["value"]);
        // Some tools mark a folder with such a key.
        if value.is_empty() {
            return;
        }
        match entry(value) {
            Some(entry) => self.entries.push(entry),
            // The value is not quoted: it may be anything that the user may read.
            None => {
                let key = String::from_utf8_lossy(&bytes(&pair["key"])).into_owned();
                self.warning
                    .get_or_insert_with(|| format!("the value of `{key}` is not an address with a port"));
            }
        }
    }

    fn listed(self) -> CatalogListing {
        let fault = self.warning.map(|message| Fault::new(FaultKind::Partial, message));
        CatalogListing::new(self.entries, fault, "no key with this prefix has a value")
    }
}

fn bytes(value: &Value) -> Vec<u8> {
    value.as_str().and_then(|text| BASE64.decode(text.as_bytes()).ok()).unwrap_or_default()
}

fn number(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

/// The end of the keys with a prefix: the first one that is greater than all of them.
fn end_of(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    // No text ends with 0xff, which would have no successor.
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}

/// Reads a value: an endpoint, or JSON as gRPC's name resolver (`Addr`) and SkyDNS (`host` and `port`) write it.
fn entry(value: Vec<u8>) -> Option<Entry> {
    let text = atoll_process::text::decode(value).ok()?;
    let found = match serde_json::from_str::<Value>(&text) {
        Ok(Value::Object(written)) => match (written.get("Addr"), written.get("host"), written.get("port")) {
            (Some(address), ..) => endpoint(address.as_str()?),
            (None, Some(host), Some(port)) => at(host.as_str()?, u16::try_from(number(port)?).ok()?),
            _ => None,
        },
        _ => endpoint(text.trim()),
    };
    Some(Entry { endpoint: found?, weight: 1 })
}

/// Whether a message of a watch is a reason to read the keys again.
fn is_news(message: &Value) -> Result<bool, String> {
    let (result, error) = (&message["result"], &message["error"]);
    if number(&result["compact_revision"]).is_some_and(|revision| revision > 0) {
        return Ok(true);
    }
    if result["canceled"] == true || !error.is_null() {
        let reason = [&result["cancel_reason"], &error["message"], error].into_iter().find_map(Value::as_str);
        return Err(format!("etcd ends the watch: {}", reason.unwrap_or("it names no reason")));
    }
    Ok(result["events"].as_array().is_some_and(|events| !events.is_empty()))
}

pub(super) async fn follow(
    server: &Server,
    prefix: &str,
    user: &str,
    report: &(impl Fn(CatalogListing) + Sync),
) -> Result<!, WatchEnd> {
    loop {
        // A token lives for five minutes without use, so each round has its own.
        let (mut fields, token) = match &server.secret {
            Secret::Text(password) => {
                let login = Some(json!({ "name": user, "password": password }));
                let (_, Token { token }) =
                    server.read("/v3/auth/authenticate", HeaderMap::new(), login, WAIT).await?;
                (field(header::AUTHORIZATION.as_str(), &token)?, token)
            }
            _ => (HeaderMap::new(), String::new()),
        };
        // A member that is cut off from the others then ends the watch, instead of staying silent.
        fields.insert("grpc-metadata-hasleader", HeaderValue::from_static("true"));
        match read_and_watch(server, prefix, &fields, report).await {
            Err(WatchEnd::Failed(why)) => return Err(redact(&why, &token).into()),
            other => other?,
        }
        tokio::time::sleep(GATHER).await;
    }
}

/// Returns when the keys may have changed.
async fn read_and_watch(
    server: &Server,
    prefix: &str,
    fields: &HeaderMap,
    report: &(impl Fn(CatalogListing) + Sync),
) -> Result<(), WatchEnd> {
    let (keys, revision) = read_keys(server, prefix, fields).await?;
    report(keys.listed());
    let create = json!({ "create_request": {
        "key": BASE64.encode(prefix.as_bytes()),
        "range_end": BASE64.encode(&end_of(prefix)),
        "start_revision": revision.saturating_add(1).to_string(),
    } });
    let mut messages = lines(server.ask("/v3/watch", fields.clone(), Some(create), WAIT).await?);
    while let Some(message) = next::<Value>(&mut messages, SILENCE).await? {
        if is_news(&message)? {
            break;
        }
    }
    Ok(())
}

/// Reads all pages at one revision, and returns that too.
async fn read_keys(server: &Server, prefix: &str, fields: &HeaderMap) -> Result<(Keys, u64), WatchEnd> {
    let (mut keys, mut from, mut revision) = (Keys::default(), prefix.as_bytes().to_vec(), 0);
    for _ in 0..PAGES_MAX {
        let request = json!({
            "key": BASE64.encode(&from),
            "range_end": BASE64.encode(&end_of(prefix)),
            "limit": PAGE_KEYS.to_string(),
            "revision": revision.to_string(),
        });
        let (_, page) = server.read::<Range>("/v3/kv/range", fields.clone(), Some(request), WAIT).await?;
        // The header of a later page has the newest revision, not the one that was read.
        if revision == 0 {
            revision = number(&page.header["revision"]).ok_or_else(|| "etcd names no revision".to_owned())?;
        }
        let pairs = page.kvs.unwrap_or_default();
        pairs.iter().for_each(|pair| keys.add(pair));
        match pairs.last().filter(|_| page.more == Some(true)) {
            Some(last) => from = [bytes(&last["key"]), vec![0]].concat(),
            None => return Ok((keys, revision)),
        }
    }
    keys.warning = Some(format!("only the first {} keys with this prefix are read", PAGES_MAX * PAGE_KEYS));
    Ok((keys, revision))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_endpoints_in_the_usual_forms() {
        let read = |text: &str| entry(text.into()).map(|entry| entry.endpoint.to_string());
        assert_eq!(read("\u{feff}10.0.0.5:5432\r\n").as_deref(), Some("10.0.0.5:5432"));
        assert_eq!(read(r#"{"Op":0,"Addr":"10.0.0.5:50051"}"#).as_deref(), Some("10.0.0.5:50051"));
        assert_eq!(read(r#"{"host":"fd00::5","port":80}"#).as_deref(), Some("[fd00::5]:80"));
        assert_eq!(read(r#"{"host":"db","port":"80"}"#).as_deref(), Some("db:80"));
        for other in
            ["", "here", "{}", "[1]", r#"{"Addr":1}"#, r#"{"host":"a","port":70000}"#, "@file", "_a._tcp.b"]
        {
            assert_eq!(read(other), None, "{other}");
        }
        assert_eq!(end_of("/db/"), b"/db0");
    }

    #[test]
    fn a_bad_value_costs_no_other_and_is_not_quoted() {
        let pair = |key: &str, value: &str| json!({ "key": BASE64.encode(key.as_bytes()), "value": BASE64.encode(value.as_bytes()) });
        let mut keys = Keys::default();
        for pair in
            [json!({ "key": "L2RiLw==" }), Value::Null, pair("/db/password", "sesame"), pair("/db/1", "db:1")]
        {
            keys.add(&pair);
        }
        let expected = "db:1 Partial: the value of `/db/password` is not an address with a port";
        assert_eq!(keys.listed().summary(), expected);
    }

    #[test]
    fn events_and_compaction_are_news_and_other_ends_are_errors() {
        assert_eq!(is_news(&json!({ "result": { "header": {}, "created": true } })), Ok(false));
        assert_eq!(is_news(&json!({ "result": { "events": [], "compact_revision": "0" } })), Ok(false));
        // The type PUT is the default, and so omitted.
        assert_eq!(is_news(&json!({ "result": { "events": [{ "kv": {} }] } })), Ok(true));
        assert_eq!(is_news(&json!({ "result": { "canceled": true, "compact_revision": "7" } })), Ok(true));
        for end in [
            json!({ "result": { "created": true, "canceled": true, "cancel_reason": "no" } }),
            json!({ "error": { "grpc_code": 14, "message": "no" } }),
            json!({ "error": "no", "code": 14 }),
        ] {
            assert_eq!(is_news(&end), Err("etcd ends the watch: no".to_owned()));
        }
    }
}
