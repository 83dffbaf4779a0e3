//! What an image's configuration says, and what follows from it for a service.

use super::engine::{Engine, EngineError};
use atoll_model::container::ImageHealthcheck;
use atoll_model::{Check, Image, Protocol, ServiceSpec};
use http::Method;
use serde::Deserialize;
use std::collections::BTreeMap;

/// An image's `Config`. Engines write null for what is not set.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ImageConfig {
    user: Option<String>,
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    exposed_ports: Option<BTreeMap<String, serde_json::Value>>,
    volumes: Option<BTreeMap<String, serde_json::Value>>,
    healthcheck: Option<ImageHealthcheck>,
    /// Whether the engine stores it with the driver `vfs`.
    #[serde(skip)]
    pub(super) is_on_vfs: bool,
}

impl ImageConfig {
    pub(super) async fn inspect(engine: &Engine, reference: &str) -> Result<Self, EngineError> {
        let mut facts = engine.ask(Method::GET, &format!("/images/{reference}/json"), None).await?;
        let config = facts.get_mut("Config").map(serde_json::Value::take).unwrap_or_default();
        let config = serde_json::from_value::<Option<Self>>(config);
        let mut config = config.map_err(|cause| engine.broken(&cause.to_string()))?.unwrap_or_default();
        config.is_on_vfs = facts["GraphDriver"]["Name"] == "vfs";
        // Podman leaves the health check out of the answer that it shares with Docker.
        if engine.is_podman().await? {
            let own = engine.ask_podman(Method::GET, &format!("/images/{reference}/json"), None).await?;
            config.healthcheck =
                config.healthcheck.or_else(|| Deserialize::deserialize(&own["Healthcheck"]).ok());
        }
        Ok(config)
    }

    /// The paths of its `VOLUME`s.
    pub(crate) fn volumes(&self) -> Vec<String> {
        self.volumes.iter().flat_map(BTreeMap::keys).cloned().collect()
    }

    /// Whether its `ENV` has the variable.
    pub(crate) fn sets(&self, variable: &str) -> bool {
        self.env.iter().flatten().any(|entry| entry.split('=').next() == Some(variable))
    }

    /// The port on which the service's program listens.
    pub(crate) fn port(&self, spec: &ServiceSpec) -> u16 {
        let suffix = if spec.protocol == Protocol::Udp { "udp" } else { "tcp" };
        let exposed = self.exposed_ports.iter().flat_map(BTreeMap::keys).filter_map(|text| {
            let (port, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
            port.parse::<u16>().ok().filter(|port| *port > 1 && protocol == suffix)
        });
        let unnamed = exposed.filter(|port| spec.ports.values().all(|named| named.port != *port));
        // Of several, those of HTTP are the likeliest: images also expose SSH and TLS.
        let rank = |port: &u16| (*port != Image::PORT_DEFAULT, *port != 80, *port < 1024, *port);
        let of_image = unnamed.min_by_key(rank).filter(|_| !spec.is_legacy_container());
        spec.fixed_port().or(of_image).unwrap_or(Image::PORT_DEFAULT)
    }

    /// The image's health check, if it applies. It is written for the image's own command, not for a worker in the same
    /// image.
    pub(crate) fn check(&self, spec: &ServiceSpec) -> Option<Check> {
        let container = &spec.container;
        let is_main =
            spec.run.is_empty() && (spec.protocol != Protocol::None || !container.has_entrypoint_or_args());
        let of_image = container.healthcheck.clone().or_else(|| self.healthcheck.as_ref()?.check());
        of_image.filter(|_| !spec.is_legacy_container() && is_main && spec.checks.is_empty())
    }

    /// The whole command, by the rules of `docker run`. `expand` fills in the variables of the service's own words.
    pub(super) fn command<E>(
        &self,
        spec: &ServiceSpec,
        expand: impl Fn(&String) -> Result<String, E>,
    ) -> Result<Vec<String>, E> {
        let own = |words: &Vec<String>| words.iter().map(&expand).collect::<Result<Vec<_>, E>>();
        if !spec.run.is_empty() {
            return own(&spec.run);
        }
        let entrypoint = spec.container.entrypoint.as_ref().map(own).transpose()?;
        let args = spec.container.args.as_ref().map(own).transpose()?;
        let args = args.or_else(|| self.cmd.clone().filter(|_| entrypoint.is_none()));
        let entrypoint = entrypoint.or_else(|| self.entrypoint.clone());
        // `ENTRYPOINT [""]` resets that of a base image.
        Ok(entrypoint.into_iter().chain(args).flatten().skip_while(String::is_empty).collect())
    }

    /// Whether the service's program starts as root.
    pub(super) fn starts_as_root(&self, spec: &ServiceSpec) -> bool {
        let user = spec.container.user.as_ref().or(self.user.as_ref());
        matches!(user.and_then(|user| user.split(':').next()), None | Some("" | "0" | "root"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_model::ContainerSpec;
    use serde_json::json;

    fn writable() -> ServiceSpec {
        let container = ContainerSpec { read_only: Some(false), ..ContainerSpec::default() };
        ServiceSpec { image: Some(Image::default()), container, ..ServiceSpec::default() }
    }

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(String::from).collect()
    }

    #[test]
    fn the_port_is_the_likeliest_exposed_one() {
        for (exposed, port) in [
            ("", 8080),
            ("5432/tcp", 5432),
            ("443/tcp 80/tcp 2019", 80),
            ("22/tcp 3000/tcp", 3000),
            ("53/udp x 99999", 8080),
        ] {
            let exposed_ports = Some(words(exposed).into_iter().map(|port| (port, json!({}))).collect());
            let image = ImageConfig { exposed_ports, ..ImageConfig::default() };
            assert_eq!(image.port(&writable()), port, "{exposed}");
            assert_eq!(image.port(&ServiceSpec { container: ContainerSpec::default(), ..writable() }), 8080);
        }
    }

    #[test]
    fn the_command_follows_docker_run() {
        let image = ImageConfig {
            entrypoint: Some(words("entry")),
            cmd: Some(words("serve")),
            ..ImageConfig::default()
        };
        for (run, entrypoint, args, expected) in [
            ("", None, None, "entry serve"),
            ("", None, Some("work"), "entry work"),
            ("", None, Some(""), "entry"),
            ("", Some("own"), None, "own"),
            ("", Some(""), Some("work"), "work"),
            ("whole", None, None, "whole"),
        ] {
            let container = ContainerSpec {
                entrypoint: entrypoint.map(words),
                args: args.map(words),
                ..Default::default()
            };
            let spec = ServiceSpec { run: words(run), container, ..writable() };
            assert_eq!(image.command(&spec, |word| Ok::<_, !>(word.clone())), Ok(words(expected)));
        }
    }

    #[test]
    fn a_worker_is_not_held_to_the_web_server_s_healthcheck() {
        let image: ImageConfig =
            serde_json::from_value(json!({ "Healthcheck": { "Test": ["CMD", "curl"] }, "Cmd": null }))
                .unwrap();
        assert!(image.check(&writable()).is_some());
        let mut worker = ServiceSpec { protocol: Protocol::None, ..writable() };
        worker.container.args = Some(words("work"));
        assert_eq!(image.check(&worker), None);
        assert_eq!(image.check(&ServiceSpec { container: ContainerSpec::default(), ..writable() }), None);
    }
}
