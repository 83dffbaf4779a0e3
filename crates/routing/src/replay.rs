//! Reads `Atoll-Replay` and `fly-replay`, and works out where the request is sent again.

use atoll_model::{AppName, ClusterName, InstanceSelector, ObjectId, RegionName, ServiceName};
use std::str::FromStr;

const DIRECTIVE_BYTES_MAX: usize = 1024;

/// What an instance asks for: `region=fra;state=write`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplayDirective {
    /// In the order of preference. `None` stands for `any`.
    regions: Vec<Option<RegionName>>,
    /// The first label of a hostname, or an instance's id.
    instance: Option<String>,
    app: Option<AppName>,
    service: Option<ServiceName>,
    /// Passed on to the target.
    pub state: Option<String>,
}

/// A directive is malformed, names no target, or has an unknown key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a replay directive")]
pub struct InvalidDirective;

impl FromStr for ReplayDirective {
    type Err = InvalidDirective;

    fn from_str(text: &str) -> Result<Self, InvalidDirective> {
        if text.len() > DIRECTIVE_BYTES_MAX {
            return Err(InvalidDirective);
        }
        let mut directive = Self::default();
        for pair in text.split(';').map(str::trim).filter(|pair| !pair.is_empty()) {
            directive.read(pair).ok_or(InvalidDirective)?;
        }
        let Self { regions, instance, app, service, .. } = &directive;
        let has_target = !regions.is_empty() || instance.is_some() || app.is_some() || service.is_some();
        has_target.then_some(directive).ok_or(InvalidDirective)
    }
}

impl ReplayDirective {
    /// A repeated key is refused: a client's text in `state` must not replace the target.
    fn read(&mut self, pair: &str) -> Option<()> {
        let (key, value) = pair.split_once('=')?;
        let value = value.trim().trim_matches('"');
        let is_new = match key.trim() {
            "region" => {
                let region =
                    |name: &str| if name == "any" { Some(None) } else { name.parse().ok().map(Some) };
                let regions = value.split(',').map(str::trim).map(region).collect::<Option<_>>()?;
                std::mem::replace(&mut self.regions, regions).is_empty()
            }
            "instance" => {
                let mut labels = value.split('.');
                // Ids have the shape of names.
                let id = labels.next()?.parse::<ServiceName>().ok()?;
                if let Some(region) = labels.next().filter(|_| self.regions.is_empty()) {
                    self.regions.push(Some(region.parse().ok()?));
                    // A hostname stays with its volumes when they move to another region.
                    self.regions.extend(id.as_str().parse::<ObjectId>().is_ok().then_some(None));
                }
                self.instance.replace(id.to_string()).is_none()
            }
            "app" => self.app.replace(value.parse().ok()?).is_none(),
            "service" => self.service.replace(value.parse().ok()?).is_none(),
            "state" => self.state.replace(value.to_owned()).is_none(),
            _ => false,
        };
        is_new.then_some(())
    }

    /// The service that gets the request. It is always of the source's organization.
    #[must_use]
    pub fn cluster(&self, source: &ClusterName) -> ClusterName {
        let app = self.app.as_ref().unwrap_or(&source.app).clone();
        let main = || "web".parse().ok().filter(|_| app != source.app);
        let service = self.service.clone().or_else(main).unwrap_or_else(|| source.service.clone());
        ClusterName { org: source.org.clone(), app, service }
    }

    /// The places to try, in order, for a service that runs in `regions`. `None` is the nearest healthy region.
    #[must_use]
    pub fn candidates(&self, regions: &[RegionName]) -> Vec<Option<InstanceSelector>> {
        let wanted = if self.regions.is_empty() { &[None][..] } else { &self.regions };
        let mut candidates = Vec::new();
        let mut add = |region: Option<&RegionName>| {
            let candidate = region
                .map(|region| InstanceSelector { region: region.clone(), hostname: self.instance.clone() });
            if !candidates.contains(&candidate) {
                candidates.push(candidate);
            }
        };
        for region in wanted {
            match region {
                Some(region) if regions.contains(region) => add(Some(region)),
                Some(_) => {}
                // Edges don't know where an instance is.
                None if self.instance.is_some() => regions.iter().for_each(|region| add(Some(region))),
                None => add(None),
            }
        }
        candidates
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn plan(text: &str) -> String {
        let directive: ReplayDirective = text.parse().unwrap();
        let places = directive.candidates(&["fra".parse().unwrap(), "was".parse().unwrap()]);
        let places = places
            .iter()
            .map(|place| place.as_ref().map_or_else(|| " any".to_owned(), |place| format!(" {place}")));
        directive.cluster(&"acme/shop/api".parse().unwrap()).to_string() + &places.collect::<String>()
    }

    #[test]
    fn directives_name_a_service_and_its_places() {
        for (text, expected) in [
            ("region=fra", "acme/shop/api fra"),
            (" region = \"sin, was,was,any\" ; state=a=b;", "acme/shop/api was any"),
            ("region=sin", "acme/shop/api"),
            ("instance=i-1", "acme/shop/api i-1.fra i-1.was"),
            ("instance=i-1.was.api.shop.internal", "acme/shop/api i-1.was"),
            (
                "instance=o-01k5xj4q0nv00k4gh0gpyeqyv6.was.api.shop.internal",
                "acme/shop/api o-01k5xj4q0nv00k4gh0gpyeqyv6.was o-01k5xj4q0nv00k4gh0gpyeqyv6.fra",
            ),
            ("service=admin", "acme/shop/admin any"),
            ("app=billing", "acme/billing/web any"),
            ("app=shop", "acme/shop/api any"),
        ] {
            assert_eq!(plan(text), expected, "{text}");
        }
    }

    #[test]
    fn anything_else_is_refused() {
        for text in [
            "",
            "fra",
            "state=x",
            "region=",
            "region=fra;region=was",
            "app=other/shop",
            "region=fra;elsewhere=true",
        ] {
            assert_eq!(text.parse::<ReplayDirective>(), Err(InvalidDirective), "{text}");
        }
    }
}
