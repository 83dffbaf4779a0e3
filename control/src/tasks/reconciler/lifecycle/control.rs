//! Control's store, commands and reconciler, in virtual time.

use crate::apps::regions::Regions;
use crate::apps::{self, Caller, Context, DeployRejection};
use crate::config::Timing;
use crate::state::store::objects::{App, Deploy, DeployState, Node};
use crate::state::store::{Change, Store};
use crate::state::world::World;
use crate::tasks::reconciler::plan::Action;
use crate::tasks::reconciler::run::{Step, apply, running_step};
use crate::tasks::reconciler::view::View;
use atoll_manifest::parse;
use atoll_model::app::CompiledApp;
use atoll_model::{Bundle, NodeName, OrgName, RegionName, Role, Roles};
use std::path::Path;
use std::sync::Arc;

/// Compiles a manifest, as if its files had been uploaded.
pub(super) fn compile_text(text: &str) -> CompiledApp {
    let mut app = parse(text, "atoll.toml", Path::new("/app")).unwrap().compile();
    for spec in app.services.values_mut() {
        (spec.bundle, spec.working_dir) = (Some(Bundle { digest: "a".repeat(64), size: 1 }), String::new());
    }
    app
}

#[derive(Debug)]
pub(super) struct Control {
    pub store: Store,
    pub view: View,
    /// Its `now_ms` is the virtual time.
    pub context: Context,
    pub timing: Timing,
}

impl Control {
    /// Starts a platform of one region, which these hosts have joined.
    pub(super) async fn new(context: &Context, region: &str, hosts: &[NodeName], timing: Timing) -> Self {
        let (store, hosts) = (Store::volatile(None).unwrap(), hosts.to_vec());
        let region: RegionName = region.parse().unwrap();
        let regions = Regions::new(std::slice::from_ref(&region), &store);
        let context = Context { now_ms: atoll_process::clock::unix_ms(), regions, ..context.clone() };
        let control = Self { store, view: View::default(), context, timing };
        let joined = control.command(move |change, context, caller| {
            for name in hosts {
                change.put(&Node {
                    org: OrgName::default_org(),
                    name,
                    site: format!("{region}1").parse().unwrap(),
                    region: region.clone(),
                    roles: Roles::NONE.with(Role::Host),
                    epoch: 1,
                    joined_ms: 0,
                    removed: false,
                })?;
            }
            for name in ["key", "preview.key"] {
                let values = [(name.parse().unwrap(), b"first".to_vec())].into();
                apps::secrets::set(change, context, caller, None, &values, true).unwrap();
            }
            Ok(())
        });
        joined.await.unwrap();
        control
    }

    /// Makes a change as the API does.
    pub(super) async fn command<T: Send + 'static>(
        &self,
        run: impl FnOnce(&mut Change<'_>, &Context, &Caller) -> Result<T, DeployRejection> + Send + 'static,
    ) -> Result<T, DeployRejection> {
        let (context, caller) = (self.context.clone(), Caller::platform(OrgName::default_org(), "test"));
        Ok(self.store.change(move |change| run(change, &context, &caller)).await?.0)
    }

    /// The app's running or last deploy.
    pub(super) fn deploy(&self, app: &str) -> Deploy {
        let app = self.store.get_raw::<App>(&format!("default/{app}")).unwrap();
        self.store.get_raw(&format!("default/{}", app.deploy)).unwrap()
    }

    /// Lets the reconciler look once. Returns its actions if it has changed the store.
    pub(super) async fn reconcile(&mut self, world: Arc<World>) -> Option<Vec<Action>> {
        let now_ms = self.context.now_ms;
        self.view.update_without_sweep(now_ms, &self.store, world);
        let (desired, situation) = (&self.view.desired, self.view.situation(&self.timing, now_ms));
        let step = |deploy: &Deploy| match deploy.state {
            // Edges apply records at once here.
            DeployState::Serving => Some(Step::Finish(deploy.org.clone(), deploy.id.clone())),
            _ => running_step(deploy, desired, &situation),
        };
        let (steps, changing): (Vec<Step>, _) = desired
            .deploys
            .values()
            .filter_map(|deploy| Some((step(deploy)?, (deploy.org.clone(), deploy.app.clone()))))
            .unzip();
        let actions = self.view.plan(&self.timing, now_ms, &changing);
        if steps.is_empty() && actions.is_empty() {
            return None;
        }
        let (context, copy) = (self.context.clone(), actions.clone());
        self.store.change(move |change| apply(change, &context, steps, copy)).await.unwrap();
        // Ids and placements are ordered by their time.
        self.context.now_ms += 1;
        Some(actions)
    }

    /// Forgets all that is not in the store.
    pub(super) fn restart(&mut self) {
        self.view = View::default();
    }
}
