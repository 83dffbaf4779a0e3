//! A reference model of deploys, releases and rollbacks: what the manual promises, without any of control's code.

/// The deploys by which a rollback can go back.
const HISTORY_MAX: usize = 9;

/// A version of `web`, and whether its manifest asks for a canary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Web {
    /// Later versions have higher numbers.
    pub version: u32,
    /// Whether it waits for `atoll release promote`.
    pub is_canary: bool,
}

/// What a manifest says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Manifest {
    /// The service that gets the requests.
    pub web: Web,
    /// The version of the service with the volume.
    pub db: u32,
    /// The name of its route.
    pub route: u32,
}

/// An earlier state, and the canary whose deploy had brought its route.
type Checkpoint = (Manifest, Option<Web>);

/// The state of one app.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Model {
    /// What serves, apart from a canary.
    pub now: Manifest,
    /// The version in a running release.
    pub canary: Option<Web>,
    /// The instances of `web`.
    pub scale: usize,
    /// The versions of `web` that have taken over and were not rolled back, the current one last.
    pub lineage: Vec<Web>,
    history: Vec<Checkpoint>,
    /// Whether the last deploy has begun a release and changed the route.
    canary_has_route: bool,
    /// The state before such a deploy, if the one that has begun ends its release.
    proven: Option<Checkpoint>,
    /// The state that the deploy which has begun replaces.
    replaced: Checkpoint,
}

impl Model {
    /// The state after the first deploy.
    #[must_use]
    pub fn new(now: Manifest) -> Self {
        Self {
            now,
            canary: None,
            scale: 1,
            lineage: vec![now.web],
            history: Vec::new(),
            canary_has_route: false,
            proven: None,
            replaced: (now, None),
        }
    }

    /// The manifest that was deployed last.
    #[must_use]
    pub fn manifest(&self) -> Manifest {
        Manifest { web: self.canary.unwrap_or(self.now.web), ..self.now }
    }

    /// Another version of `web` ends a release, even if its deploy fails. A route that came with nothing else goes too.
    pub fn begin(&mut self, new: Manifest) {
        let ends_release = self.canary.is_some_and(|canary| canary != new.web);
        self.proven = self.history.last().copied().filter(|_| ends_release && self.canary_has_route);
        self.replaced = (self.now, self.canary.filter(|_| self.canary_has_route));
        if let Some((proven, _)) = self.proven.filter(|(proven, _)| proven.db == self.now.db) {
            self.now.route = proven.route;
        }
        self.canary = self.canary.filter(|canary| *canary == new.web);
    }

    /// A deploy has succeeded.
    pub fn deployed(&mut self, new: Manifest) {
        let before = self.proven.take().unwrap_or(self.replaced);
        self.canary_has_route = new.web != self.manifest().web && new.route != before.0.route;
        self.history.push(before);
        self.history.drain(..self.history.len().saturating_sub(HISTORY_MAX));
        self.now = Manifest { web: self.now.web, ..new };
        if new.web != self.now.web {
            self.canary = Some(new.web);
            if !new.web.is_canary {
                self.promote();
            }
        }
    }

    /// The canary takes over.
    ///
    /// # Panics
    /// When there is none.
    pub fn promote(&mut self) {
        self.now.web = self.canary.take().unwrap();
        self.lineage.push(self.now.web);
    }

    /// The model after a rollback of the app; `None` if there is nothing to go back to.
    #[must_use]
    pub fn rolled_back(&self) -> Option<Self> {
        let mut after = self.clone();
        let is_step = |(earlier, canary): &Checkpoint| {
            self.lineage.contains(&earlier.web)
                && canary.is_none_or(|web| self.canary == Some(web) || self.lineage.contains(&web))
                && (*earlier != self.now || self.canary.is_some())
        };
        after.history.truncate(self.history.iter().rposition(is_step)? + 1);
        (after.now, after.canary) = (after.history.pop()?.0, None);
        after.lineage.retain(|web| web.version <= after.now.web.version);
        Some(after)
    }

    /// The model after an abort that takes a route back too; `None` if only the canary ends.
    #[must_use]
    pub fn rolled_back_by_abort(&self) -> Option<Self> {
        self.rolled_back().filter(|_| self.canary.is_some() && self.canary_has_route)
    }

    /// The model after a rollback of `web` alone.
    #[must_use]
    pub fn web_rolled_back(&self) -> Option<Self> {
        let mut after = self.clone();
        if after.canary.take().is_none() {
            after.lineage.pop();
            after.now.web = *after.lineage.last()?;
        }
        Some(after)
    }
}
