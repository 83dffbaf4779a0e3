//! Plans the nodes of `atoll dev`: their roles, addresses and configuration files.

use super::ports::Ports;
use super::settings::Settings;
use crate::failure::{self, Failure, Outcome};
use atoll_control::BackupsConfig;
use atoll_host::{BuildsConfig, SandboxMode};
use atoll_model::{NodeName, RegionName, Role, Roles, SiteName};
use atoll_node::config::{
    AdminConfig, AnycastConfig, CaConfig, ControlConfig, DnsConfig, EdgeConfig, GatewayConfig, GossipConfig,
    HostConfig, JoinConfig, NodeConfig, restart_drain_ms,
};
use atoll_process::files;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// Builds reach the package mirrors of the developer's network, as they would on this machine.
const BUILD_NETWORKS: [&str; 6] =
    ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "192.0.2.0/24", "198.51.100.0/24", "203.0.113.0/24"];

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Simulated round trip inside a region with `--wan`, ms.
const WAN_NEAR_MS: u64 = 2;
/// Simulated round trip between regions that are not in `WAN_MS`, ms.
const WAN_FAR_MS: u64 = 120;
/// Typical round trips on the internet, ms.
const WAN_MS: [(&str, &str, u64); 3] = [("fra", "was", 90), ("fra", "sin", 160), ("was", "sin", 230)];
/// Latitude and longitude of known regions.
const PLACES: [(&str, f64, f64); 3] = [("fra", 50.11, 8.68), ("was", 38.9, -77.04), ("sin", 1.35, 103.82)];
/// How long a node's open work may take to finish after SIGTERM, ms.
const DRAIN_MS: u64 = 3_000;
#[derive(Debug, Clone)]
pub(crate) struct NodePlan {
    /// Contents of the configuration file.
    pub config: NodeConfig,
    /// Path of the configuration file.
    pub config_path: PathBuf,
    /// Log file for the node's output.
    pub log_path: PathBuf,
}

impl NodePlan {
    pub(crate) fn name(&self) -> &str {
        self.config.name.as_str()
    }

    /// Returns every address on which the node listens.
    pub(crate) fn listens(&self) -> Vec<SocketAddr> {
        let NodeConfig { roles, admin, gossip, edge, gateway, control, dns, .. } = &self.config;
        let mut all = vec![admin.listen, gossip.listen];
        all.extend(dns.listen.iter().copied());
        if roles.has(Role::Edge) {
            all.extend(edge.https.iter().chain(&edge.http).chain(&edge.peer_listen).copied());
        }
        if roles.has(Role::Gateway) {
            all.push(gateway.listen);
        }
        if roles.has(Role::Control) {
            all.extend([control.api_listen, control.node_plane_listen]);
        }
        all
    }
}

/// The planned platform.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    /// The control node, then each region's edges, gateway and host.
    pub nodes: Vec<NodePlan>,
    /// Address of the API.
    pub api: SocketAddr,
    /// Path of the public test CA's certificate.
    pub public_ca: PathBuf,
    /// Addresses of the CA on this machine, if the user wants one.
    pub acme: Option<AcmeAddresses>,
    /// Addresses by purpose, saved for the next start.
    pub addresses: BTreeMap<String, SocketAddr>,
    /// Apps answer at `<app>.<zone>`.
    pub zone: String,
}

