//! Decides whether visitors would reach a private port while one revision of a service replaces another.
//!
//! Edges choose a port by its name, and the instances of both revisions serve it until the deploy ends.

use crate::apps::public_ports::{Ports, Side, describe};
use atoll_model::ServiceName;

/// What a deploy does to a service that gets other instances.
#[derive(Clone, Copy)]
pub(super) struct Transition<'a> {
    pub name: &'a ServiceName,
    pub present: Side<'a>,
    pub next: Side<'a>,
    /// Whether it starts a canary or blue-green release.
    pub is_release: bool,
    /// Whether the service's host name passes to another, and so stays open until the deploy's instances serve.
    pub passes_host_name: bool,
}

impl Transition<'_> {
    /// Describes the exposure, and the two deploys that avoid it.
    pub(super) fn exposure(&self) -> Option<String> {
        self.late_closing().or_else(|| self.early_opening()).or_else(|| self.crossed_port())
    }

    /// The ports that become private, and stay open meanwhile. Routes stay until the new instances serve, and a release
    /// keeps `public` and the edges' ports until its promotion.
    pub(super) fn late_ports(&self) -> Ports {
        let Self { name, present, next, .. } = *self;
        let mut open = Side { hosts: present.hosts, ..next }.routed_ports(name);
        if self.is_release {
            open.extend(Side { hosts: &[], ..present }.public_ports(name));
        }
        open.extend(self.passes_host_name.then_some(None));
        open.difference(&next.public_ports(name)).filter(|port| next.has(port.as_ref())).cloned().collect()
    }

    /// A deploy of this service alone leaves the routes as they are, whatever its manifest says.
    pub(super) fn kept_route(&self) -> Option<String> {
        let ports = Self { is_release: false, passes_host_name: false, ..*self }.late_ports();
        Some(format!(
            "a route leads visitors to {}, which this manifest keeps private, and a deploy of one service leaves the \
             routes as they are. Remove the route first, by a deploy of the whole app; or, if the new instances are \
             fit for visitors, put it into this manifest",
            describe(self.name, ports.first()?.as_ref())
        ))
    }

    /// A rollback closes the [late ports](Self::late_ports) at once.
    pub(super) fn withdrawal(&self) -> Option<String> {
        Some(format!(
            "{} closes at once, because the earlier revision keeps it private. If the earlier version sends those \
             requests to another service, they fail until that one is healthy",
            describe(self.name, self.late_ports().first()?.as_ref())
        ))
    }

    fn late_closing(&self) -> Option<String> {
        let port = describe(self.name, self.late_ports().first()?.as_ref());
        let is_built = self.next.spec.image.as_ref().is_some_and(|image| image.reference.is_empty());
        let hint = match is_built {
            true => {
                ". If its Dockerfile copies the manifest, each change of that makes new instances: list it in \
                     .dockerignore, and deploy that before you close the port"
            }
            false => "",
        };
        Some(format!(
            "this deploy makes {port} private, but visitors would reach the new instances there until it ends. Close \
             it in a deploy that leaves the instances as they are; or, if the new ones are fit for visitors, keep it \
             open in this deploy, and close it in the next{hint}"
        ))
    }

    /// Routes apply when a release starts, while the present revision still serves.
    fn early_opening(&self) -> Option<String> {
        let Self { name, present, next, .. } = *self;
        let (routed, open) =
            (Side { hosts: next.hosts, ..present }.routed_ports(name), present.public_ports(name));
        let port = routed.difference(&open).find(|port| self.is_release && present.has(port.as_ref()))?;
        Some(format!(
            "a route would lead visitors to {}, which the present revision keeps private, and that revision serves \
             until the release is promoted. Add the route in the next deploy",
            describe(name, port.as_ref())
        ))
    }

    /// Routes can hide a port that is public by name, and another revision may give that name to a private listener.
    pub(super) fn crossed_port(&self) -> Option<String> {
        let Self { name, present, next, .. } = *self;
        let (before, after) = (present.reachable_ports(name), next.reachable_ports(name));
        let mut chosen =
            before.union(&after).filter(|_| before != after && !before.is_empty() && !after.is_empty());
        let (old, new) = chosen.find_map(|port| {
            let (old, new) = present.number(port.as_ref()).zip(next.number(port.as_ref()))?;
            (old != new && (next.declares(old) || present.declares(new))).then_some((old, new))
        })?;
        Some(format!(
            "the edges would get other ports of `{name}` while {new} takes the place of {old}, so visitors could reach \
             the wrong one. Leave its routes and edge ports as they are in the deploy that changes the numbers; or \
             close them first, and open the new ones afterwards"
        ))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_model::app::CompiledApp;
    use std::path::Path;

    const PORTS: &str = "port = 8000\nports = { raw = 8002, admin = { port = 8001, protocol = 'http' } }\n";
    const ROUTE: &str = "[[host]]\n[[host.route]]\nto = 'web'\n";

    fn app(code: &str, keys: &str) -> CompiledApp {
        let text = format!(
            "manifest = 2\napp = 'shop'\nregions.ams.min = 1\n[service.front]\nrun = ['a']\npublic = true\nprimary = true\n\
             [service.web]\nrun = ['{code}']\n{keys}"
        );
        atoll_manifest::parse(&text, "atoll.toml", Path::new("/app")).unwrap().compile()
    }

    fn is_exposed(before: &CompiledApp, after: &CompiledApp, is_release: bool) -> bool {
        let name = &"web".parse().unwrap();
        let [present, next] =
            [before, after].map(|app| Side { spec: &app.services[name], hosts: &app.hosts });
        Transition { name, present, next, is_release, passes_host_name: false }.exposure().is_some()
    }

    #[test]
    fn new_instances_and_a_change_of_what_is_public_need_two_deploys_where_they_would_meet() {
        let (public, admin_route) = ("public = true\n", format!("{ROUTE}port = 'admin'"));
        let (edge_port, both) =
            ("[[tcp]]\nlisten = 7101\nto = 'web'\nport = 'raw'", format!("{public}{ROUTE}"));
        let cases = [
            (public, "", false, true),
            ("", public, false, false),
            (edge_port, "", false, true),
            ("", edge_port, false, false),
            (ROUTE, "", true, true),
            ("", ROUTE, false, true),
            (ROUTE, &admin_route, true, true),
            (ROUTE, ROUTE, false, false),
            (public, &both, false, false),
            (&both, public, false, false),
        ];
        for (before, after, if_rolling, if_released) in cases {
            let (present, keys) = (app("old", &format!("{PORTS}{before}")), format!("{PORTS}{after}"));
            let found = [false, true].map(|is_release| is_exposed(&present, &app("new", &keys), is_release));
            assert_eq!(found, [if_rolling, if_released], "from {before:?} to {after:?}");
        }
    }

    #[test]
    fn a_route_may_come_and_go_with_its_port() {
        let (without, with) =
            (app("old", "port = 8000"), app("new", &format!("{PORTS}{ROUTE}port = 'admin'")));
        assert!(!is_exposed(&without, &with, true) && !is_exposed(&with, &without, true));
    }

    #[test]
    fn ports_change_places_only_while_the_edges_keep_their_choice() {
        let app = |main, name, named, route| {
            let port = format!("ports.{name} = {{ port = {named}, protocol = 'http' }}");
            app("a", &format!("public = true\nport = {main}\n{port}\n{route}"))
        };
        let route = format!("{ROUTE}port = 'site'");
        let (first, last) = (app(8100, "admin", 8000, ""), app(8000, "site", 8100, &route));
        assert!(is_exposed(&first, &last, false) && is_exposed(&last, &first, false));
        assert!(!is_exposed(&first, &app(8000, "admin", 8100, ""), false));
    }
}
