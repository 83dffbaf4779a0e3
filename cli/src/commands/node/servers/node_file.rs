//! `/etc/atoll/node.toml`: the keys that a command wants there, merged into what the operator has.

use super::install::{CONFIG_FOLDER, DATA_DIR};
use super::step::{Journal, Step};
use crate::args::MachineArgs;
use crate::commands::support::agreed;
use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_control::SharedSettings;
use atoll_model::{NodeName, RegionName, Role, Roles, SiteName};
use atoll_node::config::NodeConfig;
use atoll_process::address::{of_other_family, of_same_family, unspecified_like};
use atoll_process::text::{self, chain};
use serde_json::Value as Json;
use std::io::{ErrorKind, IsTerminal};
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::Path;
use toml_edit::{DocumentMut, Item, Table, Value};

pub(super) const PATH: &str = "/etc/atoll/node.toml";
/// Where `atoll uninstall` leaves `/etc/atoll`.
pub(super) const KEPT_FOLDER: &str = "/var/lib/atoll/configuration";
pub(super) const API_PORT: u16 = 7400;
const HEADING: &str = "# Atoll's node on this machine. After a change: `atoll node --config /etc/atoll/node.toml --check`, and\n\
                       # `systemctl restart atoll-node`.\n\n";
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Who a node is. Its certificates say the same, so none of it can change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeIdentity {
    pub name: NodeName,
    pub site: SiteName,
    pub region: RegionName,
    pub roles: Roles,
}

impl NodeIdentity {
    pub(super) fn of(config: &NodeConfig) -> Self {
        Self {
            name: config.name.clone(),
            site: config.site.clone(),
            region: config.region.clone(),
            roles: config.roles,
        }
    }
}

impl std::fmt::Display for NodeIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({}; site {}, region {})", self.name, self.roles, self.site, self.region)
    }
}

#[derive(Debug, Default)]
pub(super) struct NodeFile {
    /// As it is on disk.
    before: Option<String>,
    document: DocumentMut,
    /// Keys that had another value, as `key: old → new`.
    conflicts: Vec<String>,
}

