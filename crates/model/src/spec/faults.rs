//! Finds the keys of a service that contradict each other, or that have no effect.

use super::ServiceSpec;
use super::container::ContainerSpec;
use crate::image::Volume;
use crate::protocol::Protocol;
use std::collections::BTreeSet;
use std::path::Path;

impl ServiceSpec {
    /// What does not go together with volumes, each with the name of its field.
    #[must_use]
    pub fn volume_faults(&self) -> Vec<(&'static str, String)> {
        if self.mounted_volumes().next().is_none() {
            return Vec::new();
        }
        let mut faults =
            Vec::from_iter(self.shared_volume_fault().map(|fault| ("volumes", fault.to_owned())));
        if !self.volumes.is_empty()
            && (self.release.is_side_by_side() || self.release.open_pages_ms.is_some())
        {
            let what = "two revisions can't run side by side with one volume: use the strategy \"rolling\" or \"immediate\"";
            faults.push(("release", what.to_owned()));
        }
        if self.schedule.is_some() {
            faults.push(("volumes", "a scheduled job may run on any host, and has no volumes".to_owned()));
        }
        let mut paths = BTreeSet::from(["/tmp".to_owned(), "/run/secrets".to_owned()]);
        for volume in self.mounted_volumes().filter(|_| self.image.is_some()) {
            let path = volume.path_in_container();
            if !paths.insert(path.clone()) {
                faults.push(("volumes", format!("something else is at `{path}` in the container")));
            }
        }
        let in_app = Vec::from_iter(self.mounted_volumes().filter(|volume| volume.path_in_app().is_some()));
        let contains = |outer: &Volume, inner: &Volume| {
            let paths = outer.path_in_app().zip(inner.path_in_app());
            outer.name != inner.name
                && paths.is_some_and(|(outer, inner)| Path::new(inner).starts_with(outer))
        };
        if let Some(inner) = in_app.iter().find(|inner| in_app.iter().any(|outer| contains(outer, inner))) {
            faults.push(("volumes", format!("the `path` of `{}` is within another volume", inner.name)));
        }
        faults
    }

    /// What is wrong with the settings of its container, each with its key in a manifest.
    #[must_use]
    pub fn container_faults(&self) -> Vec<(&'static str, String)> {
        let mut faults = self.container.faults();
        if self.hostname.as_deref().is_some_and(|name| !crate::names::is_hostname(name)) {
            faults.push((
                "hostname",
                "expected up to 63 letters, digits, `-`, `_` and `.`, such as \"broker\"".to_owned(),
            ));
        }
        for alias in &self.aliases {
            let fault = crate::aliases::fault(alias);
            faults.extend(fault.map(|why| ("aliases", format!("`{}`: {why}", alias.escape_debug()))));
        }
        if let Some(stop_signal) = self.stop_signal.clone().filter(|_| self.image.is_none()) {
            faults.extend(
                ContainerSpec { stop_signal: Some(stop_signal), ..ContainerSpec::default() }.faults(),
            );
        }
        if self.container.has_entrypoint_or_args() && !self.run.is_empty() {
            faults.push((
                "run",
                "`run` is the whole command: leave it out, or `entrypoint` and `args`".to_owned(),
            ));
        }
        let mut paths: BTreeSet<String> = self.volumes.iter().map(Volume::path_in_container).collect();
        paths.extend(self.shared_volumes.iter().map(|shared| shared.volume().path_in_container()));
        paths.extend(["/run/secrets", "/etc/resolv.conf"].map(String::from));
        let fault = |key, path: &String| (key, format!("something else is at `{path}` in the container"));
        let taken = self.container.tmpfs.iter().find(|path| !paths.insert((*path).clone()));
        faults.extend(taken.map(|path| fault("tmpfs", path)));
        paths.insert("/tmp".to_owned());
        let taken = self.container.mounts.iter().find(|mount| !paths.insert(mount.path.clone()));
        faults.extend(taken.map(|mount| fault("mount", &mount.path)));
        faults
    }

    /// The manifest keys whose values would have no effect on this kind of service, each with the reason.
    #[must_use]
    pub fn ineffective_keys(&self) -> Vec<(&'static str, &'static str)> {
        let is_job = self.schedule.is_some();
        let job = "`schedule` makes it a job, which runs to its end and has no instances";
        let all = [
            (
                "concurrency",
                self.limits.concurrency.is_some_and(|limits| limits.auto)
                    && (self.is_external() || !self.protocol.is_http()),
                "`auto` needs the response times of an instance that speaks HTTP: set `soft` or `hard` instead",
            ),
            (
                "protocol",
                self.app_protocol.is_some() && (self.is_external() || self.protocol != Protocol::Tcp),
                "commands are counted by the sidecar of an instance with a TCP port: write \"tcp\"",
            ),
            (
                "host_selector",
                self.host_selector.is_some() && (self.is_external() || self.site.is_some()),
                "no host runs an external service or a static site",
            ),
            (
                "network_identity",
                self.network_identity && (self.is_external() || self.site.is_some()),
                "no host runs an external service or a static site",
            ),
            (
                "microvm",
                self.microvm && !self.network_identity,
                "it needs a program or an image with `network_identity`, which `manifest = 2` turns on",
            ),
            (
                "hostname",
                self.hostname.is_some() && !self.network_identity,
                "it needs `network_identity`, which `manifest = 2` turns on",
            ),
            ("hostname", is_job && self.hostname.is_some(), job),
            (
                "aliases",
                !self.aliases.is_empty() && (is_job || self.site.is_some()),
                "other services can't call a cron job or a static site by name",
            ),
            (
                "depends_on",
                !self.depends_on.is_empty() && (is_job || self.site.is_some() || self.is_external()),
                "a cron job, a static site or an external service has no instances that could wait",
            ),
            ("xds", self.xds && self.is_external(), "an external service has no sidecar"),
            (
                "stop_signal",
                self.stop_signal.is_some() && (self.is_external() || self.image.is_some()),
                "this field is for a program that a host runs without an image",
            ),
            (
                "env",
                !self.mounted_secrets.is_empty() && self.image.is_none(),
                "only a container has `/run/secrets`: write `as = \"file\"`",
            ),
            ("restart", is_job && !self.restart.is_always(), job),
            (
                "restart",
                !is_job
                    && !self.restart.is_always()
                    && (self.protocol != Protocol::None || !self.ports.is_empty()),
                "a service that listens is always restarted: set `port = false`",
            ),
            ("min_healthy_time", is_job && self.min_healthy_ms.is_some(), job),
            (
                "rejoin_time",
                self.rejoin_ms.is_some() && (self.volumes.is_empty() || !self.network_identity),
                "it needs a volume, and `network_identity`, which `manifest = 2` turns on",
            ),
            (
                "rejoin_peers",
                !self.rejoin_peers.is_empty() && self.rejoin_ms.is_none(),
                "it needs `rejoin_time`",
            ),
            ("scale", is_job && !self.scaling.is_default(), job),
            (
                "release",
                !self.protocol.is_http() && self.release.open_pages_ms.is_some(),
                "`open_pages` is for services that speak HTTP",
            ),
            (
                "release",
                self.protocol == Protocol::None && !self.release.abort_if.is_empty(),
                "`abort_if` judges requests, and this service gets none",
            ),
        ];
        all.into_iter()
            .filter(|(_, has_no_effect, _)| *has_no_effect)
            .map(|(key, _, why)| (key, why))
            .collect()
    }
}
