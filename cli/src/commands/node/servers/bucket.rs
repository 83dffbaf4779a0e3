//! The bucket of `atoll setup --backups` and `--restore`.

use crate::api::Api;
use crate::args::BucketArgs;
use crate::commands::platform::{self, recovery};
use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_api_types::settings::SettingsPatch;
use atoll_control::BackupsConfig;
use atoll_node::config::NodeConfig;
use serde_json::{Map, Value, json};
use std::path::Path;

const KEY_BYTES_MAX: u64 = 4_096;

impl BucketArgs {
    /// The settings that these options stand for; `None` without a bucket.
    pub(super) fn config(&self) -> Outcome<Option<BackupsConfig>> {
        let Some(url) = self.backups.as_ref().or(self.restore.as_ref()) else { return Ok(None) };
        let (bucket, prefix) = split(url).ok_or_else(|| {
            Failure::usage(format!("`{}` is not a bucket", out::harmless(url)))
                .fix("write s3://BUCKET or s3://BUCKET/PREFIX, and name the store's URL with --s3-endpoint")
        })?;
        let of_aws = || {
            format!(
                "https://s3.{}amazonaws.com",
                self.s3_region.as_ref().map(|region| format!("{region}.")).unwrap_or_default()
            )
        };
        let keys = [
            ("endpoint", json!(self.s3_endpoint.clone().unwrap_or_else(of_aws))),
            ("bucket", json!(bucket)),
            ("prefix", json!(prefix)),
            ("region", json!(self.s3_region)),
            ("credentials_file", json!(self.s3_credentials.as_deref().map(Path::to_string_lossy))),
            ("ca", json!(self.s3_ca.as_deref().map(Path::to_string_lossy))),
        ];
        // The others get their defaults.
        let s3 = Value::from_iter(keys.into_iter().filter(|(_, value)| !value.is_null()));
        serde_json::from_value(json!({ "s3": s3 })).map_err(|error| Failure::usage(error.to_string()))
    }
}

fn split(url: &str) -> Option<(&str, Option<&str>)> {
    let path = url.trim().strip_prefix("s3://")?.trim_end_matches('/');
    let (bucket, prefix) =
        path.split_once('/').map_or((path, None), |(bucket, prefix)| (bucket, Some(prefix)));
    let is_name = bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    (is_name && path.split('/').all(|part| !matches!(part, "" | "." | ".."))).then_some((bucket, prefix))
}

/// The section `backups` for the platform's stored settings.
pub(super) fn settings(bucket: &BackupsConfig) -> Outcome<Map<String, Value>> {
    platform::with_contents(Map::from_iter([("backups".to_owned(), json!(bucket))]))
}

fn with_key_of(node: &NodeConfig, bucket: &BackupsConfig) -> BackupsConfig {
    BackupsConfig {
        key_file: node.control.backups.as_ref().and_then(|own| own.key_file.clone()),
        ..bucket.clone()
    }
}

/// Fails unless this server can write to the bucket, and its key is that of any backups there.
pub(super) async fn probe(node: &NodeConfig, bucket: &BackupsConfig) -> Outcome {
    let result = atoll_control::recovery::probe(&with_key_of(node, bucket), &node.data_dir).await;
    result.map_err(|cause| Failure::failed(out::harmless(&cause)).place("--backups"))
}

/// Makes the running platform use the bucket, and waits for control's first backup. Returns the recovery key.
pub(super) async fn enable(
    api: &Api,
    node: &NodeConfig,
    bucket: &BackupsConfig,
    confirm: bool,
) -> Outcome<String> {
    out::note("setting the bucket for backups…");
    platform::apply(
        api,
        &SettingsPatch { set: settings(bucket)?, reset: vec!["backups".to_owned()], confirm },
    )
    .await?;
    if !recovery::back_up_control(api).await?.volumes.is_empty() {
        out::note("note: the volumes follow in the background; `atoll platform backup` waits for them");
    }
    // Another node may lead, and this one's key must be the same.
    probe(node, bucket).await?;
    read_key(&with_key_of(node, bucket).key_path(&node.data_dir))
}

pub(super) fn read_key(path: &Path) -> Outcome<String> {
    let text = atoll_process::text::read_file(path, KEY_BYTES_MAX);
    text.map(|key| key.trim().to_owned())
        .map_err(|error| failure::io(format!("cannot read {}", path.display()), &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_a_bucket_and_perhaps_a_prefix() {
        assert_eq!(
            [split("s3://acme/"), split("s3://acme/a/b/")],
            [Some(("acme", None)), Some(("acme", Some("a/b")))]
        );
        for wrong in [
            "",
            "acme",
            "s3://",
            "s3:///a",
            "https://s3.example.com/acme",
            "s3://store:9000/acme",
            "s3://acme/../b",
        ] {
            assert_eq!(split(wrong), None, "{wrong}");
        }
    }
}
