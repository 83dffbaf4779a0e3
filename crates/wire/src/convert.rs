//! Conversions between wire and model.

mod balance;
mod cache;
mod certificates;
mod cluster;
mod egress;
mod extensions;
mod host;
mod limits;
mod listener;
mod node;
mod otlp;
mod outside;
mod ports;
mod telemetry;
mod traffic;
mod variables;
mod workload;

pub use balance::balance_of;
pub use cache::CacheRuleError;
pub use cluster::{RecordError, allow_rules, shares_of};
pub use limits::request_limits;
pub use ports::named_ports;

use self::extensions::Extensions;
use crate::record;
use atoll_model::external::EgressRule;
use atoll_model::{Bundle, Check, CheckKind, HttpCheck, Protocol, ServiceSpec};

/// The fields of a service that no host reads.
const CONTROL_FIELDS: &[&str] =
    &["compose_inputs", "release_after", "depends_on", "app_variables", "manifest_version"];

/// A specification from the wire that this version does not understand.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// An unknown protocol.
    #[error("unknown protocol `{0}`")]
    Protocol(String),
    /// An unknown kind of check.
    #[error("unknown kind of check `{0}`")]
    Check(String),
    /// A secret with an invalid name.
    #[error("`{0}` is no name of a secret")]
    Secret(String),
    /// A variable whose references this version can't read.
    #[error("the references in the variable `{0}` can't be read")]
    Template(String),
    /// A volume with an invalid name.
    #[error("`{0}` is no name of a volume")]
    Volume(String),
    /// An inspected egress rule that can't be read.
    #[error("unknown egress rule `{0}`")]
    Egress(String),
    /// A named port with an invalid name, number or protocol.
    #[error("the port `{0}` can't be read")]
    Port(String),
    /// Settings of a container that this version can't read.
    #[error("the settings of its container can't be read: {0}")]
    Container(String),
    /// Nothing to run.
    #[error("nothing to run")]
    Run,
}

impl From<&ServiceSpec> for record::Spec {
    fn from(spec: &ServiceSpec) -> Self {
        let (mut run, mut run_with_secrets, mut command) = (Vec::new(), Vec::new(), Vec::new());
        let secrets = variables::encode(spec);
        let takes_it = match (workload::needs_more(spec), secrets.is_empty()) {
            (true, _) => &mut command,
            (false, true) => &mut run,
            (false, false) => &mut run_with_secrets,
        };
        takes_it.clone_from(&spec.run);
        Self {
            run,
            run_with_secrets,
            secrets,
            working_dir: spec.working_dir.clone(),
            env: spec.env.clone().into_iter().filter(|(name, _)| !spec.has_app_variable(name)).collect(),
            labels: spec.labels.clone(),
            protocol: spec.protocol.as_str().to_owned(),
            public: spec.public,
            drain_ms: spec.drain_ms,
            stop_timeout_ms: spec.stop_timeout_ms,
            checks: spec
                .checks
                .iter()
                .map(record::Check::from)
                .chain(egress::marker(spec))
                .chain(workload::marker(spec))
                .chain(workload::built_marker(spec))
                .collect(),
            // What the names mean depends on the app: control fills them in.
            calls: Vec::new(),
            proxy_env: spec.proxy_env,
            xds: spec.xds,
            extensions: Extensions::of(spec, &[ServiceSpec::FIELDS_OF_3A0BC0AE, CONTROL_FIELDS].concat())
                .into_text(),
            app_protocol: spec.app_protocol.map(|protocol| protocol.as_str().to_owned()).unwrap_or_default(),
            bundle: spec
                .bundle
                .as_ref()
                .map(|bundle| record::Bundle { digest: bundle.digest.clone(), size: bundle.size }),
            built: spec.built.as_ref().map(|built| record::BuiltFiles { path: built.path.clone() }),
            command,
            port: spec.port.map_or(0, u32::from),
            ports: named_ports(spec),
            image: spec.image.as_ref().map(record::Image::from),
            container: workload::encode_container(&spec.container),
            resources: (!spec.resources.is_default()).then(|| spec.resources.into()),
            volumes: spec.volumes.iter().map(record::Volume::from).collect(),
            volume_set: String::new(),
            egress: spec.egress.iter().map(ToString::to_string).collect(),
            egress_inspected: spec.egress_inspected.iter().map(record::InspectedEgress::from).collect(),
            egress_fields: spec.egress_fields.iter().map(record::EgressField::from).collect(),
            egress_by_gateway: spec.egress_by_gateway,
            queue_length: spec.scaling.queue.as_ref().map(|queue| queue.length.clone()).unwrap_or_default(),
        }
    }
}

