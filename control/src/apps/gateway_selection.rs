//! Turns an external service's `where` about sites and labels into regions.

use super::fault::Fault;
use super::rejection::DeployRejection;
use crate::state::world::{NodeSeen, World};
use atoll_model::app::CompiledApp;
use atoll_model::{Role, Selector};

fn selects(selector: &Selector, gateway: &NodeSeen) -> bool {
    let mut labels = gateway.facts.labels.clone();
    labels.extend([
        ("region".to_owned(), gateway.region.to_string()),
        ("site".to_owned(), gateway.facts.site.clone()),
    ]);
    selector.selects(&labels)
}

/// Keeps the regions whose gateways are selected. All gateways of a region connect to the service, so a selector that
/// tells them apart is refused.
pub(crate) fn resolve(world: &World, app: &mut CompiledApp) -> Result<(), DeployRejection> {
    let mut faults = Vec::new();
    for (name, spec) in &mut app.services {
        let Some(selector) = spec.gateway_selector.take() else { continue };
        let mut fault = |message| faults.push(Fault { field: format!("services.{name}.where"), message });
        if !spec.is_external() {
            fault("it belongs to `endpoints`, which are missing".to_owned());
            continue;
        }
        spec.regions.retain(|region, _| {
            let gateways = world.nodes.values().filter(|seen| seen.roles.has(Role::Gateway) && seen.region == *region);
            let (selected, others): (Vec<&NodeSeen>, Vec<_>) = gateways.partition(|seen| selects(&selector, seen));
            if let (Some(one), Some(other)) = (selected.first(), others.first()) {
                fault(format!(
                    "`{selector}` selects {} and not {}, but all gateways of {region} would connect: select whole regions",
                    one.facts.name, other.facts.name
                ));
            }
            !selected.is_empty()
        });
        if spec.regions.is_empty() {
            fault(format!(
                "`{selector}` selects no gateway in the app's regions; they have `site`, `region` and their `labels`"
            ));
        }
    }
    if faults.is_empty() { Ok(()) } else { Err(DeployRejection::Invalid(faults)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::node;

    /// The regions of a service with this `where`. Each gateway is given by its region and its tier.
    fn regions(selector: &str, gateways: &[(&str, &str)]) -> Result<String, String> {
        let mut world = World::default();
        for (number, (region, tier)) in gateways.iter().enumerate() {
            let (name, mut seen) = node(&format!("gateway-{number}"), region, Role::Gateway);
            seen.facts.labels.insert("tier".to_owned(), (*tier).to_owned());
            world.nodes.insert(name, seen);
        }
        let text = format!(
            "manifest = 1\napp = 'shop'\n[regions]\nfra = {{ min = 1 }}\nwas = {{ min = 1 }}\n\
             [service.db]\nprotocol = 'tcp'\nendpoints = ['db.example:5432']\nwhere = '{selector}'\n"
        );
        let mut app = atoll_manifest::parse(&text, "atoll.toml", "/".as_ref()).unwrap().compile();
        resolve(&world, &mut app).map_err(|refusal| format!("{refusal:?}"))?;
        let spec = app.services.values().next().unwrap();
        assert_eq!(spec.gateway_selector, None);
        Ok(Vec::from_iter(spec.regions.keys().map(ToString::to_string)).join(","))
    }

    #[test]
    fn labels_select_whole_regions() {
        let gateways = [("fra", "gold"), ("was", "tin")];
        assert_eq!(regions("tier = gold", &gateways).unwrap(), "fra");
        assert_eq!(regions("tier, region != fra", &gateways).unwrap(), "was");
        assert!(regions("tier = lead", &gateways).unwrap_err().contains("selects no gateway"));
        assert!(
            regions("tier = gold", &[("fra", "gold"), ("fra", "tin")]).unwrap_err().contains("whole regions")
        );
    }
}
