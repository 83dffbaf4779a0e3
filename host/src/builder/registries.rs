//! The sources from which a build may take images: containers-policy.json(5) and containers-registries.conf(5).

use serde_json::{Value, json};
use std::path::PathBuf;
use std::{fs, io};

/// The operator's list of trusted registries and signatures.
const HOST_POLICY: &str = "/etc/containers/policy.json";

/// Returns the policy of a build.
pub(super) fn read_policy() -> io::Result<Value> {
    let host_policy = match fs::read(HOST_POLICY) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Value::Null),
        bytes => bytes.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
    };
    Ok(policy(&host_policy.map_err(|error| io::Error::other(format!("{HOST_POLICY}: {error}")))?))
}

/// Allows images from registries, as far as the host's policy does, and those in the app's own store.
fn policy(host_policy: &Value) -> Value {
    let any = json!([{ "type": "insecureAcceptAnything" }]);
    let mut registries = host_policy["transports"]["docker"].as_object().cloned().unwrap_or_default();
    registries.entry("").or_insert_with(|| host_policy.get("default").unwrap_or(&any).clone());
    json!({
        "default": [{ "type": "reject" }],
        "transports": { "docker": registries, "containers-storage": { "": any } },
    })
}

/// The files with which a policy checks signatures. They are its only values that are absolute paths.
pub(super) fn public_keys(policy: &Value) -> Vec<PathBuf> {
    match policy {
        Value::String(path) if path.starts_with('/') => vec![path.into()],
        Value::Array(values) => values.iter().flat_map(public_keys).collect(),
        Value::Object(fields) => fields.values().flat_map(public_keys).collect(),
        _ => Vec::new(),
    }
}

pub(super) fn configuration(mirror: Option<&str>) -> String {
    let mut text = "unqualified-search-registries = [\"docker.io\"]\n".to_owned();
    if let Some(mirror) = mirror {
        // Its certificate is not for the name by which the job reaches this machine.
        let own_port = ["localhost:", "127.0.0.1:"].iter().find_map(|host| mirror.strip_prefix(host));
        let location = own_port.map_or_else(|| mirror.to_owned(), |rest| format!("host.internal:{rest}"));
        let insecure = own_port.is_some();
        text += &format!(
            "[[registry]]\nprefix = \"docker.io\"\nlocation = {location:?}\ninsecure = {insecure}\n"
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_s_policy_applies_to_registries_only() {
        let [accept, reject] = ["insecureAcceptAnything", "reject"].map(|kind| json!([{ "type": kind }]));
        let transports = json!({ "docker": { "quay.io": accept }, "docker-daemon": { "": accept } });
        assert_eq!(
            policy(&json!({ "default": reject, "transports": transports }))["transports"],
            json!({ "docker": { "": reject, "quay.io": accept }, "containers-storage": { "": accept } })
        );
        for host_policy in [Value::Null, json!({ "default": accept })] {
            let policy = policy(&host_policy);
            assert_eq!((&policy["default"], &policy["transports"]["docker"][""]), (&reject, &accept));
        }
    }
}
