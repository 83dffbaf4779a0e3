//! Gives the engine an image that a deploy brought as files: an OCI layout, sent as a tar archive.

use super::engine::{Engine, request, stream_error, whole};
use super::error::{ContainerError, TransferError};
use super::oci_index;
use super::pull::has;
use super::unpacking::within_disk;
use atoll_bundle::Hasher;
use atoll_http_client::Body;
use bytes::Bytes;
use http::{HeaderValue, Method, header};
use http_body_util::StreamBody;
use hyper::body::Frame;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const BLOCK: usize = 512;
const PIECE: usize = 64 << 10;
/// Queue capacity between the disk and the engine, in pieces.
const PIECES: usize = 8;
/// Maximum length of an index or a manifest.
const TEXT_BYTES_MAX: u64 = 4 << 20;
/// Maximum size of a file in an archive of the old format.
const FILE_BYTES_MAX: u64 = 0o77_777_777_777;

/// An image in a folder.
#[derive(Debug)]
struct Layout {
    folder: PathBuf,
    /// An index with this image alone, and without the name that the layout claims for it.
    index: Vec<u8>,
    /// The `manifest.json` of `docker save`. Docker's classic image store reads nothing else.
    docker_manifest: Vec<u8>,
    /// The digest of its configuration, by which engines know it: `sha256:…`.
    id: String,
    /// The digests of its contents, with their sizes.
    contents: Vec<(String, u64)>,
}

/// Loads the image in `folder`, unless the engine has it. Returns the engine's name for it.
pub(super) async fn load(engine: &Engine, folder: &Path, data_dir: &Path) -> Result<String, ContainerError> {
    let folder = folder.to_owned();
    let layout = tokio::task::spawn_blocking(move || read(folder)).await;
    let layout =
        layout.map_err(|_panicked| ContainerError::Panicked)?.map_err(ContainerError::InvalidLayout)?;
    if has(engine, &layout.id).await? {
        return Ok(layout.id);
    }
    within_disk(data_dir, upload(engine, layout)).await.map_err(ContainerError::Load)
}

async fn upload(engine: &Engine, layout: Layout) -> Result<String, TransferError> {
    let path = engine.versioned("/images/load?quiet=true").await?;
    let (pieces, body) = mpsc::channel(PIECES);
    let id = layout.id.clone();
    let writing = tokio::task::spawn_blocking(move || write(&layout, &pieces));
    let body = StreamBody::new(ReceiverStream::new(body));
    let mut request = request(Method::POST, &path, None).map(|_empty| Body::wrap(body));
    request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-tar"));
    let response = engine.send(request).await?;
    let report = whole(response).await.map_err(|cause| TransferError::Interrupted(cause.into()))?;
    writing.await.map_err(|_panicked| TransferError::Panicked)?;
    loaded(&report, &id).map_err(TransferError::Reported)
}

/// Reads the engine's answer: the name of the image, or an error.
fn loaded(said: &[u8], id: &str) -> Result<String, String> {
    for line in said.split(|byte| *byte == b'\n') {
        let line: Value = serde_json::from_slice(line).unwrap_or_default();
        if let Some(error) = stream_error(&line) {
            return Err(error);
        }
        let name = line["stream"].as_str().and_then(|text| text.strip_prefix("Loaded image"));
        if let Some(name) = name.and_then(|text| text.split_once(": ")) {
            return Ok(name.1.trim().to_owned());
        }
    }
    Ok(id.to_owned())
}