impl Layout {
    /// Chooses addresses and fills in every node's configuration. Writes nothing.
    pub(super) fn new(settings: &Settings, ports: &mut Ports) -> Outcome<Self> {
        // Checks the ports that the user chose first, so that a taken one is reported before
        // anything else.
        let mut public = Vec::new();
        // The first edge of each site has the same address with and without further edges.
        let edges = (1..=settings.edges).flat_map(|n| settings.regions.iter().map(move |region| (region, n)));
        for (n, (region, number)) in edges.enumerate() {
            let (ip, name) = (edge_ip(n), numbered(region.as_str(), number));
            // A CA asks every address at the same port.
            let same = |port: u16, first: Option<u16>| match first {
                Some(first) if settings.acme && port == 0 => first,
                _ => port,
            };
            let first: Option<&(_, _, SocketAddr, SocketAddr)> = public.first();
            let https_port = same(settings.https_port, first.map(|(.., https)| https.port()));
            let http_port = same(settings.http_port, first.map(|(_, _, http, _)| http.port()));
            let https = ports.fixed_or_pick(&format!("{name}-https"), ip, https_port, "--https-port")?;
            let http = ports.fixed_or_pick(&format!("{name}-http"), ip, http_port, "--http-port")?;
            public.push((region, number, http, https));
        }
        let api = ports.pick("api", LOOPBACK)?;
        let node_plane = ports.pick("node-plane", LOOPBACK)?;
        let control_gossip = ports.pick("control-gossip", LOOPBACK)?;
        let public_ca = settings.data.join("public-ca.pem");
        let mut of_ca = |purpose: &str| ports.pick(purpose, LOOPBACK);
        let acme = match settings.acme {
            true => Some(AcmeAddresses {
                directory: of_ca("acme")?,
                management: of_ca("acme-management")?,
                dns: of_ca("acme-dns")?,
                dns_management: of_ca("acme-dns-management")?,
            }),
            false => None,
        };

        let mut build = Builder { settings, ports, join: node_plane, seed: control_gossip };
        let first = settings.regions.first().ok_or_else(|| Failure::usage("no region is given"))?;
        let mut control = build.node(first, Role::Control)?;
        control.config.join = JoinConfig::default();
        control.config.gossip = GossipConfig { listen: control_gossip, ..GossipConfig::default() };
        control.config.control = ControlConfig {
            api_listen: api,
            node_plane_listen: node_plane,
            zone: settings.zone.clone(),
            public_https_port: public.first().map_or(443, |(.., https)| https.port()),
            regions: settings.regions.clone(),
            registries: settings.images.registries.clone(),
            registry_ca: settings.images.registry_ca.clone(),
            docker_hub_mirror: settings.images.docker_hub_mirror.clone(),
            backups: Some(BackupsConfig {
                folder: Some(settings.data.join("backups")),
                ..BackupsConfig::default()
            }),
            ..ControlConfig::default()
        };
        if let Some(ms) = settings.min_healthy_ms {
            control.config.control.timing.min_healthy_ms = ms;
        }
        control.config.dns = build.dns("dns", LOOPBACK)?;
        let ca = CaConfig::default();
        control.config.ca = CaConfig {
            node_certificate_s: settings.node_certificate_s.unwrap_or(ca.node_certificate_s),
            workload_certificate_s: settings.workload_certificate_s.unwrap_or(ca.workload_certificate_s),
            ..ca
        };
        let mut nodes = vec![control];
        for region in &settings.regions {
            for (_, number, http, https) in public.iter().filter(|(of, ..)| *of == region) {
                let mut edge = build.numbered_node(region, Role::Edge, *number)?;
                edge.config.edge = build.edge(&edge.config, *number, *http, *https)?;
                edge.config.dns =
                    build.dns(&format!("{}-dns", numbered(region.as_str(), *number)), https.ip())?;
                nodes.push(edge);
            }
            let mut gateway = build.node(region, Role::Gateway)?;
            let listen = build.ports.pick(&format!("{region}-gateway"), LOOPBACK)?;
            let (workers, wan) = (settings.workers, build.wan(region));
            gateway.config.gateway = GatewayConfig { listen, workers, wan, ..GatewayConfig::default() };
            nodes.push(gateway);
            let mut host = build.node(region, Role::Host)?;
            host.config.host = HostConfig {
                stop_instances_on_exit: true,
                engine: settings.images.engine.clone(),
                container_network: settings.images.container_network.clone(),
                network: settings.network,
                sandbox: if settings.sandbox { SandboxMode::Auto } else { SandboxMode::Off },
                builds: BuildsConfig {
                    egress_networks: BUILD_NETWORKS.map(String::from).into(),
                    ..BuildsConfig::default()
                },
                ..HostConfig::default()
            };
            nodes.push(host);
        }
        let own: Vec<SocketAddr> = nodes.iter().flat_map(NodePlan::listens).collect();
        // Apps request their own URL, whose name under `.localhost` stands for 127.0.0.1.
        let public_address = public.first().map(|(.., https)| *https);
        for node in &mut nodes {
            if node.config.roles.has(Role::Edge) {
                node.config.edge.outside_loopback = true;
                node.config.edge.outside_refused.clone_from(&own);
            }
            if node.config.roles.has(Role::Gateway) {
                node.config.gateway.outside_loopback = true;
                node.config.gateway.outside_files = Some(settings.data.join("endpoints"));
                node.config.gateway.outside_resolvers = settings.acme_dns.into_iter().collect();
                node.config.gateway.outside_refused.clone_from(&own);
            }
            if node.config.roles.has(Role::Host) {
                node.config.host.egress_loopback = true;
                node.config.host.egress_refused =
                    own.iter().copied().filter(|address| Some(*address) != public_address).collect();
                node.config.host.egress_loopback_ports.extend(public_address.map(|address| address.port()));
            }
        }
        let addresses = build.ports.given().clone();
        Ok(Self { nodes, api, public_ca, acme, addresses, zone: settings.zone.clone() })
    }

