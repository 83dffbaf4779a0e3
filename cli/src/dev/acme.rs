//! `atoll dev --acme`: a CA on this machine that validates domains as Let's Encrypt does.
//!
//! The CA is Pebble, Let's Encrypt's own test server. Its DNS server leads every name to this machine. Both are programs
//! of the package `pebble`.

use super::https;
use super::layout::AcmeAddresses;
use super::layout::Layout;
use super::settings::Settings;
use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_control::AcmeConfig;
use atoll_process::files;
use rcgen::{CertificateParams, KeyPair};
use serde_json::json;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::time::Instant;

const CA: &str = "pebble";
const DNS: &str = "pebble-challtestsrv";
/// Tells [`super::leftovers`] to which data folder a process belongs.
pub(super) const DATA_VARIABLE: &str = "ATOLL_DEV_DATA";
/// The same lifetime as Let's Encrypt's certificates have.
const CERTIFICATE_S: u64 = 90 * 24 * 3_600;
/// How long the CA may take to answer. It makes RSA keys first.
const START_WAIT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(50);
/// The name in the certificate of the CA's directory.
const NAME: &str = "localhost";

/// The running CA. Its processes end when it is dropped.
#[derive(Debug)]
pub(super) struct TestCa {
    _processes: Vec<Child>,
}

/// Starts the CA, and has the layout use it. Without the programs, the built-in test CA stays.
pub(super) async fn start(settings: &Settings, layout: &mut Layout) -> Outcome<Option<TestCa>> {
    let Some(addresses) = layout.acme else { return Ok(None) };
    if !is_installed(CA) || !(settings.acme_dns.is_some() || is_installed(DNS)) {
        out::note(
            "`pebble` is not installed, so the built-in test CA issues the certificates; the package `pebble` has it",
        );
        return Ok(None);
    }
    let folder = settings.data.join("acme");
    files::private_dir(&folder)
        .map_err(|error| failure::io(format!("cannot create {}", folder.display()), &error))?;
    let mut processes = Vec::new();
    let resolver = match settings.acme_dns {
        Some(resolver) => resolver,
        None => {
            processes.push(start_dns(&folder, settings, addresses)?);
            addresses.dns
        }
    };
    let own = write_files(&folder, layout, addresses, settings.acme_certificate_s)?;
    let mut command = Command::new(CA);
    command.arg("-config").arg(folder.join("pebble.json")).arg("-dnsserver").arg(resolver.to_string());
    command.env("PEBBLE_VA_NOSLEEP", "1");
    let mut ca = spawn(command, &folder, CA, settings)?;
    let root = root(&mut ca, addresses.management, &own).await?;
    processes.push(ca);
    write(&layout.public_ca, root.as_bytes(), 0o644)?;
    let control = layout.nodes.first_mut().ok_or_else(|| Failure::failed("no control node"))?;
    // Pebble has a new root at each start. With another directory, control replaces the certificates of the last one.
    let id = &atoll_identity::fingerprint_hex(root.as_bytes())[..16];
    let directory = format!("https://{NAME}:{}/dir?root={id}", addresses.directory.port());
    control.config.control.resolvers = vec![resolver];
    control.config.control.acme = Some(AcmeConfig {
        directory: directory.try_into().map_err(Failure::failed)?,
        contact: Vec::new(),
        terms_agreed: true,
        profile: None,
        root: Some(own),
        external_account_id: None,
        external_account_key_file: None,
        certificates_per_week: None,
        orders_per_3_hours: None,
    });
    Ok(Some(TestCa { _processes: processes }))
}

fn is_installed(program: &str) -> bool {
    let folders = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&folders).any(|folder| folder.join(program).is_file())
}

fn start_dns(folder: &Path, settings: &Settings, addresses: AcmeAddresses) -> Outcome<Child> {
    let mut command = Command::new(DNS);
    command.args(["-http01", "", "-https01", "", "-tlsalpn01", "", "-defaultIPv6", ""]);
    command.args(["-defaultIPv4", "127.0.0.1", "-dns01", &addresses.dns.to_string()]);
    command.args(["-management", &addresses.dns_management.to_string()]);
    spawn(command, folder, DNS, settings)
}

fn spawn(mut command: Command, folder: &Path, name: &str, settings: &Settings) -> Outcome<Child> {
    let path = folder.join(format!("{name}.log"));
    let wrong = |error: std::io::Error| failure::io(format!("cannot start {name}"), &error);
    let log = File::create(&path).map_err(wrong)?;
    let errors = log.try_clone().map_err(wrong)?;
    command.env(DATA_VARIABLE, &settings.data).kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(log).stderr(errors);
    // Ctrl-C in the terminal is for `atoll dev`, which stops its processes in order.
    command.process_group(0);
    command.spawn().map_err(wrong)
}

/// Writes the CA's configuration and its own certificate. Returns the path of the latter.
fn write_files(
    folder: &Path,
    layout: &Layout,
    addresses: AcmeAddresses,
    certificate_s: Option<u64>,
) -> Outcome<PathBuf> {
    let edge = layout.nodes.iter().find(|node| !node.config.edge.https.is_empty());
    let ports = edge.and_then(|node| {
        Some((node.config.edge.http.first()?.port(), node.config.edge.https.first()?.port()))
    });
    let (http, https) = ports.ok_or_else(|| Failure::failed("no edge"))?;
    let wrong = |error: rcgen::Error| Failure::failed(format!("no certificate for the CA: {error}"));
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(wrong)?;
    let params = CertificateParams::new([NAME.to_owned()]).map_err(wrong)?;
    let (certificate, private) = (folder.join("directory.pem"), folder.join("directory.key"));
    write(&certificate, params.self_signed(&key).map_err(wrong)?.pem().as_bytes(), 0o644)?;
    write(&private, key.serialize_pem().as_bytes(), 0o600)?;
    let config = json!({ "pebble": {
        "listenAddress": addresses.directory,
        "managementListenAddress": addresses.management,
        "certificate": certificate,
        "privateKey": private,
        "httpPort": http,
        "tlsPort": https,
        "ocspResponderURL": "",
        "externalAccountBindingRequired": false,
        "certificateValidityPeriod": certificate_s.unwrap_or(CERTIFICATE_S),
    } });
    write(&folder.join("pebble.json"), config.to_string().as_bytes(), 0o600)?;
    Ok(certificate)
}

/// Asks the CA for its root, as soon as it answers.
async fn root(ca: &mut Child, management: SocketAddr, own: &Path) -> Outcome<String> {
    let until = Instant::now() + START_WAIT;
    loop {
        let missing = match https::get(management, NAME, "/roots/0", own).await {
            Ok(answer) if answer.status().is_success() => {
                return String::from_utf8(answer.into_body().to_vec())
                    .map_err(|error| Failure::failed(format!("the CA's root can't be read: {error}")));
            }
            Ok(answer) => answer.status().to_string(),
            Err(error) => error,
        };
        if Instant::now() > until || ca.try_wait().is_ok_and(|ended| ended.is_some()) {
            let log = own.with_file_name(format!("{CA}.log"));
            return Err(
                Failure::failed(format!("{CA} did not start: {missing}")).place(log.display().to_string())
            );
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn write(path: &Path, bytes: &[u8], mode: u32) -> Outcome {
    files::write_atomic(path, bytes, mode)
        .map_err(|error| failure::io(format!("cannot write {}", path.display()), &error))
}