fn read(folder: PathBuf) -> Result<Layout, String> {
    let index = json_file(&folder.join("index.json"))?;
    let (image, manifest) =
        oci_index::only_image(&index, |digest| json_file(&content(&folder, hex(digest)?)))?;
    let own = json!({ "mediaType": image["mediaType"], "digest": image["digest"], "size": image["size"] });
    let config = hex(&manifest["config"]["digest"])?;
    let layers = manifest["layers"].as_array().into_iter().flatten().map(|layer| hex(&layer["digest"]));
    let mut digests = layers.collect::<Result<Vec<&str>, _>>()?;
    let layers: Vec<String> = digests.iter().copied().map(path_in_archive).collect();
    let docker_manifest = json!([{ "Config": path_in_archive(config), "RepoTags": null, "Layers": layers }]);
    digests.extend([config, hex(&image["digest"])?]);
    digests.sort_unstable();
    digests.dedup();
    let sized = |digest: &str| {
        let facts = fs::metadata(content(&folder, digest)).map_err(|cause| format!("{digest}: {cause}"))?;
        let is_file = facts.is_file() && facts.len() <= FILE_BYTES_MAX;
        // Who names somebody else's image must have what is in it.
        if is_file && hash(&content(&folder, digest)).map_err(|cause| format!("{digest}: {cause}"))? != digest
        {
            return Err(format!("{digest} has other contents"));
        }
        if is_file { Ok((digest.to_owned(), facts.len())) } else { Err(format!("{digest} is no file")) }
    };
    Ok(Layout {
        contents: digests.into_iter().map(sized).collect::<Result<_, String>>()?,
        id: format!("sha256:{config}"),
        docker_manifest: docker_manifest.to_string().into_bytes(),
        index: json!({ "schemaVersion": 2, "manifests": [own] }).to_string().into_bytes(),
        folder,
    })
}

fn hash(path: &Path) -> io::Result<String> {
    let (mut file, mut hasher, mut piece) = (File::open(path)?, Hasher::new(), vec![0; PIECE]);
    loop {
        match file.read(&mut piece)? {
            0 => return Ok(hasher.finish().to_string()),
            count => hasher.update(&piece[..count]),
        }
    }
}

fn json_file(path: &Path) -> Result<Value, String> {
    let mut text = Vec::new();
    let read = File::open(path).and_then(|file| file.take(TEXT_BYTES_MAX).read_to_end(&mut text));
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    read.map_err(|cause| format!("{name}: {cause}"))?;
    serde_json::from_slice(&text).map_err(|cause| format!("{name}: {cause}"))
}

fn hex(digest: &Value) -> Result<&str, String> {
    let hex = digest.as_str().and_then(|text| text.strip_prefix("sha256:"));
    let is_hex = |text: &&str| text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    hex.filter(is_hex).ok_or_else(|| format!("{digest} is no SHA-256"))
}

fn content(folder: &Path, digest: &str) -> PathBuf {
    folder.join(path_in_archive(digest))
}

fn path_in_archive(digest: &str) -> String {
    format!("blobs/sha256/{digest}")
}

type Pieces = mpsc::Sender<io::Result<Frame<Bytes>>>;

/// Sends the archive. Blocks. An error ends the request, so that the engine takes nothing half.
fn write(layout: &Layout, pieces: &Pieces) {
    if let Err(cause) = try_write(layout, pieces) {
        // The engine's answer says why, if it ended the request.
        let _gone = pieces.blocking_send(Err(cause));
    }
}

fn try_write(layout: &Layout, pieces: &Pieces) -> io::Result<()> {
    let version = br#"{"imageLayoutVersion":"1.0.0"}"#;
    let texts = [
        ("oci-layout", version.as_slice()),
        ("index.json", &layout.index),
        ("manifest.json", &layout.docker_manifest),
    ];
    for (name, text) in texts {
        send(pieces, header(name, text.len() as u64))?;
        send(pieces, text.to_vec())?;
        send(pieces, padding(text.len() as u64))?;
    }
    for (digest, size) in &layout.contents {
        send(pieces, header(&path_in_archive(digest), *size))?;
        let mut file = File::open(content(&layout.folder, digest))?.take(*size);
        let mut sent = 0;
        loop {
            let mut piece = vec![0; PIECE];
            let count = file.read(&mut piece)?;
            if count == 0 {
                break;
            }
            piece.truncate(count);
            sent += count as u64;
            send(pieces, piece)?;
        }
        if sent != *size {
            return Err(io::Error::other("a file has changed"));
        }
        send(pieces, padding(*size))?;
    }
    send(pieces, vec![0; 2 * BLOCK])
}

fn send(pieces: &Pieces, piece: Vec<u8>) -> io::Result<()> {
    if piece.is_empty() {
        return Ok(());
    }
    let sent = pieces.blocking_send(Ok(Frame::data(piece.into())));
    sent.map_err(|_| io::Error::new(io::ErrorKind::BrokenPipe, "the engine has ended the request"))
}

