//! The CA with which a sidecar inspects its instance's TLS, and how the program comes to trust it. Each instance has
//! its own, which stays in its folder and is removed with it.

use crate::container::Mount;
use atoll_identity::machine_roots;
use atoll_model::ServiceSpec;
use atoll_process::files::{keep, private_dir, write_atomic};
use atoll_wire::sidecar::InspectionCa;
use data_encoding::BASE64;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, KeyUsagePurpose};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The folder with the CA, within the instance's folder. The program does not see it in its sandbox or container.
const PRIVATE: &str = "inspection";
const KEY: &str = "key.der";
const CERTIFICATE: &str = "certificate.der";

/// The folder that the program sees, within the instance's folder.
pub(crate) const TRUST: &str = "trust";
const TRUST_IN_CONTAINER: &str = "/run/atoll/trust";
/// The CA alone.
const CA: &str = "ca.pem";
/// The machine's CAs, and the instance's.
const BUNDLE: &str = "bundle.pem";

/// The variables by which clients find their CAs, each with its file.
const VARIABLES: [(&str, &str); 8] = [
    ("SSL_CERT_FILE", BUNDLE),
    ("CURL_CA_BUNDLE", BUNDLE),
    ("REQUESTS_CA_BUNDLE", BUNDLE),
    ("NODE_EXTRA_CA_CERTS", BUNDLE),
    ("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", BUNDLE),
    ("AWS_CA_BUNDLE", BUNDLE),
    ("GIT_SSL_CAINFO", BUNDLE),
    ("ATOLL_EGRESS_CA", CA),
];

/// Refuses limits that the program could bypass. The error is for the app's developer.
pub(crate) fn check(spec: &ServiceSpec, is_isolated: bool) -> Result<(), String> {
    if is_isolated || !spec.limits_egress_requests() {
        return Ok(());
    }
    let why = "`http` in `egress` can't be enforced on this host: it needs `host.network = \"isolated\"` (`atoll dev --isolate`)";
    Err(why.to_owned())
}

/// Creates the CA of the instance in `folder` unless it has one, and writes what its program is to trust.
pub(crate) async fn prepare(folder: PathBuf) -> Result<(), String> {
    let prepared = tokio::task::spawn_blocking(move || {
        let ca = load(&folder).map_or_else(|| create(&folder), Ok)?;
        write_trust(&folder.join(TRUST), &ca)
    });
    let prepared = prepared.await.unwrap_or_else(|_panicked| Err(io::Error::other("the host failed")));
    prepared.map_err(|cause| format!("its CA for TLS inspection could not be written on this host: {cause}"))
}

/// Reads the CA of the instance in `folder`.
pub(crate) fn load(folder: &Path) -> Option<InspectionCa> {
    let read = |name| fs::read(folder.join(PRIVATE).join(name)).ok();
    Some(InspectionCa { certificate: read(CERTIFICATE)?, key: read(KEY)? })
}

/// The variables that make the program trust its CA. Those that the service sets itself stay as they are.
pub(crate) fn variables(spec: &ServiceSpec, folder: &Path) -> Vec<(String, String)> {
    if !spec.inspects_tls() {
        return Vec::new();
    }
    let trust = if spec.image.is_some() { PathBuf::from(TRUST_IN_CONTAINER) } else { folder.join(TRUST) };
    let is_free = |name: &str| {
        !spec.env.contains_key(name) && !spec.secrets.contains_key(name) && !spec.templates.contains_key(name)
    };
    let free = VARIABLES.iter().filter(|(name, _)| is_free(name));
    free.map(|(name, file)| ((*name).to_owned(), trust.join(file).display().to_string())).collect()
}

/// Shows those files to a container.
pub(crate) fn mount(spec: &ServiceSpec, folder: &Path) -> Option<Mount> {
    let target = TRUST_IN_CONTAINER.to_owned();
    spec.inspects_tls().then(|| Mount { source: folder.join(TRUST), target, is_writable: false })
}

fn create(folder: &Path) -> io::Result<InspectionCa> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(io::Error::other)?;
    // It never expires: programs read their CAs once, and it ends with the instance.
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "Atoll egress inspection CA");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let certificate = params.self_signed(&key).map_err(io::Error::other)?;
    let ca = InspectionCa { certificate: certificate.der().to_vec(), key: key.serialize_der() };
    let private = folder.join(PRIVATE);
    private_dir(&private)?;
    write_atomic(&private.join(KEY), &ca.key, 0o600)?;
    // Last, since it marks the CA as complete.
    write_atomic(&private.join(CERTIFICATE), &ca.certificate, 0o600)?;
    Ok(ca)
}

fn write_trust(trust: &Path, ca: &InspectionCa) -> io::Result<()> {
    fs::create_dir_all(trust)?;
    fs::set_permissions(trust, Permissions::from_mode(0o755))?;
    let own = pem(&ca.certificate);
    let roots: String = machine_roots().iter().map(|root| pem(root)).collect();
    keep(&trust.join(CA), own.as_bytes(), 0o644)?;
    keep(&trust.join(BUNDLE), (roots + &own).as_bytes(), 0o644)
}

fn pem(der: &[u8]) -> String {
    // 48 bytes make a line of 64 characters.
    let lines: String = der.chunks(48).map(|chunk| BASE64.encode(chunk) + "\n").collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_model::egress::InspectedEgress;

    fn spec(permit: &str) -> ServiceSpec {
        let rule =
            InspectedEgress { to: "https://a.example".parse().unwrap(), http: vec![permit.parse().unwrap()] };
        ServiceSpec { egress_inspected: vec![rule], ..ServiceSpec::default() }
    }

    #[test]
    fn limits_need_a_private_network() {
        assert!(check(&spec("GET /**"), false).is_err());
        assert!(check(&spec("GET /**"), true).is_ok() && check(&spec("* /**"), false).is_ok());
    }

    #[test]
    fn the_service_s_own_variables_stay() {
        let env = [("SSL_CERT_FILE".to_owned(), "own.pem".to_owned())].into();
        let variables = variables(&ServiceSpec { env, ..spec("* /**") }, Path::new("/a"));
        assert!(variables.iter().all(|(name, _)| name != "SSL_CERT_FILE"));
        assert!(variables.contains(&("ATOLL_EGRESS_CA".to_owned(), "/a/trust/ca.pem".to_owned())));
    }
}
