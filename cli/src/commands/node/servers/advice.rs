//! What the operator has to do outside of the server: DNS records and firewall rules.

use crate::failure::{Failure, Outcome};
use crate::out::{self, Paint};
use atoll_model::Role;
use atoll_node::config::NodeConfig;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::time::Duration;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// What `setup` and `join` have done. With `-o json`, also what they tell the machine that runs them over ssh.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Summary {
    pub node: String,
    pub public_address: Option<IpAddr>,
    pub dry_run: bool,
    pub steps: Vec<String>,
    /// As in a zone file.
    pub dns_records: Vec<String>,
    pub firewall: Vec<FirewallRule>,
    pub warnings: Vec<String>,
    /// The command for the next server.
    pub join_command: Option<String>,
    /// The API's URL, after `setup`.
    pub api: Option<String>,
    pub data_dir: Option<String>,
    /// Whether it is a control node that takes part in the control nodes' own etcd, after `join`.
    pub runs_etcd: bool,
    /// Whether its host has built and run a test image.
    pub builds_images: bool,
    /// The commands that open the ports in the server's own firewall, if that is ufw.
    pub ufw_commands: Vec<String>,
    pub zone: String,
    /// After `setup --backups`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_key: Option<String>,
    /// The inventory of the backup that `setup --restore` has read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<atoll_control::recovery::Inventory>,
    /// The status of the recovery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<atoll_api_types::recovery::RecoveryView>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FirewallRule {
    pub from: String,
    pub ports: Vec<String>,
}

impl Summary {
    pub(super) fn of(config: &NodeConfig, public: IpAddr, zone: &str) -> Self {
        let (name, addresses) = (&config.name, config.client_addresses(public));
        let records = |owner: &str| {
            Vec::from_iter(
                addresses
                    .iter()
                    .map(|ip| format!("{owner}. {} {ip}", if ip.is_ipv4() { "A" } else { "AAAA" })),
            )
        };
        let mut dns_records = match () {
            () if config.dns.is_on() => {
                [vec![format!("{zone}. NS {name}.ns.{zone}.")], records(&format!("{name}.ns.{zone}"))]
                    .concat()
            }
            () if config.roles.has(Role::Edge) => records(&format!("*.{zone}")),
            () => Vec::new(),
        };
        let has_edge = config.roles.has(Role::Edge);
        let public_name =
            config.control.public_name.iter().filter(|name| has_edge && !name.ends_with(&format!(".{zone}")));
        dns_records.extend(public_name.flat_map(|name| records(name)));
        let firewall = firewall(config);
        Self {
            node: name.to_string(),
            public_address: Some(public),
            zone: zone.to_owned(),
            dns_records,
            firewall,
            ..Self::default()
        }
    }

    /// Reads what the command on a server has printed. Its login script may have written something first.
    pub(super) fn read(text: &str) -> Outcome<Self> {
        let json = text.find("{\n").map_or(text, |start| &text[start..]);
        serde_json::from_str(json)
            .map_err(|error| Failure::failed(format!("the server's answer can't be read: {error}")))
    }

    /// Warns if this program, which the server runs from now on, is not optimized.
    pub(super) fn check_build(&mut self) {
        if !atoll_os::IS_OPTIMIZED {
            self.warnings.push(format!("this build is not optimized: {}", atoll_doctor::UNOPTIMIZED_ADVICE));
        }
    }

    /// Warns if apps would share the dashboard's cookies.
    pub(super) fn check_public_name(&mut self, config: &NodeConfig) {
        let suffix = format!(".{}", self.zone);
        if let Some(name) =
            config.control.public_name.as_ref().filter(|name| format!(".{name}").ends_with(&suffix))
        {
            self.warnings.push(format!(
                "{name} is in the apps' zone, so an app can sign its visitors out of the dashboard: choose another \
                 domain if you host others' apps"
            ));
        }
    }

    /// Names the commands for the ports that an active ufw has no rule for.
    pub(super) fn check_ufw(&mut self) {
        self.ufw_commands =
            ufw_commands(&super::step::output(&["ufw", "status"]).unwrap_or_default(), &self.firewall);
    }