impl TryFrom<record::Spec> for ServiceSpec {
    type Error = SpecError;
    /// The regions, calls and rules are control's own and stay empty; the calls come as [`record::Call`].
    fn try_from(spec: record::Spec) -> Result<Self, SpecError> {
        let run = match spec.image.is_some() || !spec.volumes.is_empty() || spec.port != 0 {
            true => spec.command,
            false if spec.secrets.is_empty() => spec.run,
            false => spec.run_with_secrets,
        };
        if run.is_empty() && spec.image.is_none() {
            return Err(SpecError::Run);
        }
        let (secrets, templates) = variables::decode(spec.secrets)?;
        let Some(protocol) = Protocol::from_name(&spec.protocol) else {
            return Err(SpecError::Protocol(spec.protocol));
        };
        let checks = spec.checks.into_iter().filter(|check| {
            ![egress::MARKER, workload::MARKER, workload::BUILT_MARKER].contains(&check.kind.as_str())
        });
        let known = Self {
            run,
            secrets,
            templates,
            working_dir: spec.working_dir,
            env: spec.env,
            labels: spec.labels,
            protocol,
            port: u16::try_from(spec.port).ok().filter(|port| *port != 0),
            ports: spec.ports.iter().map(record::NamedPort::read).collect::<Result<_, _>>()?,
            public: spec.public,
            drain_ms: spec.drain_ms,
            stop_timeout_ms: spec.stop_timeout_ms,
            checks: checks.map(Check::try_from).collect::<Result<_, _>>()?,
            proxy_env: spec.proxy_env,
            xds: spec.xds,
            app_protocol: atoll_model::AppProtocol::from_name(&spec.app_protocol),
            bundle: spec.bundle.map(|bundle| Bundle { digest: bundle.digest, size: bundle.size }),
            built: spec.built.map(|built| atoll_model::spec::BuiltFiles { path: built.path }),
            image: spec.image.map(workload::image).transpose()?,
            container: workload::decode_container(&spec.container)?,
            resources: spec.resources.map(workload::resources).unwrap_or_default(),
            volumes: spec.volumes.into_iter().map(workload::volume).collect::<Result<_, _>>()?,
            scaling: workload::scaling(spec.queue_length),
            // A rule of a later version allows nothing. Left out, it could leave no list, which allows everything.
            egress: spec.egress.iter().map(|rule| rule.parse().unwrap_or(EgressRule::NONE)).collect(),
            egress_inspected: spec
                .egress_inspected
                .iter()
                .map(TryInto::try_into)
                .collect::<Result<_, _>>()?,
            egress_fields: spec.egress_fields.into_iter().filter_map(workload::egress_field).collect(),
            egress_by_gateway: spec.egress_by_gateway,
            ..Self::default()
        };
        Ok(Extensions::parse(&spec.extensions).apply(known))
    }
}

impl From<&Check> for record::Check {
    fn from(check: &Check) -> Self {
        let simple =
            |kind: &str, path: &str| Self { kind: kind.to_owned(), path: path.to_owned(), ..Self::default() };
        let kind = match &check.kind {
            CheckKind::Http(http) if *http == HttpCheck::of(&http.path) => simple("http", &http.path),
            CheckKind::Http(HttpCheck { path, http2, status, body }) => Self {
                http2: *http2,
                status: status.iter().copied().map(u32::from).collect(),
                body: body.clone(),
                ..simple("request", path)
            },
            CheckKind::Grpc { service } => simple("grpc", service),
            CheckKind::Tcp => simple("tcp", ""),
            CheckKind::Exec { run } => Self { run: run.clone(), ..simple("exec", "") },
        };
        Self {
            every_ms: check.every_ms,
            timeout_ms: check.timeout_ms,
            grace_ms: check.grace_ms,
            up: check.up,
            down: check.down,
            port: check.port.as_ref().map(ToString::to_string).unwrap_or_default(),
            ..kind
        }
    }
}

impl TryFrom<record::Check> for Check {
    type Error = SpecError;
    fn try_from(check: record::Check) -> Result<Self, SpecError> {
        let kind = match check.kind.as_str() {
            "http" => CheckKind::Http(HttpCheck::of(&check.path)),
            "request" => CheckKind::Http(HttpCheck {
                path: check.path,
                http2: check.http2,
                status: check.status.into_iter().filter_map(|status| u16::try_from(status).ok()).collect(),
                body: check.body,
            }),
            "grpc" => CheckKind::Grpc { service: check.path },
            "tcp" => CheckKind::Tcp,
            "exec" => CheckKind::Exec { run: check.run },
            other => return Err(SpecError::Check(other.to_owned())),
        };
        Ok(Self {
            kind,
            port: ports::port_name(&check.port)?,
            every_ms: check.every_ms.max(10),
            timeout_ms: check.timeout_ms.max(10),
            grace_ms: check.grace_ms,
            up: check.up.max(1),
            down: check.down.max(1),
        })
    }
}
