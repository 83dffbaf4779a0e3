//! An app as the readers describe it, before it is fitted to Atoll.

use crate::command::{Command, literal};
use crate::notes::Notes;
use crate::tree::LocatedText;
use crate::{SecretValues, folder};
use atoll_manifest::Build;
use atoll_model::{RegionName, Resources};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(crate) struct App {
    pub(crate) name: Option<LocatedText>,
    /// Regions of the other platform.
    pub(crate) regions: Vec<LocatedText>,
    /// Regions of this platform in which the app is to run; not empty once the app is settled.
    pub(crate) chosen_regions: Vec<RegionName>,
    pub(crate) env: Vec<Variable>,
    pub(crate) services: Vec<Service>,
    /// Paths of the app's domain, each with the service to which it leads.
    pub(crate) routes: Vec<(String, String)>,
    /// Hosts that the source's programs know, but that are no services here, such as databases.
    pub(crate) left_out: Vec<String>,
    /// Whether the reader has settled how services find each other, and in how many places they run.
    pub(crate) uses_service_names: bool,
    /// Whether edges store none of its responses.
    pub(crate) bypasses_cache: bool,
    pub(crate) secrets: SecretValues,
    /// See [`crate::Import::start_first`].
    pub(crate) start_first: Vec<String>,
}

/// An environment variable.
#[derive(Debug, Clone)]
pub(crate) struct Variable {
    pub(crate) name: String,
    pub(crate) line: usize,
    pub(crate) value: Setting,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Setting {
    Text(String),
    /// A secret, with its name on the other platform if it has one there. Settling names the others.
    Secret(Option<String>),
    /// The path of a file with this secret.
    SecretFile(String),
    /// That file alone, in a container's `/run/secrets`.
    SecretMount(String),
    /// A value with references to secrets, in the manifest's syntax.
    Template(String),
    /// The source takes it from elsewhere, as this text says.
    Unset(String),
}

/// A comment for a person, at the service that it concerns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Remark {
    pub(crate) line: usize,
    pub(crate) text: String,
}

/// Where a program comes from if not from the folder.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "an import has one for each service")]
pub(crate) enum Origin {
    /// A published image.
    Image(String),
    /// An image that is built by a Dockerfile.
    Dockerfile(Build),
    /// An image that a program such as a buildpack makes.
    Builder(String),
}

/// A folder that outlives the instance.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Volume {
    pub(crate) line: usize,
    pub(crate) key: String,
    pub(crate) name: String,
    /// Where the program sees it.
    pub(crate) path: String,
    /// The name or folder by which several services can mean the same volume; empty if there is none.
    pub(crate) source: String,
    /// The other service that has the volume.
    pub(crate) owner: Option<String>,
    pub(crate) is_read_only: bool,
}

impl Volume {
    /// The prefixes of a named volume's `source`, so that it differs from a folder with that name.
    pub(crate) const SOURCE_KEY: &str = "volume:";
    pub(crate) const SOURCE_NAME: &str = "name:";

    pub(crate) fn is_folder(source: &str) -> bool {
        !source.starts_with(Self::SOURCE_KEY) && !source.starts_with(Self::SOURCE_NAME)
    }
}

/// What an instance may use of its host, and the line and key that say so.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) line: usize,
    pub(crate) key: String,
    pub(crate) resources: Resources,
}

/// What a service runs in.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "an import has one for each service")]
pub(crate) enum Container {
    /// The image's reference.
    Image(String),
    Build(Build),
}

/// The Dockerfile of a build, from the source file's folder.
pub(crate) fn dockerfile_path(build: &Build) -> String {
    folder::join(&build.context, build.dockerfile.as_deref().unwrap_or("Dockerfile"))
}

/// What only a service in a container can have. Words are in the manifest's syntax.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ContainerSettings {
    pub(crate) entrypoint: Vec<String>,
    pub(crate) args: Vec<String>,
    pub(crate) user: Option<String>,
    pub(crate) working_dir: Option<String>,
    pub(crate) hostname: Option<String>,
    pub(crate) aliases: BTreeSet<String>,
    pub(crate) omits_port_variable: bool,
    pub(crate) stop_signal: Option<String>,
    pub(crate) read_only: bool,
    pub(crate) init: Option<bool>,
    pub(crate) shm_bytes: Option<u64>,
    pub(crate) disk_bytes: Option<u64>,
    pub(crate) tmpfs: Vec<String>,
    pub(crate) mounts: Vec<Mount>,
}

/// A file or folder beside the source file that a container can read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mount {
    pub(crate) source: String,
    pub(crate) path: String,
}

/// A port besides the main one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FurtherPort {
    pub(crate) line: usize,
    pub(crate) number: u16,
    pub(crate) protocol: Protocol,
}

