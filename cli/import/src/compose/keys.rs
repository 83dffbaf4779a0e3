//! The keys of Compose that have no counterpart, each with its consequence.
//!
//! An empty consequence means that Atoll does the same anyway. The tables named `…ESSENTIAL` have the keys without which
//! an app is not expected to work.

use crate::notes::Notes;
use crate::tree::Fields;

type Keys = &'static [(&'static str, &'static str)];

const LABELS: &str = "labels are not kept, so no tool that reads them acts on this";
const MODELS: &str = "Atoll runs no models: make the model's server a service, and set its address";
const CPU: &str = "only `cpus` limits processor time: there are no weights, pinning or real-time shares";
pub(super) const MEMORY: &str = "only the memory limit applies: nothing is reserved, and there is no swap";
const OOM: &str = "a container that exceeds its memory limit is killed and started again";
const DNS: &str = "names are resolved by the host's DNS servers, without search domains";
const ADDRESS: &str = "a container has no fixed address or interface: others reach it by its name";
const NAMESPACE: &str =
    "a container has namespaces of its own, and shares none with the host or other containers";
pub(super) const DEVICES: &str = "containers get no devices or GPUs of the host";
const RUNTIME: &str = "the operator chooses the container runtime and its settings";
pub(super) const DOCKER: &str = "containers can't reach the host's container engine";
const OWNER: &str = "the file is read-only, and gets no owner or mode of its own";
const RELEASE: &str =
    "a deploy replaces replicas one by one, and rolls back if they fail; `release` changes that";

pub(super) const TOP: Keys = &[("version", ""), ("models", MODELS)];

pub(super) const SERVICE_ESSENTIAL: Keys = &[
    ("privileged", "no container is privileged"),
    ("devices", DEVICES),
    ("device_cgroup_rules", DEVICES),
    ("gpus", DEVICES),
    ("use_api_socket", DOCKER),
    ("pid", NAMESPACE),
    ("volumes_from", "list the same named volumes under `volumes` of both services instead"),
    ("provider", "Atoll runs no provider plugins: create the resource yourself, and set its address"),
    ("models", MODELS),
    ("credential_spec", "Atoll runs no Windows containers"),
    ("post_start", "the command is not run: put it into the entrypoint, or into `release_command`"),
    (
        "external_links",
        "containers of other projects can't be reached: deploy them as an app, and use `SERVICE.APP.internal`",
    ),
];

pub(super) const SERVICE: Keys = &[
    ("attach", ""),
    ("develop", ""),
    ("pull_policy", ""),
    ("pull_refresh_after", ""),
    ("annotations", LABELS),
    ("labels", LABELS),
    ("label_file", LABELS),
    ("blkio_config", "disk throughput is not limited"),
    ("cgroup", NAMESPACE),
    ("cgroup_parent", RUNTIME),
    ("cpu_count", CPU),
    ("cpu_percent", CPU),
    ("cpu_period", CPU),
    ("cpu_quota", CPU),
    ("cpu_rt_period", CPU),
    ("cpu_rt_runtime", CPU),
    ("cpu_shares", CPU),
    ("cpuset", CPU),
    ("dns", DNS),
    ("dns_opt", DNS),
    ("dns_search", DNS),
    ("domainname", DNS),
    ("extra_hosts", "these names don't resolve; in `atoll dev`, `host.internal` is your machine"),
    ("group_add", "the program has only the groups of its user"),
    ("ipc", NAMESPACE),
    ("isolation", RUNTIME),
    ("logging", "`atoll logs` shows the output, with the host's retention; `[telemetry]` sends it elsewhere"),
    ("mac_address", ADDRESS),
    ("mem_reservation", MEMORY),
    ("mem_swappiness", MEMORY),
    ("memswap_limit", MEMORY),
    ("oom_kill_disable", OOM),
    ("oom_score_adj", OOM),
    ("platform", "the image must be for the hosts' CPU architecture: nothing is emulated"),
    ("pre_stop", "the command is not run: the program only gets its stop signal"),
    ("runtime", RUNTIME),
    ("stdin_open", "standard input is empty: a program that reads it may exit at once"),
    ("sysctls", "kernel parameters keep their defaults"),
    ("tty", "the program has no terminal, so it may buffer its output"),
    ("ulimits", "the limits of the hosts' container engine apply"),
    ("userns_mode", NAMESPACE),
    ("uts", NAMESPACE),
];

pub(super) const DEPLOY: Keys = &[
    ("mode", "it runs all the time, with the number of instances in `regions`"),
    ("endpoint_mode", "a service's name leads to all of its instances; an SRV query lists them"),
    ("labels", LABELS),
    ("placement", "Atoll chooses the hosts within a region"),
    ("rollback_config", RELEASE),
];