    /// Writes the configuration files and creates the folders.
    pub(crate) fn write(&self, data: &Path) -> Outcome {
        for folder in [data.join("nodes"), data.join("logs"), data.join("tokens")] {
            files::private_dir(&folder)
                .map_err(|error| failure::io(format!("cannot create {}", folder.display()), &error))?;
        }
        for node in &self.nodes {
            let text = toml::to_string(&node.config).map_err(|error| {
                Failure::failed(format!("cannot write the configuration of {}: {error}", node.name()))
            })?;
            files::write_atomic(&node.config_path, text.as_bytes(), 0o600).map_err(|error| {
                failure::io(format!("cannot write {}", node.config_path.display()), &error)
            })?;
        }
        Ok(())
    }

    pub(crate) fn control(&self) -> Option<&NodePlan> {
        self.nodes.first()
    }

    /// Returns the URL of the API.
    pub(crate) fn api_url(&self) -> String {
        format!("http://{}", self.api)
    }

    /// Returns the regions in their configured order.
    pub(crate) fn regions(&self) -> Vec<RegionName> {
        let mut regions: Vec<RegionName> = self.edges().map(|(region, _)| region.clone()).collect();
        regions.dedup();
        regions
    }

    /// Returns the region and HTTPS address of each edge.
    pub(crate) fn edges(&self) -> impl Iterator<Item = (&RegionName, SocketAddr)> {
        self.nodes.iter().filter_map(|node| Some((&node.config.region, *node.config.edge.https.first()?)))
    }
}

struct Builder<'s> {
    settings: &'s Settings,
    ports: &'s mut Ports,
    join: SocketAddr,
    seed: SocketAddr,
}