    /// Warns if the zone's wildcard does not lead to this edge yet.
    pub(super) async fn check_dns(&mut self, config: &NodeConfig, zone: &str) {
        let Some(public) =
            self.public_address.filter(|_| config.roles.has(Role::Edge) && !config.dns.is_on())
        else {
            return;
        };
        // A name of its own, so that no resolver remembers that an app's name does not exist.
        let name = format!("check-{:08x}.{zone}.", rand::random::<u32>());
        let found = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((name, 443))).await;
        if !found.is_ok_and(|found| found.is_ok_and(|mut found| found.any(|address| address.ip() == public)))
        {
            let warning = format!(
                "*.{zone} does not lead to {public} yet: until you add the record, no client comes to this server"
            );
            self.warnings.push(warning);
        }
    }

    /// Takes back the advice that would send clients to this server, which is part of a rehearsal.
    pub(super) fn omit_dns(&mut self) {
        self.dns_records.clear();
        self.warnings.retain(|warning| !warning.starts_with(&format!("*.{} ", self.zone)));
    }

    pub(super) fn print(&self, format: out::Format) {
        if format == out::Format::Json {
            return out::json(&serde_json::json!(self));
        }
        self.write(out::data);
    }

    /// Beside a failure, whose cause may be among the rules.
    pub(super) fn print_to_stderr(&self) {
        self.write(out::note);
    }

    fn write(&self, print: fn(&str)) {
        let section = |heading: &str, lines: Vec<String>| {
            if !lines.is_empty() {
                print(&format!("\n{heading}"));
                lines.iter().for_each(|line| print(&format!("  {}", out::harmless(line))));
            }
        };
        section("DNS records:", self.dns_records.clone());
        let rule = |rule: &FirewallRule| format!("{} from {}", rule.ports.join(", "), rule.from);
        section("Firewall rules:", self.firewall.iter().map(rule).collect());
        section("ufw is active on the server. Open these ports there:", self.ufw_commands.clone());
        section(
            "To add a server, run this on it within an hour (`atoll nodes add` has more options):",
            Vec::from_iter(self.join_command.clone()),
        );
        section(
            "The recovery key. Keep it away from these servers and this machine; without it, nobody can read the backups:",
            Vec::from_iter(self.recovery_key.clone()),
        );
        for warning in &self.warnings {
            out::note(&format!("{} {}", out::for_stderr(Paint::Warning, "warning:"), out::harmless(warning)));
        }
    }
}

fn firewall(config: &NodeConfig) -> Vec<FirewallRule> {
    let (tcp, udp) = (|port: u16| format!("{port}/tcp"), |port: u16| format!("{port}/udp"));
    let (mut clients, mut nodes) = (Vec::new(), vec![udp(config.gossip.listen.port())]);
    if config.roles.has(Role::Edge) {
        clients.extend(config.edge.http.iter().map(|address| tcp(address.port())));
        clients
            .extend(config.edge.https.iter().flat_map(|address| [tcp(address.port()), udp(address.port())]));
    }
    clients.extend(config.dns.listen.iter().flat_map(|address| [tcp(address.port()), udp(address.port())]));
    let mut users = Vec::new();
    if config.roles.has(Role::Control) {
        users.push(tcp(config.control.api_listen.port()));
        nodes.push(tcp(config.control.node_plane_listen.port()));
    }
    nodes.extend(config.roles.has(Role::Gateway).then(|| tcp(config.gateway.listen.port())));
    nodes.extend(
        config
            .host
            .shared_listen()
            .filter(|_| config.roles.has(Role::Host))
            .map(|address| tcp(address.port())),
    );
    nodes.sort();
    let mut seen = std::collections::BTreeSet::new();
    clients.retain(|port| seen.insert(port.clone()));
    let rules = [
        ("anywhere".to_owned(), clients),
        ("users of the CLI, and other control nodes".to_owned(), users),
        ("the other nodes".to_owned(), nodes),
    ];
    rules
        .into_iter()
        .filter(|(_, ports)| !ports.is_empty())
        .map(|(from, ports)| FirewallRule { from, ports })
        .collect()
}

fn ufw_commands(status: &str, rules: &[FirewallRule]) -> Vec<String> {
    let allowed: Vec<&str> = status
        .lines()
        .filter(|line| line.contains(" ALLOW "))
        .filter_map(|line| line.split(' ').next())
        .collect();
    let is_open = |port: &str| {
        allowed
            .iter()
            .any(|rule| port.strip_prefix(rule).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
    };
    let ports = rules
        .iter()
        .flat_map(|rule| &rule.ports)
        .filter(|port| status.starts_with("Status: active") && !is_open(port));
    ports.map(|port| format!("ufw allow {port}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ports_that_ufw_blocks_are_named() {
        let rules = [FirewallRule {
            from: String::new(),
            ports: ["80/tcp", "443/udp", "7400/tcp"].map(String::from).into(),
        }];
        let status = "Status: active\n\nTo  Action  From\n80/tcp  ALLOW  Anywhere\n443  ALLOW  Anywhere\n740  ALLOW  Anywhere\n";
        assert_eq!(ufw_commands(status, &rules), ["ufw allow 7400/tcp"]);
        assert!(ufw_commands("Status: inactive\n", &rules).is_empty());
    }
}