impl NodeFile {
    /// Reads the file, or the one that `atoll uninstall` has kept.
    pub(super) fn open(journal: &mut Journal) -> Outcome<Self> {
        let kept = Path::new(KEPT_FOLDER).join("node.toml");
        let is_kept = !Path::new(PATH).exists() && kept.exists();
        let path = if is_kept { &kept } else { Path::new(PATH) };
        let text = match text::read_file(path, FILE_BYTES_MAX) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            read => read.map_err(|error| failure::io(format!("cannot read {}", path.display()), &error))?,
        };
        if is_kept {
            journal.take([
                Step::run(&format!("cp -aT {KEPT_FOLDER} /etc/atoll")),
                Step::Remove(KEPT_FOLDER.into()),
            ])?;
        }
        Self::of(text)
    }

    fn of(text: String) -> Outcome<Self> {
        let document = text.parse().map_err(|error: toml_edit::TomlError| invalid(error.message()))?;
        Ok(Self { before: Some(text), document, conflicts: Vec::new() })
    }

    /// The configuration that is there already.
    pub(super) fn existing(&self) -> Outcome<Option<NodeConfig>> {
        let parse =
            |text: &String| NodeConfig::parse(text, Path::new(PATH)).map_err(|error| invalid(&chain(&error)));
        self.before.as_ref().map(parse).transpose()
    }

    pub(super) fn config(&self) -> Outcome<NodeConfig> {
        NodeConfig::parse(&self.text(), Path::new(PATH)).map_err(|error| Failure::usage(chain(&error)))
    }

    pub(super) fn text(&self) -> String {
        format!("{}{}", if self.before.is_none() { HEADING } else { "" }, self.document)
    }

    fn get(&self, key: &str) -> Option<&Item> {
        key.split('.').try_fold(self.document.as_item(), |item, part| item.get(part))
    }

    /// Sets a key such as `control.zone`, which the user has asked for.
    pub(super) fn set(&mut self, key: &str, value: impl Into<Value>) {
        let value: Value = value.into();
        let shown = |value: &Value| value.clone().decorated("", "").to_string();
        let meaning = |value: &Value| shown(value).parse::<toml::Value>().ok();
        if let Some(old) = self.get(key).and_then(Item::as_value) {
            if meaning(old) == meaning(&value) {
                return;
            }
            self.conflicts.push(format!("{key}: {} → {}", shown(old), shown(&value)));
        }
        let (tables, last) = key.rsplit_once('.').map_or((None, key), |(tables, last)| (Some(tables), last));
        let mut item = self.document.as_item_mut();
        for part in tables.into_iter().flat_map(|tables| tables.split('.')) {
            item = item[part].or_insert(Item::Table(implicit_table()));
        }
        item[last] = Item::Value(value);
    }

    /// Sets a key without a question: one that belongs to the token, or to a role that the node did not have.
    pub(super) fn update(&mut self, key: &str, value: impl Into<Value>) {
        let conflicts = self.conflicts.len();
        self.set(key, value);
        self.conflicts.truncate(conflicts);
    }

    /// Sets a default of a new file. In an existing one, the operator may have changed or removed it.
    pub(super) fn suggest(&mut self, key: &str, value: impl Into<Value>) {
        if self.before.is_none() && self.get(key).is_none() {
            self.set(key, value);
        }
    }

    /// Sets all keys of a table, as JSON has them.
    pub(super) fn set_all(&mut self, table: &str, keys: &serde_json::Map<String, Json>) {
        for (key, value) in keys {
            match value {
                Json::Object(below) => self.set_all(&format!("{table}.{key}"), below),
                value => {
                    value_of(value).into_iter().for_each(|value| self.set(&format!("{table}.{key}"), value))
                }
            }
        }
    }

    /// Replaces the keys that all control nodes have alike. Returns the files that they name.
    pub(super) fn set_shared(&mut self, settings: SharedSettings) -> Vec<Step> {
        let folder = Path::new(CONFIG_FOLDER).join("control");
        let (keys, files) = settings.placed_in(&folder);
        // Merged with those of an earlier membership, they could contradict each other.
        self.remove_keys("control", SharedSettings::covers);
        self.set_all("control", &keys);
        files.into_iter().map(|(name, text)| Step::write(folder.join(name), text, 0o600)).collect()
    }

    /// Sets what every node has. `public` is the address that the machine has now.
    pub(super) fn set_node(&mut self, node: &NodeIdentity, args: &MachineArgs, public: IpAddr) {
        self.set("name", node.name.as_str());
        self.set("site", node.site.as_str());
        self.set("region", node.region.as_str());
        let known = self.existing().ok().flatten().map_or(Roles::NONE, |config| config.roles);
        if known != node.roles {
            self.set("roles", Value::from_iter(node.roles.iter().map(Role::as_str)));
        }
        self.suggest("data_dir", DATA_DIR);
        match args.public_address {
            Some(ip) => self.set("public_address", ip.to_string()),
            None => self.suggest("public_address", "auto"),
        }
        if !args.labels.is_empty() {
            self.set(
                "labels",
                Value::from_iter(args.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))),
            );
        }
        let any = |port| SocketAddr::new(unspecified_like(public), port).to_string();
        let is_new = |role| node.roles.has(role) && !known.has(role);
        for (key, port) in [("edge.http", 80), ("edge.https", 443)] {
            if is_new(Role::Edge) {
                self.update(key, Value::from_iter([any(port)]));
            }
            self.listen_on_both_families(key, port, public);
        }
        if is_new(Role::Host) {
            self.update("host.network", "isolated");
            self.update("host.hard_disk_limits", true);
        }
        let api = self.get("control.api_listen").and_then(Item::as_str);
        if is_new(Role::Control) || public.is_ipv6() && api == Some(&format!("0.0.0.0:{API_PORT}")) {
            self.update("control.api_listen", any(API_PORT));
        }
    }

    /// Adds the missing family to a list that has only the wildcard that this command writes.
    fn listen_on_both_families(&mut self, key: &str, port: u16, public: IpAddr) {
        let only = self.get(key).and_then(Item::as_array).filter(|list| list.len() == 1);
        let only = only.and_then(|list| list.get(0)?.as_str()?.parse::<SocketAddr>().ok());
        let Some(only) = only.filter(|listen| listen.ip().is_unspecified() && listen.port() == port) else {
            return;
        };
        if let Some(ip) =
            [public].into_iter().chain(of_other_family(public)).find(|ip| ip.is_ipv4() != only.is_ipv4())
        {
            self.update(
                key,
                Value::from_iter(
                    [only, SocketAddr::new(unspecified_like(ip), port)].map(|listen| listen.to_string()),
                ),
            );
        }
    }

    /// Removes the keys of a table for which `is_removed` holds.
    pub(super) fn remove_keys(&mut self, table: &str, is_removed: impl Fn(&str) -> bool) {
        if let Some(table) = self.document.get_mut(table).and_then(Item::as_table_like_mut) {
            for key in Vec::from_iter(table.iter().map(|(key, _)| key.to_owned()))
                .iter()
                .filter(|key| is_removed(key))
            {
                table.remove(key);
            }
        }
    }

    /// Makes the node a name server of the zone.
    pub(super) fn set_dns(&mut self, zone: &str, public: IpAddr) {
        if self.get("dns.listen").is_none() {
            let listen = |ip| {
                // systemd-resolved has the port on loopback.
                let any = unspecified_like(ip);
                let ip = if TcpListener::bind((any, 53)).is_ok() {
                    any
                } else {
                    of_same_family(ip).unwrap_or(any)
                };
                SocketAddr::new(ip, 53).to_string()
            };
            self.set(
                "dns.listen",
                Value::from_iter([public].into_iter().chain(of_other_family(public)).map(listen)),
            );
        }
        self.listen_on_both_families("dns.listen", 53, public);
        self.set("dns.zone", zone);
    }

    /// Asks before keys that the operator has set are changed.
    pub(super) fn confirm(&mut self, args: &MachineArgs) -> Outcome {
        let conflicts = std::mem::take(&mut self.conflicts);
        if conflicts.is_empty() || args.overwrite {
            return Ok(());
        }
        let refusal = Failure::usage(format!("{PATH} has other values; nothing was changed"));
        if !std::io::stdin().is_terminal() && !args.dry_run {
            return Err(refusal.details(conflicts).fix("leave these options out, or add --overwrite"));
        }
        out::note(&format!("{PATH} has other values:"));
        conflicts.iter().for_each(|conflict| out::note(&format!("  {}", out::harmless(conflict))));
        if args.dry_run || agreed("change them?")? { Ok(()) } else { Err(refusal) }
    }

    /// Writes the file, and keeps what it replaces. Returns whether it has changed.
    pub(super) fn save(&mut self, journal: &mut Journal) -> Outcome<bool> {
        let text = self.text();
        if self.before.as_ref() == Some(&text) {
            return Ok(false);
        }
        journal
            .take(self.before.clone().map(|before| Step::write(format!("{PATH}.before"), before, 0o640)))?;
        journal.take([Step::write(PATH, text.clone(), 0o640)])?;
        if journal.is_dry_run {
            text.lines().for_each(|line| out::note(&format!("      {}", out::harmless(line))));
        }
        *self = Self::of(text)?;
        Ok(true)
    }
}

