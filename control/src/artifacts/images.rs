//! Pins the images of a deploy: asks their registries which image a tag means, and whether the hosts' processors can
//! run it.

mod cache;
mod client;
mod manifest;
mod reference;
mod registry;
mod session;

use crate::apps::fault::Fault;
use crate::config::Config;
use crate::state::store::Store;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Revision, Secret, Service};
use crate::state::store::seal::Sealer;
use crate::state::world::World;
use atoll_model::app::CompiledApp;
use atoll_model::image::Image;
use atoll_model::{AppName, ClusterName, OrgName, RegionName, Role, ServiceName, ServiceSpec};
use atoll_process::Metrics;
use cache::ManifestCache;
use client::{Client, RegistryTrustError};
use futures_util::stream::{self, StreamExt};
use reference::Reference;
use registry::Registry;
use session::{Login, Session};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Maximum registries that one deploy asks at once.
const AT_ONCE: usize = 8;
/// Maximum time for all questions about one image.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Pins images. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Images {
    config: Arc<Config>,
    // Made at the first use: it reads the machine's roots.
    client: Arc<OnceLock<Result<Client, RegistryTrustError>>>,
    cache: Arc<ManifestCache>,
}

/// Whose images are pinned, and for which hosts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PinContext<'a> {
    pub store: &'a Store,
    pub sealer: &'a Sealer,
    pub world: &'a World,
    pub org: &'a OrgName,
    /// Only this service is deployed.
    pub only: Option<&'a ServiceName>,
}

impl Images {
    pub(crate) fn new(config: Arc<Config>, metrics: &Metrics) -> Self {
        Self { config, client: Arc::default(), cache: Arc::new(ManifestCache::new(metrics)) }
    }

    /// Replaces the tags of an app's images by digests. Returns what is wrong with them instead, if anything.
    pub(crate) async fn pin(
        &self,
        deploying: PinContext<'_>,
        mut app: CompiledApp,
    ) -> Result<CompiledApp, Vec<Fault>> {
        let is_deployed = |name: &ServiceName| deploying.only.is_none_or(|only| only == name);
        app.services.values_mut().for_each(set_defaults);
        let named = app.services.iter().filter(|(name, _)| is_deployed(name)).filter_map(|(name, spec)| {
            // Other faults are found with those of the whole app.
            let image =
                spec.image.as_ref().filter(|image| Image::reference_fault(&image.reference).is_none())?;
            Some((name.clone(), image.clone(), processors(deploying.world, spec)))
        });
        let named: Vec<_> = named.collect();
        let pinned = named.into_iter().map(|(name, image, processors)| {
            let cluster =
                ClusterName { org: deploying.org.clone(), app: app.app.clone(), service: name.clone() };
            async move {
                if runs_already(deploying.store, &cluster, &image) {
                    return (name, Ok(image.reference));
                }
                let login = login(deploying, &cluster.app, &image);
                let pinned = match login {
                    Ok(login) => self.digest(&image, login, &processors).await,
                    Err(why) => Err(why),
                };
                (name, pinned)
            }
        });
        let pinned: Vec<_> = stream::iter(pinned).buffered(AT_ONCE).collect().await;
        let mut faults = Vec::new();
        for (name, pinned) in pinned {
            let image = app.services.get_mut(&name).and_then(|spec| spec.image.as_mut());
            match (pinned, image) {
                (Ok(reference), Some(image)) => image.reference = reference,
                (Err(message), _) => {
                    faults.push(Fault { field: format!("services.{name}.image"), message });
                }
                (Ok(_), None) => {}
            }
        }
        if faults.is_empty() { Ok(app) } else { Err(faults) }
    }

    /// The reference of an image by its digest.
    async fn digest(
        &self,
        image: &Image,
        login: Option<Login>,
        processors: &BTreeSet<String>,
    ) -> Result<String, String> {
        let client = self.client.get_or_init(|| Client::new(&self.config));
        let client = client.as_ref().map_err(ToString::to_string)?;
        let mut reference = Reference::parse(&image.reference)?;
        // A password for Docker Hub goes nowhere else.
        if let Some(mirror) = self.config.docker_hub_mirror.as_ref().filter(|_| login.is_none()) {
            reference = reference.at_mirror(mirror)?;
        }
        let mut registry = Registry { session: Session::new(client, &reference, login), cache: &self.cache };
        let asked = tokio::time::timeout(TIMEOUT, registry.digest(processors)).await;
        let late = |_| format!("the registry {} has not answered within 20 s", reference.shown_registry());
        Ok(reference.pinned(&asked.map_err(late)?.map_err(|error| error.to_string())?))
    }
}

/// A revision stores its defaults, so that those of earlier releases keep theirs.
fn set_defaults(spec: &mut ServiceSpec) {
    let Some(image) = &mut spec.image else { return };
    image.reference = Image::qualified(&image.reference);
    spec.container.read_only.get_or_insert(false);
}

/// The processors of the hosts in the service's regions, as images name them. Hosts of an earlier version don't say.
fn processors(world: &World, spec: &ServiceSpec) -> BTreeSet<String> {
    let runs_in = |region: &RegionName| spec.regions.contains_key(region);
    let hosts = world.alive_with(Role::Host).filter(|(_, seen)| runs_in(&seen.region));
    hosts.map(|(_, seen)| seen.facts.processor.clone()).filter(|name| !name.is_empty()).collect()
}

/// Whether the service runs exactly this image: then its registry need not be up.
fn runs_already(store: &Store, cluster: &ClusterName, image: &Image) -> bool {
    let service = store.get::<Service>(cluster);
    let current = service.and_then(|service| service.current);
    let revision = current.and_then(|id| store.get::<Revision>(RevisionKey(cluster, &id)));
    image.reference.contains('@')
        && revision.is_some_and(|revision| revision.spec.image.as_ref() == Some(image))
}

fn login(deploying: PinContext<'_>, app: &AppName, image: &Image) -> Result<Option<Login>, String> {
    let Some(name) = &image.password else { return Ok(None) };
    let secret = Secret::of_app(deploying.org, app, name, |tail| deploying.store.get_raw(tail));
    let secret = secret.ok_or_else(|| {
        format!("there is no secret `{name}` for its registry: set it with `atoll secrets set {name}`")
    })?;
    let again = |why: &str| format!("the secret `{name}` {why}: set it again");
    let value =
        crate::apps::secret_values::open(deploying.sealer, &secret).map_err(|_| again("can't be opened"))?;
    let password = String::from_utf8(value).map_err(|_| again("is no text, and so no password"))?;
    Ok(Some(Login {
        org: deploying.org.clone(),
        user: image.user.clone(),
        password,
        secret: name.to_string(),
    }))
}

#[cfg(test)]
mod tests;
