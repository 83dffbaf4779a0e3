//! Translates the request that makes a container for podman's own API, which alone takes a mapping of user ids.

use super::user_ranges::RANGE_SIZE;
use serde_json::{Map, Value, json};

/// The period of a CPU quota, in microseconds.
const CPU_PERIOD: u64 = 100_000;

/// `request` comes from [`super::spec::creation`].
pub(super) fn creation(name: &str, request: &Value, first_id: u32) -> Value {
    let host = &request["HostConfig"];
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let variable =
        |text: Value| text.as_str()?.split_once('=').map(|(name, value)| (name.to_owned(), json!(value)));
    let environment: Map<String, Value> = list(&request["Env"]).into_iter().filter_map(variable).collect();
    let bind = |mount: Value| {
        let access = if mount["ReadOnly"] == true { "ro" } else { "rw" };
        json!({ "type": "bind", "source": mount["Source"], "destination": mount["Target"], "options": ["rbind", access] })
    };
    let tmpfs = |(path, options): (&String, &Value)| {
        let options: Vec<&str> = options.as_str().unwrap_or_default().split(',').collect();
        json!({ "type": "tmpfs", "source": "tmpfs", "destination": path, "options": options })
    };
    let in_memory = host["Tmpfs"].as_object().into_iter().flatten().map(tmpfs);
    let mounts: Vec<Value> = list(&host["Mounts"]).into_iter().map(bind).chain(in_memory).collect();
    let ids = json!([{ "container_id": 0, "host_id": first_id, "size": RANGE_SIZE }]);
    let mut made = json!({
        "name": name,
        "image": request["Image"],
        "hostname": request["Hostname"],
        "entrypoint": request["Entrypoint"],
        "env": environment,
        "labels": request["Labels"],
        "user": request["User"],
        "work_dir": request["WorkingDir"],
        // As under Docker.
        "create_working_dir": true,
        "healthconfig": request["Healthcheck"],
        "init": host["Init"],
        "read_only_filesystem": host["ReadonlyRootfs"],
        "oom_score_adj": host["OomScoreAdj"],
        "cgroup_parent": host["CgroupParent"],
        "mounts": mounts,
        "shm_size": host["ShmSize"],
        "cap_drop": host["CapDrop"],
        "cap_add": host["CapAdd"],
        "no_new_privileges": true,
        "sysctl": host["Sysctls"],
        "userns": { "nsmode": "private" },
        "idmappings": { "UIDMap": ids, "GIDMap": ids },
        "log_configuration": { "driver": "none" },
        "restart_policy": "no",
        "resource_limits": limits(host),
        // The engine's own proxy settings may have a password.
        "httpproxy": false,
    });
    let network = host["NetworkMode"].as_str().unwrap_or_default();
    match network.split_once(':').unwrap_or((network, "")) {
        (mode @ ("none" | "host" | "bridge"), _) => made["netns"] = json!({ "nsmode": mode }),
        (mode @ ("slirp4netns" | "pasta"), options) => {
            made["netns"] = json!({ "nsmode": mode });
            made["network_options"] = json!({ mode: options.split_terminator(',').collect::<Vec<_>>() });
        }
        _ => (made["netns"], made["Networks"]) = (json!({ "nsmode": "bridge" }), json!({ network: {} })),
    }
    made
}

fn limits(host: &Value) -> Value {
    json!({
        "cpu": host["NanoCpus"].as_u64().map(|nanos| json!({ "quota": nanos / (1_000_000_000 / CPU_PERIOD), "period": CPU_PERIOD })),
        "memory": host["Memory"].as_u64().map(|bytes| json!({ "limit": bytes, "swap": host["MemorySwap"] })),
        "pids": host["PidsLimit"].as_u64().map(|count| json!({ "limit": count })),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_mounts_and_networks_carry_over() {
        let request = json!({ "Env": ["A=b=c"], "HostConfig": {
            "NanoCpus": 500_000_000, "NetworkMode": "apps", "Mounts": [{ "Source": "/a", "Target": "/b", "ReadOnly": true }],
        }});
        let made = creation("web", &request, 1 << 30);
        assert_eq!((&made["env"]["A"], &made["mounts"][0]["options"][1]), (&json!("b=c"), &json!("ro")));
        assert_eq!(
            made["resource_limits"],
            json!({ "cpu": { "quota": 50_000, "period": 100_000 }, "memory": null, "pids": null })
        );
        assert_eq!(
            (&made["Networks"], &made["idmappings"]["GIDMap"][0]["host_id"]),
            (&json!({ "apps": {} }), &json!(1 << 30))
        );
    }
}
