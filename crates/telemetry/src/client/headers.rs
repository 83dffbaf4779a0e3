//! The header fields by which a collector knows its client.

use atoll_process::text;
use atoll_wire::node::FetchSecretsRequest;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use http::header::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tonic::transport::Channel;

const FIELDS_MAX: usize = 16;
const FILE_BYTES_MAX: u64 = 64 << 10;
const CONTROL_TIMEOUT: Duration = Duration::from_secs(2);
/// These would change where a request goes, or where it ends.
const RESERVED: [&str; 7] =
    ["host", "content-length", "transfer-encoding", "connection", "upgrade", "te", "expect"];

/// Where the fields come from.
#[derive(Debug)]
pub(crate) enum Headers {
    None,
    File(PathBuf),
    /// Control gives the secret only for the endpoint that the service names.
    Secret {
        cluster: String,
        endpoint: String,
    },
}

impl Headers {
    /// Reads the fields; `None` if control does not give them now.
    pub(super) async fn read(&self, node_plane: &Channel) -> Result<Option<HeaderMap>, String> {
        match self {
            Self::None => Ok(Some(HeaderMap::new())),
            Self::File(path) => {
                let path = path.clone();
                tokio::task::spawn_blocking(move || read_file(&path))
                    .await
                    .map_err(|error| error.to_string())?
                    .map(Some)
            }
            Self::Secret { cluster, endpoint } => {
                let request = FetchSecretsRequest {
                    cluster: cluster.clone(),
                    instance: String::new(),
                    collector: endpoint.clone(),
                };
                let mut control = NodePlaneClient::new(node_plane.clone());
                let Ok(Ok(reply)) =
                    tokio::time::timeout(CONTROL_TIMEOUT, control.fetch_secrets(request)).await
                else {
                    return Ok(None);
                };
                let read = |(name, value): (String, Vec<u8>)| {
                    parse(&text::decode(value).unwrap_or_default())
                        .map_err(|why| format!("the secret `{name}` can't be used: {why}"))
                };
                reply.into_inner().values.pop_first().map(read).transpose()
            }
        }
    }
}

pub(super) fn read_file(path: &Path) -> Result<HeaderMap, String> {
    let read = text::read_file(path, FILE_BYTES_MAX)
        .map_err(|error| error.to_string())
        .and_then(|text| Ok(parse(&text)?));
    read.map_err(|why| format!("`telemetry.headers_file`: {} can't be used: {why}", path.display()))
}

/// Reads `name=value,name=value` with percent escapes, as in `OTEL_EXPORTER_OTLP_HEADERS`, or lines of `Name: value`.
/// Errors repeat nothing of the text, which is secret.
fn parse(text: &str) -> Result<HeaderMap, &'static str> {
    const FORM: &str = "write `name=value,name=value`, or a line `Name: value` for each field";
    let mut fields = HeaderMap::new();
    let mut add = |name: &str, value: &[u8]| {
        let name: HeaderName = name.trim().parse().map_err(|_| FORM)?;
        let mut value = HeaderValue::from_bytes(value).ok().filter(|value| !value.is_empty()).ok_or(FORM)?;
        value.set_sensitive(true);
        if RESERVED.contains(&name.as_str()) || fields.len() >= FIELDS_MAX {
            return Err("it may have 16 fields, and none about the connection, such as `Host`");
        }
        fields.append(name, value);
        Ok(())
    };
    for line in text.split(['\r', '\n']).map(str::trim).filter(|line| !line.starts_with('#')) {
        if let Some((name, value)) = line.split_once(':').filter(|(name, _)| !name.contains('=')) {
            add(name, value.trim().as_bytes())?;
            continue;
        }
        for pair in line.split(',').filter(|pair| !pair.trim().is_empty()) {
            let (name, value) = pair.split_once('=').ok_or(FORM)?;
            add(name, &percent_decode_str(value.trim()).collect::<Vec<u8>>())?;
        }
    }
    Ok(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_usual_forms_are_read() {
        for text in [
            "Authorization=Basic%20YTpi==, x-team = a:b,\n",
            "# ours\r\nAuthorization: Basic YTpi==\r\n\r\nX-Team:a:b",
        ] {
            let fields = parse(text).unwrap();
            assert_eq!(
                (fields.len(), fields["authorization"].as_bytes(), fields["x-team"].as_bytes()),
                (2, &b"Basic YTpi=="[..], &b"a:b"[..])
            );
        }
        for text in [
            "only-a-token",
            "dG9rZW4=",
            "a=b%0d%0ac: d",
            "Host: elsewhere",
            "content-length=0",
            &"a=b,".repeat(17),
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