impl Builder<'_> {
    fn node(&mut self, region: &RegionName, role: Role) -> Outcome<NodePlan> {
        self.numbered_node(region, role, 1)
    }

    fn numbered_node(&mut self, region: &RegionName, role: Role, number: usize) -> Outcome<NodePlan> {
        let wrong = |error: atoll_model::NameError| Failure::usage(error.to_string()).place("--regions");
        let site = SiteName::new(format!("{region}1")).map_err(wrong)?;
        let name = NodeName::new(numbered(&format!("{site}-{role}"), number)).map_err(wrong)?;
        let data = &self.settings.data;
        let place = PLACES.iter().find(|(place, ..)| *place == region.as_str());
        let admin = self.ports.pick(&format!("{name}-admin"), LOOPBACK)?;
        let gossip = self.ports.pick(&format!("{name}-gossip"), LOOPBACK)?;
        Ok(NodePlan {
            config_path: data.join("nodes").join(format!("{name}.toml")),
            log_path: data.join("logs").join(format!("{name}.log")),
            config: NodeConfig {
                labels: Default::default(),
                public_address: None,
                public_ip: None,
                site,
                region: region.clone(),
                availability_zone: String::new(),
                roles: Roles::NONE.with(role),
                data_dir: data.join("nodes").join(name.as_str()),
                latitude: place.map_or(0.0, |(_, latitude, _)| *latitude),
                longitude: place.map_or(0.0, |(.., longitude)| *longitude),
                join: JoinConfig {
                    control: vec![self.join],
                    token_file: Some(data.join("tokens").join(name.as_str())),
                },
                gossip: GossipConfig { listen: gossip, seeds: vec![self.seed], ..GossipConfig::default() },
                admin: AdminConfig { listen: admin, health_listen: None },
                telemetry: self.settings.telemetry.clone(),
                edge: EdgeConfig::default(),
                gateway: GatewayConfig::default(),
                host: HostConfig::default(),
                control: ControlConfig::default(),
                anycast: AnycastConfig::default(),
                dns: DnsConfig::default(),
                ca: CaConfig::default(),
                drain_ms: DRAIN_MS,
                restart_drain_ms: restart_drain_ms(),
                name,
            },
        })
    }

    fn dns(&mut self, purpose: &str, ip: IpAddr) -> Outcome<DnsConfig> {
        let listen = vec![self.ports.pick(purpose, ip)?];
        Ok(DnsConfig { listen, zone: Some(self.settings.zone.clone()), ..DnsConfig::default() })
    }

    /// Returns simulated round trips to the regions' gateways, if the user wants them.
    fn wan(&self, region: &RegionName) -> BTreeMap<RegionName, u64> {
        if self.settings.wan { wan(region, &self.settings.regions) } else { BTreeMap::new() }
    }

    fn edge(
        &mut self,
        node: &NodeConfig,
        number: usize,
        http: SocketAddr,
        https: SocketAddr,
    ) -> Outcome<EdgeConfig> {
        let (region, site) = (&node.region, numbered(node.site.as_str(), number));
        Ok(EdgeConfig {
            http: vec![http],
            https: vec![https],
            public_https_port: https.port(),
            workers: self.settings.workers,
            access_log: Some(self.settings.data.join("logs").join(format!("{site}-access.log"))),
            wan: self.wan(region),
            peer_listen: Some(self.ports.pick(&format!("{}-peers", node.name), LOOPBACK)?),
            ..EdgeConfig::default()
        })
    }
}

/// Adds a number to a name, except for the first.
fn numbered(name: &str, number: usize) -> String {
    if number == 1 { name.to_owned() } else { format!("{name}-{number}") }
}

/// Returns simulated round trips from one region to all, ms.
fn wan(from: &RegionName, regions: &[RegionName]) -> BTreeMap<RegionName, u64> {
    let ms = |to: &RegionName| {
        let between = |a: &str, b: &str| {
            (from.as_str() == a && to.as_str() == b) || (from.as_str() == b && to.as_str() == a)
        };
        let known = WAN_MS.iter().find(|(a, b, _)| between(a, b)).map(|(.., ms)| *ms);
        if from == to { WAN_NEAR_MS } else { known.unwrap_or(WAN_FAR_MS) }
    };
    regions.iter().map(|to| (to.clone(), ms(to))).collect()
}

/// The addresses of the CA.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AcmeAddresses {
    pub(super) directory: SocketAddr,
    pub(super) management: SocketAddr,
    pub(super) dns: SocketAddr,
    pub(super) dns_management: SocketAddr,
}

