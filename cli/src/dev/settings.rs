//! Checks the arguments of `atoll dev`.

use crate::args::{DevArgs, ImageArgs};
use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_host::NetworkMode;
use atoll_model::RegionName;
use atoll_model::duration::parse_duration_ms;
use atoll_model::{OtlpProtocol, Share};
use atoll_node::config::TelemetryConfig;
use atoll_process::files;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Each region needs its own loopback address and three processes.
const REGIONS_MAX: usize = 20;
/// Maximum length of the data folder's path for admin sockets: a unix socket's path has at most 107
/// bytes, and up to 45 are appended to the folder. Nodes work without admin sockets, so a longer
/// path gives a note, not an error.
const SOCKET_DATA_BYTES_MAX: usize = 62;

#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// Data folder: an absolute path that exists, with mode 0700.
    pub data: PathBuf,
    /// Whether no platform has run in it yet.
    pub is_new: bool,
    /// At least one region, without duplicates.
    pub regions: Vec<RegionName>,
    /// 0 picks free ports.
    pub https_port: u16,
    /// 0 picks free ports.
    pub http_port: u16,
    /// Whether to deploy the example.
    pub demo: bool,
    /// Whether to add the context `dev`.
    pub context: bool,
    /// Whether a CA on this machine issues certificates as Let's Encrypt does.
    pub acme: bool,
    /// The DNS server that it asks.
    pub acme_dns: Option<SocketAddr>,
    /// Lifetime of its certificates, s.
    pub acme_certificate_s: Option<u64>,
    /// Apps answer at `<app>.<zone>`. `localhost` needs no DNS, because `*.localhost` resolves to this machine.
    pub zone: String,
    /// Whether to simulate distances between regions.
    pub wan: bool,
    /// Where all nodes send their telemetry.
    pub telemetry: TelemetryConfig,
    /// Edges per site.
    pub edges: usize,
    /// Worker threads per edge and gateway; 0 lets the node choose.
    pub workers: usize,
    /// Overrides the default, s.
    pub node_certificate_s: Option<u64>,
    /// Overrides the default, s.
    pub workload_certificate_s: Option<u64>,
    /// Overrides the default, ms.
    pub min_healthy_ms: Option<u64>,
    /// Whether programs are separated from each other.
    pub sandbox: bool,
    /// Whether each instance has a network of its own.
    pub network: NetworkMode,
    /// How container images run.
    pub images: ImageArgs,
}

impl Settings {
    /// Checks the arguments and creates the data folder.
    pub(crate) fn check(args: DevArgs) -> Outcome<Self> {
        let regions = regions(&args.regions)?;
        let life = |given: &Option<String>| given.as_deref().map(seconds).transpose();
        let (node_certificate_s, workload_certificate_s) =
            (life(&args.node_certificate_life)?, life(&args.workload_certificate_life)?);
        let acme_certificate_s = life(&args.acme_certificate_life)?;
        let min_healthy = args.min_healthy_time.as_deref().map(parse_duration_ms).transpose();
        let min_healthy_ms = min_healthy.map_err(|error| Failure::usage(error.to_string()))?;
        if args.https_port != 0 && args.https_port == args.http_port {
            return Err(Failure::usage(format!("HTTP and HTTPS can't share port {}", args.http_port))
                .fix("choose another --http-port or --https-port"));
        }
        let telemetry = telemetry(&args)?;
        let data = data_folder(args.data)?;
        Ok(Self {
            telemetry,
            is_new: !data.join("nodes").exists(),
            data,
            regions,
            https_port: args.https_port,
            http_port: args.http_port,
            demo: args.demo,
            context: !args.no_context,
            acme: args.acme,
            acme_dns: args.acme_dns,
            acme_certificate_s,
            zone: args.zone,
            wan: args.wan,
            edges: usize::from(args.edges),
            workers: args.workers,
            node_certificate_s,
            workload_certificate_s,
            min_healthy_ms,
            sandbox: args.sandbox,
            network: match (args.isolate, args.no_isolate) {
                (true, _) => NetworkMode::Isolated,
                (_, true) => NetworkMode::Shared,
                _ => NetworkMode::Auto,
            },
            images: args.images,
        })
    }
}

