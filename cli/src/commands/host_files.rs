//! Puts the content of files that `[[host]]` names in the place of their paths.

use atoll_manifest::{Manifest, ManifestError};
use atoll_model::route::BODY_BYTES_MAX;
use atoll_model::tls::CLIENT_CA_BYTES_MAX;
use atoll_os::text;
use std::io::{self, Read as _};
use std::path::Path;

/// Reads the CAs of clients and the pages of routes. Returns the mistakes.
pub(super) fn read(manifest: &mut Manifest) -> Vec<ManifestError> {
    let mut errors = read_client_cas(manifest);
    errors.extend(read_pages(manifest));
    errors
}

fn read_client_cas(manifest: &mut Manifest) -> Vec<ManifestError> {
    let mut errors = Vec::new();
    for number in 0..manifest.hosts.len() {
        let client = manifest.hosts[number].tls.as_ref().and_then(|tls| tls.client.as_ref());
        let Some(client) = client.filter(|client| client.is_path()) else { continue };
        match read_client_ca(&manifest.folder.join(&client.ca)) {
            Ok(pem) => {
                let tls = manifest.hosts[number].tls.as_mut();
                if let Some(client) = tls.and_then(|tls| tls.client.as_mut()) {
                    client.ca = pem;
                }
            }
            Err(error) => {
                let what = format!("can't read `{}`: {error}", client.ca);
                errors.push(ManifestError {
                    key: "host.tls.client.ca".to_owned(),
                    ..manifest.host_error(number, what)
                });
            }
        }
    }
    errors
}

fn read_pages(manifest: &mut Manifest) -> Vec<ManifestError> {
    let mut errors = Vec::new();
    for named in std::mem::take(&mut manifest.route_files) {
        let route = manifest.hosts.get_mut(named.host).and_then(|host| host.routes.get_mut(named.route));
        match (read_text(&manifest.folder.join(&named.path), BODY_BYTES_MAX), route) {
            (Ok(page), Some(route)) => match &named.status {
                Some(status) => drop(route.errors.insert(status.clone(), page)),
                None => route.respond.iter_mut().for_each(|respond| respond.body.clone_from(&page)),
            },
            (Ok(_), None) => {}
            (Err(error), _) => errors.push(ManifestError {
                file: manifest.file.clone(),
                position: named.position,
                key: named.key,
                what: format!("can't read `{}`: {error}", named.path),
            }),
        }
    }
    errors
}

fn read_bytes(path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > bytes_max {
        return Err(io::Error::other(format!("it has more than {} KiB", bytes_max / 1024)));
    }
    Ok(bytes)
}

fn read_text(path: &Path, bytes_max: usize) -> io::Result<String> {
    text::decode(read_bytes(path, bytes_max)?).map_err(io::Error::other)
}

/// Reads a PEM file. For a binary one, the error says how to convert it.
pub(super) fn read_pem(path: &Path, bytes_max: usize) -> io::Result<String> {
    atoll_identity::pem::text(&read_bytes(path, bytes_max)?).map_err(io::Error::other)
}

fn read_client_ca(path: &Path) -> io::Result<String> {
    let pem = read_pem(path, CLIENT_CA_BYTES_MAX)?;
    if pem.contains("-----BEGIN ") {
        Ok(pem)
    } else {
        Err(io::Error::other("it holds no PEM, which has a line `-----BEGIN CERTIFICATE-----`"))
    }
}