/// The head of a file in an archive (POSIX `ustar`).
fn header(name: &str, size: u64) -> Vec<u8> {
    let mut block = vec![0; BLOCK];
    let mut put = |at: usize, text: &[u8]| block[at..at + text.len()].copy_from_slice(text);
    put(0, name.as_bytes());
    put(100, b"0000644\0");
    put(108, b"0000000\0");
    put(116, b"0000000\0");
    put(124, format!("{size:011o}\0").as_bytes());
    put(136, b"00000000000\0");
    // The checksum is that of a head with spaces in its place.
    put(148, b"        ");
    put(156, b"0");
    put(257, b"ustar\x0000");
    let sum: u32 = block.iter().map(|byte| u32::from(*byte)).sum();
    block[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    block
}

/// Files end at whole blocks.
fn padding(size: u64) -> Vec<u8> {
    let rest = usize::try_from(size % BLOCK as u64).unwrap_or_default();
    vec![0; (BLOCK - rest) % BLOCK]
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    /// Writes an image, and returns the digests of its configuration and its manifest.
    fn layout(folder: &Path, name: &str) -> (String, String) {
        let blobs = folder.join("blobs/sha256");
        fs::create_dir_all(&blobs).unwrap();
        let put = |text: &str| {
            let mut hasher = Hasher::new();
            hasher.update(text.as_bytes());
            let digest = hasher.finish().to_string();
            fs::write(blobs.join(&digest), text).unwrap();
            digest
        };
        let config = put("{}");
        let layers = ["b", "a", "b"].map(|text| json!({ "digest": format!("sha256:{}", put(text)) }));
        let manifest = json!({ "config": { "digest": format!("sha256:{config}") }, "layers": layers });
        let digest = put(&manifest.to_string());
        let image =
            json!({ "mediaType": "m", "digest": format!("sha256:{digest}"), "size": 1, "annotations": name });
        fs::write(folder.join("index.json"), json!({ "manifests": [image] }).to_string()).unwrap();
        (config, digest)
    }

    #[test]
    fn an_image_comes_without_the_name_that_it_claims() {
        let folder = tempfile::tempdir().unwrap();
        assert!(read(folder.path().to_owned()).unwrap_err().contains("index.json"));
        let (config, image) = layout(folder.path(), "a.b/victim");
        let read = read(folder.path().to_owned()).unwrap();
        assert_eq!((read.id.clone(), read.contents.len()), (format!("sha256:{config}"), 4));
        assert!(!String::from_utf8_lossy(&read.index).contains("victim"));
        let (pieces, mut sent) = mpsc::channel(1_000);
        write(&read, &pieces);
        drop(pieces);
        let mut archive = Vec::new();
        while let Some(piece) = sent.blocking_recv() {
            archive.extend_from_slice(&piece.unwrap().into_data().unwrap());
        }
        let path = folder.path().join("x.tar");
        fs::write(&path, archive).unwrap();
        let listed = Command::new("tar").arg("-tf").arg(&path).output().unwrap();
        let listed = String::from_utf8(listed.stdout).unwrap();
        assert_eq!(listed.lines().next(), Some("oci-layout"));
        assert!(listed.contains(&format!("blobs/sha256/{image}")), "{listed}");
        let member =
            |name: &str| Command::new("tar").arg("-xOf").arg(&path).arg(name).output().unwrap().stdout;
        let for_docker: Value = serde_json::from_slice(&member("manifest.json")).unwrap();
        let named = for_docker[0]["Layers"].as_array().unwrap().iter().chain([&for_docker[0]["Config"]]);
        assert_eq!(named.flat_map(|name| member(name.as_str().unwrap())).collect::<Vec<u8>>(), b"bab{}");
        fs::write(content(folder.path(), &config), "[]").unwrap();
        assert!(super::read(folder.path().to_owned()).unwrap_err().contains("other contents"));
    }

    #[test]
    fn the_engine_names_what_it_has_loaded() {
        let said = |text: &str| loaded(text.as_bytes(), "id");
        assert_eq!(said("{\"stream\":\"Loaded image: a.b/c\\n\"}"), Ok("a.b/c".to_owned()));
        assert_eq!(said("{\"stream\":\"Loaded image ID: sha256:ab\\n\"}"), Ok("sha256:ab".to_owned()));
        assert_eq!(said("{}"), Ok("id".to_owned()));
        assert_eq!(said("{\"error\":\"no space\"}"), Err("no space".to_owned()));
    }
}
