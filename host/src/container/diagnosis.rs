//! Names what a container lacked, from the last lines of its output or from the error of its start.

/// What programs print about the calls that need a capability, in lower case.
const CAPABILITIES: &[(&str, &[&str])] = &[
    ("NET_ADMIN", &["rtnetlink", "iptables", "nft", "tunsetiff", "siocsif", "wg-quick"]),
    ("NET_RAW", &["raw socket", "ping:", "sock_raw", "pcap", "tcpdump"]),
    ("MKNOD", &["mknod"]),
    ("SYS_MODULE", &["modprobe", "insmod"]),
    ("IPC_LOCK", &["mlock"]),
    ("SYS_RESOURCE", &["setrlimit", "ulimit"]),
    ("SYS_NICE", &["setpriority", "sched_set", "renice", "nice:"]),
    ("SYS_TIME", &["settimeofday", "clock_settime", "adjtimex", "set date"]),
    ("SYS_PTRACE", &["ptrace"]),
    ("SETFCAP", &["setcap", "cap_setfcap"]),
    ("SYS_ADMIN", &["mount:", "mount(", "mounting", "unshare", "sethostname", "hostname:", "sysctl"]),
];
/// The same for those that only a read-only container lacks.
const ENTRYPOINT_CAPABILITIES: &[(&str, &[&str])] = &[
    ("CHOWN", &["chown", "changing ownership"]),
    ("SETUID and SETGID", &["setuid", "setgid", "setgroups", "setresuid", "switching to", "su-exec", "gosu"]),
    ("FOWNER", &["chmod", "changing permissions"]),
];
const REFUSALS: [&str; 4] = ["operation not permitted", "permission denied", "must be root", "are you root"];

/// A line for the developer of a container that has failed, if its output shows the cause.
pub(super) fn diagnose(tail: &str, is_writable: bool) -> Option<String> {
    let tail = tail.to_lowercase();
    let refused: Vec<&str> =
        tail.lines().filter(|line| REFUSALS.iter().any(|text| line.contains(text))).collect();
    let lacked = |table: &[(&'static str, &[&str])]| {
        let is_named =
            |words: &[&str]| refused.iter().any(|line| words.iter().any(|word| line.contains(word)));
        table.iter().find(|(_, words)| is_named(words)).map(|(name, _)| *name)
    };
    if !is_writable {
        let needed = lacked(ENTRYPOINT_CAPABILITIES).map(|name| format!("the capability {name}"));
        let needed =
            needed.or_else(|| tail.contains("read-only file system").then(|| "a writable root".to_owned()));
        if let Some(needed) = needed {
            return Some(format!("it seems to need {needed}: deploy it without `read_only`"));
        }
    }
    if let Some(name) = lacked(CAPABILITIES) {
        return Some(format!("it seems to need the capability {name}, which no container gets here"));
    }
    if tail.contains("can only run as pid 1") {
        return Some("its image has an init of its own: set `init = false`".to_owned());
    }
    let is_missing = tail.contains("failed to exec pid1") || tail.contains("[fatal tini");
    is_missing
        .then(|| "its command can't be run in its image: check `run`, `entrypoint` and `args`".to_owned())
}

/// A line for the developer of a container that the OCI runtime has refused to start, if its error shows the cause.
pub(super) fn diagnose_start(error: &str) -> Option<String> {
    let lacks = |controller: &&str| {
        error.contains(&format!("/{controller}."))
            && error.to_lowercase().contains("no such file or directory")
    };
    let controller =
        ["memory", "cpu", "pids"].into_iter().find(lacks).filter(|_| error.contains("cgroup"))?;
    Some(format!(
        "its host can't enforce `resources`, because the cgroup controller `{controller}` is missing there: ask the \
         operator to enable it, or deploy without that limit"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_cgroup_file_names_its_controller() {
        let error =
            "runc create failed: open /sys/fs/cgroup/a.scope/memory.swap.max: no such file or directory";
        assert!(diagnose_start(error).unwrap().contains("`memory`"));
        assert_eq!(diagnose_start("exec /app/memory.sh: no such file or directory"), None);
    }

    #[test]
    fn a_refused_call_names_its_capability() {
        for (tail, is_writable, expected) in [
            ("mknod: /dev/net/tun: Operation not permitted", true, Some("MKNOD")),
            ("starting\nRTNETLINK answers: Operation not permitted\n", true, Some("NET_ADMIN")),
            ("mount: permission denied (are you root?)", true, Some("SYS_ADMIN")),
            ("chown: changing ownership of '.': Operation not permitted", false, Some("CHOWN")),
            ("mkdir() \"/var/cache/nginx\" failed (30: Read-only file system)", false, Some("`read_only`")),
            ("chown: changing ownership of '.': Operation not permitted", true, None),
            ("mounting the admin site\nopen app.db: permission denied", true, None),
        ] {
            let found = diagnose(tail, is_writable);
            assert_eq!(found.is_some(), expected.is_some(), "{tail}: {found:?}");
            assert!(found.unwrap_or_default().contains(expected.unwrap_or_default()), "{tail}");
        }
    }
}
