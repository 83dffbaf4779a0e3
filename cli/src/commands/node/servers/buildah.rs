//! Installs a current buildah. Those of the distributions lack much of today's Dockerfile syntax.

use super::step::{Journal, Step};
use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_bundle::Digest;
use atoll_host::BUILDAH_FOLDER;
use atoll_http_client::{Client, Limits};
use bytes::Bytes;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

const PACKAGES: &str = include_str!("../../../../../infra/package/builder.lock");
/// The folder in which a server without internet access finds the packages.
const OFFLINE_FOLDER: &str = "/var/cache/atoll";
const LIMITS: Limits = Limits { timeout: Duration::from_secs(600), body_bytes_max: 64 << 20 };
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Installs the pinned version, unless it is there.
pub(super) async fn install(journal: &mut Journal) -> Outcome {
    let folder = Path::new(BUILDAH_FOLDER);
    let rows =
        PACKAGES.lines().filter_map(|line| <[&str; 5]>::try_from(Vec::from_iter(line.split(' '))).ok());
    let rows: Vec<_> = rows.filter(|[processor, ..]| *processor == std::env::consts::ARCH).collect();
    if rows.is_empty() {
        return Err(Failure::failed("there is none for this processor"));
    }
    for [_, url, sha256, member, name] in rows {
        let (file, origin) = (folder.join(name), folder.join(format!("{name}.origin")));
        if file.exists() && std::fs::read_to_string(&origin).is_ok_and(|installed| installed == url) {
            continue;
        }
        let contents = match journal.is_dry_run {
            true => Vec::new(),
            false => extract(&fetch(url, sha256).await?, member)
                .map_err(|error| failure::io(format!("cannot unpack {url}"), &error))?,
        };
        journal.take([Step::write(file, contents, 0o755), Step::write(origin, url, 0o644)])?;
    }
    Ok(())
}

async fn fetch(url: &str, sha256: &str) -> Outcome<Bytes> {
    let copy = Path::new(OFFLINE_FOLDER).join(url.rsplit('/').next().unwrap_or_default());
    let (bytes, source) = match std::fs::read(&copy) {
        Ok(bytes) => (bytes.into(), copy.display().to_string()),
        Err(_) => {
            let failed = |why| {
                Failure::failed(format!(
                    "{url}: {why}; allow that download, or put the file into {OFFLINE_FOLDER}, and run this command again"
                ))
            };
            (download(url).await.map_err(failed)?, url.to_owned())
        }
    };
    match Digest::of(&bytes).to_string() == sha256 {
        true => Ok(bytes),
        false => Err(Failure::failed(format!("{source} does not have the SHA-256 {sha256}"))),
    }
}

async fn download(url: &str) -> Result<Bytes, String> {
    out::note(&format!("  download {url}"));
    let request = http::Request::get(url).body(Bytes::new()).map_err(|error| error.to_string())?;
    let client = Client::builder().redirects(5).retries(2).build();
    let response = client.fetch(request, LIMITS).await.map_err(|error| error.cause())?;
    if response.status().is_success() { Ok(response.into_body()) } else { Err(response.status().to_string()) }
}

/// Reads a file of a conda package: an uncompressed zip archive. In the pinned ones, the first zstd frame has the files.
fn extract(package: &[u8], member: &str) -> io::Result<Vec<u8>> {
    let start = package
        .windows(ZSTD_MAGIC.len())
        .position(|bytes| bytes == ZSTD_MAGIC)
        .ok_or(io::ErrorKind::InvalidData)?;
    let mut archive = tar::Archive::new(zstd::Decoder::new(&package[start..])?);
    for entry in archive.entries()? {
        let (mut entry, mut contents) = (entry?, Vec::new());
        if entry.path()? == Path::new(member) {
            return entry.read_to_end(&mut contents).map(|_| contents);
        }
    }
    Err(io::ErrorKind::NotFound.into())
}