/// Who tries a collector out wants to see each request there, and soon.
fn telemetry(args: &DevArgs) -> Outcome<TelemetryConfig> {
    let usual = TelemetryConfig { metrics_interval_ms: 5_000, ..TelemetryConfig::default() };
    let Some(endpoint) = &args.otlp else { return Ok(usual) };
    let protocol = if args.otlp_grpc { OtlpProtocol::Grpc } else { OtlpProtocol::Http };
    protocol.check_endpoint(endpoint).map_err(|why| Failure::usage(why).place("--otlp"))?;
    Ok(TelemetryConfig { endpoint: Some(endpoint.clone()), protocol, sample: Share::ALL, ..usual })
}

fn regions(given: &[String]) -> Outcome<Vec<RegionName>> {
    let mut regions: Vec<RegionName> = Vec::new();
    for text in given {
        let region = RegionName::new(text.trim())
            .map_err(|error| Failure::usage(error.to_string()).place("--regions"))?;
        // The names of sites and nodes are longer: a site's name is the region's with a digit, and
        // a node's adds the role.
        if region.as_str().len() > 20 {
            return Err(Failure::usage(format!("`{region}` is too long for a region of `atoll dev`"))
                .place("--regions"));
        }
        if regions.contains(&region) {
            return Err(Failure::usage(format!("region `{region}` is given twice")).place("--regions"));
        }
        regions.push(region);
    }
    if regions.is_empty() || regions.len() > REGIONS_MAX {
        return Err(Failure::usage(format!("give 1 to {REGIONS_MAX} regions")).place("--regions"));
    }
    Ok(regions)
}

fn seconds(text: &str) -> Outcome<u64> {
    let ms = parse_duration_ms(text).map_err(|error| Failure::usage(error.to_string()))?;
    if ms < 2_000 {
        Err(Failure::usage("certificates must live for at least 2 seconds"))
    } else {
        Ok(ms / 1_000)
    }
}

fn data_folder(given: Option<PathBuf>) -> Outcome<PathBuf> {
    let folder = match given {
        Some(folder) => folder,
        None => default_data_folder()?,
    };
    let unusable = |error: std::io::Error| {
        failure::io(format!("cannot use {} as the data folder", folder.display()), &error)
            .fix("choose a writable folder with --data")
    };
    files::private_dir(&folder).map_err(unusable)?;
    let folder = folder.canonicalize().map_err(unusable)?;
    // An existing folder can be read-only. Reports that here instead of from ten nodes.
    check_writable(&folder).map_err(unusable)?;
    if folder.to_str().is_none() {
        return Err(Failure::usage("the data folder's path is not UTF-8")
            .place(folder.display().to_string())
            .fix("choose another folder with --data"));
    }
    if folder.as_os_str().len() > SOCKET_DATA_BYTES_MAX {
        out::note(
            "note: the data folder's path is too long for the nodes' admin sockets; nodes run without them",
        );
    }
    Ok(folder)
}

/// Checks that the folder is writable.
fn check_writable(folder: &Path) -> std::io::Result<()> {
    let probe = folder.join(".writable");
    std::fs::write(&probe, b"")?;
    std::fs::remove_file(probe)
}

pub(super) fn default_data_folder() -> Outcome<PathBuf> {
    Ok(state_folder()?.join("atoll").join("dev"))
}

fn state_folder() -> Outcome<PathBuf> {
    let absolute = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    absolute("XDG_STATE_HOME")
        .or_else(|| absolute("HOME").map(|home| home.join(".local").join("state")))
        .ok_or_else(|| {
            Failure::usage("neither XDG_STATE_HOME nor HOME is set").fix("choose a folder with --data")
        })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn regions_are_checked() {
        let names = |texts: &[&str]| regions(&texts.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(names(&["fra", " was"]).unwrap().len(), 2);
        for wrong in [&["fra", "fra"][..], &["Fra"], &[""], &[], &["a-name-that-is-far-too-long"]] {
            assert!(names(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn the_folder_is_made_and_private() {
        let folder = tempfile::tempdir().unwrap();
        let data = data_folder(Some(folder.path().join("a/b"))).unwrap();
        assert!(data.is_absolute());
        assert_eq!(std::fs::metadata(&data).unwrap().permissions().mode() & 0o777, 0o700);
    }
}
