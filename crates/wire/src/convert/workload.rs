//! Images, volumes and what instances may use.

use super::SpecError;
use crate::record;
use atoll_model::external::EgressField;
use atoll_model::{ContainerSpec, Image, Queue, Resources, Scaling, ServiceSpec, Volume};

/// Whether only hosts that know images and volumes may run it.
pub(super) fn needs_more(spec: &ServiceSpec) -> bool {
    spec.image.is_some() || !spec.volumes.is_empty() || spec.port.is_some()
}

/// A kind of check that no host runs, as [`super::egress::MARKER`].
pub(super) const MARKER: &str = "container-settings";

/// Keeps a service off the hosts that would ignore the settings of its container.
pub(super) fn marker(spec: &ServiceSpec) -> Option<record::Check> {
    spec.container
        .has_overrides()
        .then(|| record::Check { kind: MARKER.to_owned(), ..record::Check::default() })
}

/// As [`MARKER`], for builds and their results.
pub(super) const BUILT_MARKER: &str = "built-files";

/// Keeps a build and its result off the hosts that would take them for plain files.
pub(super) fn built_marker(spec: &ServiceSpec) -> Option<record::Check> {
    spec.built.as_ref().map(|_| record::Check { kind: BUILT_MARKER.to_owned(), ..record::Check::default() })
}

pub(super) fn encode_container(container: &ContainerSpec) -> String {
    match container.is_default() {
        true => String::new(),
        false => serde_json::to_string(container).unwrap_or_default(),
    }
}

pub(super) fn decode_container(json: &str) -> Result<ContainerSpec, SpecError> {
    match json {
        "" => Ok(ContainerSpec::default()),
        _ => serde_json::from_str(json).map_err(|error| SpecError::Container(error.to_string())),
    }
}

impl From<&Image> for record::Image {
    fn from(image: &Image) -> Self {
        Self {
            reference: image.reference.clone(),
            user: image.user.clone(),
            password_secret: image.password.as_ref().map(ToString::to_string).unwrap_or_default(),
            port: image.port.map(u32::from).unwrap_or_default(),
        }
    }
}

pub(super) fn image(image: record::Image) -> Result<Image, SpecError> {
    let password = Some(image.password_secret).filter(|name| !name.is_empty());
    let password = password.map(|name| name.parse().map_err(|_| SpecError::Secret(name))).transpose()?;
    let port = u16::try_from(image.port).ok().filter(|port| *port != 0);
    Ok(Image { reference: image.reference, user: image.user, password, port })
}

impl From<Resources> for record::Resources {
    fn from(resources: Resources) -> Self {
        Self {
            cpu_millis: resources.cpu_millis.unwrap_or_default(),
            memory_bytes: resources.memory_bytes.unwrap_or_default(),
            processes: resources.processes.unwrap_or_default(),
        }
    }
}

pub(super) fn resources(resources: record::Resources) -> Resources {
    Resources {
        cpu_millis: Some(resources.cpu_millis).filter(|value| *value > 0),
        memory_bytes: Some(resources.memory_bytes).filter(|value| *value > 0),
        processes: Some(resources.processes).filter(|value| *value > 0),
    }
}

impl From<&Volume> for record::Volume {
    fn from(volume: &Volume) -> Self {
        Self {
            name: volume.name.to_string(),
            path: volume.path.clone().unwrap_or_default(),
            size_bytes: volume.size_bytes.unwrap_or(0),
        }
    }
}

pub(super) fn volume(volume: record::Volume) -> Result<Volume, SpecError> {
    let name = volume.name.parse().map_err(|_| SpecError::Volume(volume.name))?;
    Ok(Volume {
        path: Some(volume.path).filter(|path| !path.is_empty()),
        size_bytes: Some(volume.size_bytes).filter(|bytes| *bytes > 0),
        ..Volume::named(name)
    })
}

impl From<&EgressField> for record::EgressField {
    fn from(field: &EgressField) -> Self {
        Self {
            to: field.to.to_string(),
            field: field.field.clone(),
            secret: field.secret.to_string(),
            bearer: field.bearer,
        }
    }
}

/// `None` for one of a later version: its egress rule is not understood either.
pub(super) fn egress_field(field: record::EgressField) -> Option<EgressField> {
    let (to, secret) = (field.to.parse().ok()?, field.secret.parse().ok()?);
    Some(EgressField { to, field: field.field, secret, bearer: field.bearer })
}

/// What a host must know of how its service scales: the command that reads its queue.
pub(super) fn scaling(length: Vec<String>) -> Scaling {
    let queue = (!length.is_empty()).then_some(Queue { length, each: 1 });
    Scaling { cpu: None, queue }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_host_that_knows_no_images_finds_nothing_to_run() {
        let image = Image {
            reference: "a.b/c@sha256:00".to_owned(),
            user: "ci".to_owned(),
            password: Some("registry".parse().unwrap()),
            port: Some(80),
        };
        let spec = ServiceSpec {
            run: vec!["./web".to_owned()],
            image: Some(image),
            resources: Resources { cpu_millis: Some(500), memory_bytes: Some(1 << 30), processes: None },
            volumes: vec![Volume {
                name: "data".parse().unwrap(),
                path: Some("/data".to_owned()),
                size_bytes: Some(1 << 30),
                source: None,
            }],
            scaling: scaling(vec!["./length".to_owned()]),
            stop_timeout_ms: Some(0),
            ..ServiceSpec::default()
        };
        let sent = record::Spec::from(&spec);
        assert!(sent.run.is_empty() && sent.run_with_secrets.is_empty());
        assert_eq!(ServiceSpec::try_from(sent).unwrap(), spec);
        let own_command = ServiceSpec { run: Vec::new(), ..spec };
        assert!(ServiceSpec::try_from(record::Spec::from(&own_command)).is_ok());
    }

    #[test]
    fn only_settings_that_an_older_host_would_drop_keep_a_service_from_it() {
        let plain = ContainerSpec { read_only: Some(false), ..ContainerSpec::default() };
        let with_args = ContainerSpec { args: Some(vec!["-v".to_owned()]), ..plain.clone() };
        for (container, markers) in [(plain, 0), (with_args, 1)] {
            let spec = ServiceSpec { image: Some(Image::default()), container, ..ServiceSpec::default() };
            let sent = record::Spec::from(&spec);
            assert_eq!(sent.checks.len(), markers);
            assert_eq!(ServiceSpec::try_from(sent).unwrap(), spec);
        }
    }
}
