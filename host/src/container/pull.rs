//! Gets images from their registries.

use super::engine::{Engine, EngineError, request, stream_error};
use super::error::TransferError;
use atoll_bundle_replica::ProgressReporter;
use atoll_model::image::Image;
use bytes::{Buf, BytesMut};
use http::{HeaderValue, Method};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How often progress is reported.
const SAY_EVERY: Duration = Duration::from_secs(2);
/// If the engine reports nothing for this long, the pull has failed.
const SILENCE_MAX: Duration = Duration::from_secs(600);
/// How often the status changes while the engine reports nothing.
const SILENCE_SAID: Duration = Duration::from_secs(10);
/// Maximum length of one report, and maximum layers whose progress is counted.
const REPORT_BYTES_MAX: usize = 1 << 20;
const LAYERS_MAX: usize = 1_000;

/// Whether the engine has the image.
pub(super) async fn has(engine: &Engine, reference: &str) -> Result<bool, EngineError> {
    match engine.ask(Method::GET, &format!("/images/{reference}/json"), None).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Pulls an image.
pub(super) async fn pull(
    engine: &Engine,
    image: &Image,
    password: &str,
    say: &ProgressReporter,
) -> Result<(), TransferError> {
    say.send_replace(format!("it pulls the image {}", image.reference));
    let path = format!("/images/create?fromImage={}", image.reference.replace('+', "%2B"));
    let path = engine.versioned(&path).await?;
    let mut asked = request(Method::POST, &path, None);
    if !image.user.is_empty() {
        let signed = json!({ "username": image.user, "password": password }).to_string();
        let signed = data_encoding::BASE64URL.encode(signed.as_bytes());
        let mut value = HeaderValue::try_from(signed)?;
        value.set_sensitive(true);
        asked.headers_mut().insert("x-registry-auth", value);
    }
    let mut body = engine.send(asked).await?.into_body();
    let (mut progress, mut rest) = (Progress::default(), BytesMut::new());
    let (began, mut said, mut heard) = (Instant::now(), Instant::now(), Instant::now());
    loop {
        let Ok(next) = tokio::time::timeout(SILENCE_SAID, body.frame()).await else {
            if heard.elapsed() >= SILENCE_MAX {
                return Err(TransferError::Stalled);
            }
            // It unpacks what came. If nothing did, the registry may be out of reach: that is no progress.
            if !progress.layers.is_empty() {
                let (text, seconds) = (progress.said(), began.elapsed().as_secs());
                say.send_replace(format!("it pulls the image {}{text} ({seconds} s)", image.reference));
            }
            continue;
        };
        heard = Instant::now();
        let Some(frame) = next else { break };
        let frame = frame.map_err(|cause| TransferError::Interrupted(cause.into()))?;
        rest.extend_from_slice(frame.data_ref().map(AsRef::as_ref).unwrap_or_default());
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            progress.take(&rest.split_to(end)).map_err(TransferError::Reported)?;
            rest.advance(1);
        }
        if rest.len() > REPORT_BYTES_MAX {
            return Err(TransferError::ReportTooLong);
        }
        if said.elapsed() >= SAY_EVERY {
            said = Instant::now();
            say.send_replace(format!("it pulls the image {}{}", image.reference, progress.said()));
        }
    }
    progress.take(&rest).map_err(TransferError::Reported)?;
    say.send_replace(String::new());
    Ok(())
}

/// How much of each layer is there, and its size.
#[derive(Debug, Default)]
struct Progress {
    layers: BTreeMap<String, (u64, u64)>,
}

impl Progress {
    /// Reads a line of the engine's report. An error is what the engine says about a failure.
    fn take(&mut self, line: &[u8]) -> Result<(), String> {
        let said: Value = serde_json::from_slice(line).unwrap_or_default();
        if let Some(error) = stream_error(&said) {
            return Err(error);
        }
        let (detail, layer) = (&said["progressDetail"], said["id"].as_str().unwrap_or_default());
        // Zero is left out.
        let current = detail["current"].as_u64().unwrap_or(0);
        if let Some(total) = detail["total"].as_u64()
            && (self.layers.len() < LAYERS_MAX || self.layers.contains_key(layer))
        {
            self.layers.insert(layer.to_owned(), (current, total));
        }
        Ok(())
    }

    fn said(&self) -> String {
        let sum = |of: fn(&(u64, u64)) -> u64| self.layers.values().map(of).fold(0, u64::saturating_add);
        let (current, total) = (sum(|layer| layer.0), sum(|layer| layer.1));
        match total {
            0 => String::new(),
            _ => format!(": {} of {} MiB", current >> 20, total.div_ceil(1 << 20)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_that_of_all_layers() {
        let mut progress = Progress::default();
        assert_eq!(progress.said(), "");
        for line in [
            r#"{"status":"Downloading","id":"a","progressDetail":{"current":1048576,"total":3145728}}"#,
            r#"{"status":"Downloading","id":"b","progressDetail":{"current":2097152,"total":2097152}}"#,
            r#"{"status":"Pulling fs layer","id":"b","progressDetail":{}}"#,
            r#"{"status":"Downloading","id":"c","progressDetail":{"total":1048576}}"#,
            "nonsense",
        ] {
            progress.take(line.as_bytes()).unwrap();
        }
        assert_eq!(progress.said(), ": 3 of 6 MiB");
        let error = progress.take(br#"{"errorDetail":{},"error":"manifest unknown\n"}"#);
        assert_eq!(error, Err("manifest unknown".to_owned()));
    }
}