fn implicit_table() -> Table {
    let mut table = Table::new();
    table.set_implicit(true);
    table
}

fn value_of(json: &Json) -> Option<Value> {
    Some(match json {
        Json::Null => return None,
        Json::Bool(value) => (*value).into(),
        Json::Number(number) => {
            number.as_i64().map(Value::from).or_else(|| number.as_f64().map(Value::from))?
        }
        Json::String(text) => text.into(),
        Json::Array(items) => items.iter().filter_map(value_of).collect(),
        Json::Object(keys) => {
            keys.iter().filter_map(|(key, value)| Some((key.as_str(), value_of(value)?))).collect()
        }
    })
}

fn invalid(why: &str) -> Failure {
    Failure::usage(format!("{PATH} exists, and is not valid; nothing was changed"))
        .details(why.lines().map(str::to_owned))
        .fix("correct it, or move it away")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args() -> MachineArgs {
        MachineArgs {
            name: None,
            public_address: "192.0.2.1".parse().ok(),
            labels: vec![],
            no_containers: false,
            dry_run: false,
            overwrite: false,
        }
    }

    fn with_node(mut file: NodeFile, zone: &str) -> NodeFile {
        let (name, site, region) =
            ("fra1-a".parse().unwrap(), "fra1".parse().unwrap(), "fra".parse().unwrap());
        let node = NodeIdentity { name, site, region, roles: Role::ALL.into_iter().collect() };
        file.set_node(&node, &args(), "192.0.2.1".parse().unwrap());
        file.set("control.zone", zone);
        file
    }

    #[test]
    fn a_second_run_keeps_what_the_operator_has_written() {
        let first = with_node(NodeFile::default(), "apps.example.com");
        assert_eq!(first.config().unwrap().gateway.advertise.unwrap().to_string(), "192.0.2.1:7403");
        let edited = first
            .text()
            .replace("\"0.0.0.0:80\"", "\"0.0.0.0:8080\"")
            .replace("\"fra1-a\"", "'fra1-a' # ours");
        let edited = edited.replace("network = \"isolated\"\n", "");
        let second = with_node(NodeFile::of(edited.clone()).unwrap(), "apps.example.com");
        assert_eq!((second.text(), second.conflicts), (edited.clone(), Vec::new()));
        let other = with_node(NodeFile::of(edited).unwrap(), "other.example");
        assert_eq!(other.conflicts, [r#"control.zone: "apps.example.com" → "other.example""#]);
        assert!(other.text().contains("# ours"));
    }

    #[test]
    fn the_leaders_settings_become_keys() {
        let mut file = with_node(NodeFile::default(), "apps.example.com");
        let keys = serde_json::json!({
            "regions": ["fra"], "acme": { "terms_agreed": true }, "timing": { "settle_ms": 7 },
            "ci_issuers": [{ "name": "ours", "kind": "gitlab", "url": "https://git.example", "ca": null }],
        });
        file.set_all("control", keys.as_object().unwrap());
        let control = file.config().unwrap().control;
        assert_eq!(
            (control.timing.settle_ms, control.ci_issuers.len(), control.acme.is_some()),
            (7, 1, true)
        );
    }
}