/// Of a service's `deploy.update_config`.
pub(super) const UPDATE_CONFIG: &[(&str, &str)] = &[
    ("delay", RELEASE),
    ("failure_action", RELEASE),
    ("max_failure_ratio", RELEASE),
    ("monitor", RELEASE),
    ("parallelism", RELEASE),
];

pub(super) const BUILD_ESSENTIAL: Keys = &[
    ("dockerfile_inline", "a build needs a file: save this text as a Dockerfile"),
    ("additional_contexts", "a build has one context: build the image yourself, and name it with `image`"),
    ("secrets", "a build gets no secrets: build the image yourself, and name it with `image`"),
    ("ssh", "a build gets no SSH keys: build the image yourself, and name it with `image`"),
    ("privileged", "a build gets no privileges: build the image yourself, and name it with `image`"),
    ("entitlements", "a build gets no privileges: build the image yourself, and name it with `image`"),
];

const CACHE: &str = "a build uses the cache and the base images that the deploying machine has";
const DEFAULTS: &str = "a build runs with the defaults of the deploying machine's engine";
const METADATA: &str = "the image goes to the hosts without tags, further labels or attestations";

pub(super) const BUILD: Keys = &[
    ("cache_from", CACHE),
    ("cache_to", CACHE),
    ("no_cache", CACHE),
    ("pull", CACHE),
    ("extra_hosts", DEFAULTS),
    ("isolation", DEFAULTS),
    ("network", DEFAULTS),
    ("platforms", DEFAULTS),
    ("shm_size", DEFAULTS),
    ("ulimits", DEFAULTS),
    ("labels", METADATA),
    ("provenance", METADATA),
    ("sbom", METADATA),
    ("tags", METADATA),
];

/// Of a service's entry in `networks`.
pub(super) const ATTACHMENT: Keys = &[
    ("driver_opts", ADDRESS),
    ("gw_priority", ADDRESS),
    ("interface_name", ADDRESS),
    ("ipv4_address", ADDRESS),
    ("ipv6_address", ADDRESS),
    ("link_local_ips", ADDRESS),
    ("mac_address", ADDRESS),
    ("priority", ADDRESS),
];

/// Of a service's entry in `secrets` or `configs`.
pub(super) const GRANT: Keys = &[("uid", OWNER), ("gid", OWNER), ("mode", OWNER)];

const DRIVER: &str = "Atoll has no drivers for secrets and configs: use a file";
pub(super) const CONTENT_ESSENTIAL: Keys =
    &[("driver", DRIVER), ("driver_opts", DRIVER), ("template_driver", DRIVER)];
pub(super) const CONTENT: Keys = &[("name", ""), ("labels", LABELS)];

/// An entry of `volumes` at the top. Returns its `name`.
pub(super) fn finish_volume(mut fields: Fields, notes: &mut Notes) -> Option<String> {
    let what =
        "a volume is a folder on its instance's host: other storage, and the files there, can't be mounted";
    if let Some(driver) = fields.text("driver").filter(|driver| driver.text != "local") {
        notes.todo(driver.line, &fields.path_of("driver"), what);
    }
    fields.refuse(&[("driver_opts", what)], notes);
    if let Some(external) = fields.take("external").filter(|external| !external.is_off()) {
        let what = "the volume starts empty: copy its files in with `atoll exec`";
        notes.assumed(external.line, &fields.path_of("external"), what);
    }
    let name = fields.text("name").map(|name| name.text);
    fields.finish_except("x-", &[("labels", LABELS)], notes);
    name
}

/// An entry of `networks` at the top.
pub(super) fn finish_network(mut fields: Fields, notes: &mut Notes) {
    if let Some(driver) =
        fields.text("driver").filter(|driver| !["bridge", "overlay"].contains(&driver.text.as_str()))
    {
        notes.lost(driver.line, &fields.path_of("driver"), ADDRESS);
    }
    let switches = [
        ("external", "containers of other projects can't reach these services, or be reached by name"),
        ("internal", "its services can reach the internet, unless you give them `egress = []`"),
        ("enable_ipv6", "private networks have IPv4 only"),
        ("attachable", "only the platform's instances are in the app's network"),
    ];
    for (key, what) in switches {
        if let Some(node) = fields.take(key).filter(|node| !node.is_off()) {
            notes.lost(node.line, &fields.path_of(key), what);
        }
    }
    let known =
        [("name", ""), ("enable_ipv4", ""), ("driver_opts", ADDRESS), ("ipam", ADDRESS), ("labels", LABELS)];
    fields.finish_except("x-", &known, notes);
}