#[derive(Debug, Default)]
pub(crate) struct Service {
    /// The name in the source; later the one in the manifest.
    pub(crate) name: String,
    /// The name in the source, which other services may use as a host.
    pub(crate) host: String,
    pub(crate) line: usize,
    /// In the manifest's syntax; empty if the source leaves it to a container image.
    pub(crate) run: Vec<String>,
    /// What is uploaded if it runs on hosts; empty: [`crate::PROGRAM_FILES`].
    pub(crate) files: Vec<String>,
    /// The line that has the command.
    pub(crate) run_line: usize,
    /// Runs once before instances of a new revision start. In the manifest's syntax; empty if nothing does.
    pub(crate) release_command: Vec<String>,
    /// The services that a deploy updates before this one's release command, by their names in the manifest.
    pub(crate) release_after: Vec<String>,
    /// The services that are replaced before it, by their names in the manifest.
    pub(crate) depends_on: Vec<String>,
    /// Whether the source itself says what to use instead of an image's ENTRYPOINT.
    pub(crate) has_entrypoint: bool,
    /// Whether, in a container, the command is the arguments of the image's ENTRYPOINT.
    pub(crate) keeps_entrypoint: bool,
    pub(crate) settings: ContainerSettings,
    /// The folder in which the command starts, from the source file's own; empty for that.
    pub(crate) folder: String,
    /// The line and key that name the origin, and the origin.
    pub(crate) origin: Option<(usize, String, Origin)>,
    /// Its container; `None` if it runs on the host.
    pub(crate) container: Option<Container>,
    pub(crate) env: Vec<Variable>,
    pub(crate) listens: bool,
    /// The fixed port on which it listened.
    pub(crate) port: Option<String>,
    pub(crate) further_ports: Vec<FurtherPort>,
    /// Whether other services reach its HTTP port as TCP.
    pub(crate) is_opaque: bool,
    /// Whether its image starts the Sentinel of Redis.
    pub(crate) is_sentinel: bool,
    pub(crate) public: bool,
    pub(crate) primary: bool,
    /// Paths of the app's domain that lead here, beside the whole of it.
    pub(crate) paths: Vec<String>,
    pub(crate) protocol: Protocol,
    pub(crate) checks: Vec<Check>,
    pub(crate) concurrency: Option<Concurrency>,
    /// Services that it calls, by their names in the source.
    pub(crate) calls: Vec<String>,
    /// Least and highest number of instances per region.
    pub(crate) scale: Option<(u32, u32)>,
    /// The share of its processors that an instance should use, in percent.
    pub(crate) cpu_percent: Option<u32>,
    /// Time without requests after which instances sleep.
    pub(crate) sleep_after_ms: Option<u64>,
    pub(crate) limits: Option<Limits>,
    pub(crate) volumes: Vec<Volume>,
    /// `backup.before`, in the manifest's syntax. It is left out if the service ends up without a volume of its own.
    pub(crate) before_backup: Vec<String>,
    /// Whether it has state that a second region would not share.
    pub(crate) has_one_region: bool,
    /// Makes it a cron job.
    pub(crate) schedule: Option<&'static str>,
    pub(crate) stop_timeout_ms: Option<u64>,
    /// See [`atoll_model::ServiceSpec::compose_inputs`].
    pub(crate) compose_inputs: BTreeSet<String>,
    /// The other services whose release commands stand for Compose services that it awaits.
    pub(crate) awaits: Vec<String>,
    pub(crate) restart: atoll_model::RestartPolicy,
    pub(crate) strategy: Option<&'static str>,
    pub(crate) remarks: Vec<Remark>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Protocol {
    #[default]
    Http,
    Http2,
    Tcp,
    Udp,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Probe {
    Http(String),
    Tcp,
    Exec(Vec<String>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Check {
    pub(crate) line: usize,
    pub(crate) probe: Probe,
    pub(crate) every_ms: Option<u64>,
    pub(crate) timeout_ms: Option<u64>,
    pub(crate) grace_ms: Option<u64>,
    pub(crate) up: Option<u32>,
    pub(crate) down: Option<u32>,
}

impl Check {
    pub(crate) const fn new(line: usize, probe: Probe) -> Self {
        Self { line, probe, every_ms: None, timeout_ms: None, grace_ms: None, up: None, down: None }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Concurrency {
    pub(crate) soft: Option<u32>,
    pub(crate) hard: Option<u32>,
    /// Whether requests beyond the hard limit wait.
    pub(crate) queues: bool,
}

impl Service {
    pub(crate) fn new(name: impl Into<String>, line: usize) -> Self {
        Self { name: name.into(), line, ..Self::default() }
    }

    pub(crate) const fn is_served_by_edges(&self) -> bool {
        self.public && matches!(self.protocol, Protocol::Http | Protocol::Http2)
    }

    /// Takes over a command with the variables in front of it.
    pub(crate) fn set_command(&mut self, command: Command, line: usize) {
        for (name, value) in command.env {
            self.env.retain(|variable| variable.name != name);
            self.env.push(Variable { name, line, value: Setting::Text(value) });
        }
        self.run = command.run;
        self.run_line = line;
    }

    /// Takes over a command that runs before a release, with the variables in front of it.
    pub(crate) fn set_release_command(&mut self, command: Command) {
        let mut words: Vec<String> =
            command.env.iter().map(|(name, value)| literal(&format!("{name}={value}"))).collect();
        if !words.is_empty() {
            words.insert(0, "env".to_owned());
        }
        words.extend(command.run);
        self.release_command = words;
    }

    /// Sets the folder in which the command starts. Ignores one outside the app's, such as an address.
    pub(crate) fn set_folder(&mut self, folder: &str) {
        let folder = folder.trim_start_matches("./").trim_end_matches('/');
        let is_below = !folder.starts_with('/')
            && !folder.contains([':', '$'])
            && folder.split('/').all(|part| part != "..");
        if is_below && folder != "." {
            folder.clone_into(&mut self.folder);
        }
    }

    /// Notes what a person must do, on the terminal and in the manifest.
    pub(crate) fn todo(&mut self, line: usize, key: &str, text: impl Into<String>, notes: &mut Notes) {
        let text = text.into();
        notes.todo_in_place(line, key, text.clone());
        let remark = Remark { line, text };
        if !self.remarks.contains(&remark) {
            self.remarks.push(remark);
        }
    }
}