/// The loopback address of edge `n`, counted from 0.
pub(super) fn edge_ip(n: usize) -> IpAddr {
    IpAddr::from([127, 0, 0, u8::try_from(n + 1).unwrap_or(u8::MAX)])
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn settings(data: &Path) -> Settings {
        Settings {
            data: data.to_owned(),
            regions: ["fra", "was", "sin"].map(|name| RegionName::new(name).unwrap()).to_vec(),
            https_port: 0,
            http_port: 0,
            demo: false,
            acme: false,
            acme_dns: None,
            acme_certificate_s: None,
            context: false,
            zone: "localhost".to_owned(),
            wan: true,
            telemetry: atoll_node::config::TelemetryConfig::default(),
            edges: 1,
            workers: 1,
            node_certificate_s: Some(10),
            workload_certificate_s: None,
            min_healthy_ms: None,
            sandbox: false,
            is_new: true,
            network: atoll_host::NetworkMode::Auto,
            images: crate::args::ImageArgs::default(),
        }
    }

    #[test]
    fn ten_nodes_are_written_and_can_be_read() {
        let folder = tempfile::tempdir().unwrap();
        let layout = Layout::new(&settings(folder.path()), &mut Ports::all_free()).unwrap();
        layout.write(folder.path()).unwrap();
        assert_eq!(layout.nodes.len(), 10);
        for node in &layout.nodes {
            assert_eq!(NodeConfig::load(&node.config_path).unwrap(), node.config);
        }
        assert_eq!(layout.control().unwrap().config.ca.node_certificate_s, 10);
        let mut addresses: Vec<_> = layout.addresses.values().collect();
        let all = addresses.len();
        addresses.sort();
        addresses.dedup();
        assert_eq!(addresses.len(), all);
    }

    #[test]
    fn edges_are_on_addresses_of_their_own() {
        let folder = tempfile::tempdir().unwrap();
        let layout = Layout::new(&settings(folder.path()), &mut Ports::all_free()).unwrap();
        let ips: Vec<String> = layout.edges().map(|(_, https)| https.ip().to_string()).collect();
        assert_eq!(ips, ["127.0.0.1", "127.0.0.2", "127.0.0.3"]);
    }

    #[test]
    fn more_edges_leave_the_first_where_they_are() {
        let folder = tempfile::tempdir().unwrap();
        let twice = Settings { edges: 2, ..settings(folder.path()) };
        let layout = Layout::new(&twice, &mut Ports::all_free()).unwrap();
        let edges = layout.nodes.iter().filter(|node| node.config.roles.has(Role::Edge));
        let edges: Vec<_> =
            edges.map(|node| (node.name(), node.config.edge.https[0].ip().to_string())).collect();
        assert_eq!(edges[0], ("fra1-edge", "127.0.0.1".to_owned()));
        assert_eq!(edges[1], ("fra1-edge-2", "127.0.0.4".to_owned()));
        assert_eq!(edges[2], ("was1-edge", "127.0.0.2".to_owned()));
        assert_eq!(edges.len(), 6);
    }

    #[test]
    fn the_next_start_uses_the_same_addresses() {
        let folder = tempfile::tempdir().unwrap();
        let mut ports = Ports::all_free();
        let first = Layout::new(&settings(folder.path()), &mut ports).unwrap();
        ports.start_again();
        let second = Layout::new(&settings(folder.path()), &mut ports).unwrap();
        assert_eq!(first.addresses, second.addresses);
    }

    #[test]
    fn distances_are_the_same_both_ways() {
        let regions = ["fra", "was", "sin", "xyz"].map(|name| RegionName::new(name).unwrap());
        for a in &regions {
            for b in &regions {
                assert_eq!(wan(a, &regions)[b], wan(b, &regions)[a]);
            }
        }
        assert_eq!(wan(&regions[1], &regions)["sin"], 230);
    }
}
