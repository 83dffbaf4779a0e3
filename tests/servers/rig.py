#!/usr/bin/env python3
"""Rented servers on one machine: each has a network namespace, its own files, systemd and sshd.

    rig.py on NAME COMMAND...     as by ssh; NAME may also be inet or router
    rig.py off NAME               pull the plug: SIGKILL to every process
    rig.py boot NAME              switch it on again
    rig.py down                   remove everything

A router joins them, and is the provider's firewall. BIND and Pebble stand for the internet.
"""

import ipaddress
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

PREFIX = os.environ.get("RIG_PREFIX", "atoll-rig")
WORK = Path(os.environ.get("RIG", f"/var/tmp/{PREFIX}"))
SHARE = WORK / "share"
LINK = Path(__file__).resolve().parents[2] / "infra/lab/link.py"
INET = "198.18.1.10"
BEHIND_NAT = "10.0.0.10"
PATH = "/usr/local/bin:/usr/sbin:/usr/bin"
CGROUPS = [d for d in ("/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified") if os.path.isdir(d)] or ["/sys/fs/cgroup"]


def sh(script, check=True):
    done = subprocess.run(["bash", "-ec", script], check=check, stdout=subprocess.PIPE, text=True, env={"PATH": PATH})
    return done.stdout


def ns(name):
    return f"{PREFIX}-{name}"


def root(name):
    return WORK / name / "root"


def write(path, text, mode=0o644):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)


def wait_until(what, seconds, condition):
    """Returns the condition's first true value."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if value := condition():
            return value
        time.sleep(0.25)
    raise AssertionError(f"not within {seconds} s: {what}")


def plug(name, port, delay_ms=0):
    sh(f"ip netns add {ns(name)}; ip -n {ns(name)} link set lo up")
    if delay_ms:
        ends = [ns("router"), f"to-{port}", "169.254.0.1/32", ns(name), "eth0", "169.254.0.2/32"]
        background(f"link-{port}", "router", [sys.executable, LINK, *ends, delay_ms])
        wait_until("the link", 30, lambda: "169" in sh(f"ip -n {ns(name)} addr show up dev eth0 2>/dev/null", check=False))
    else:
        sh(f"""ip -n {ns("router")} link add name to-{port} type veth peer name eth0 netns {ns(name)}
            ip -n {ns("router")} link set to-{port} up; ip -n {ns(name)} link set eth0 up""")
    sh(f"ip netns exec {ns('router')} sysctl -qw net.ipv4.conf.to-{port}.proxy_arp=1")


def assign(name, port, address):
    """Gives a namespace its one address, in place of any other."""
    gateway = ipaddress.ip_network(f"{address}/24", strict=False)[1]
    sh(f"""ip -n {ns("router")} route flush dev to-{port} 2>/dev/null || true; ip -n {ns(name)} addr flush dev eth0
        ip -n {ns("router")} addr replace {gateway}/32 dev to-{port}
        ip -n {ns("router")} route replace {address}/32 dev to-{port}
        ip -n {ns(name)} addr add {address}/24 dev eth0; ip -n {ns(name)} route replace default via {gateway}""")


def background(name, where, command, **env):
    with open(WORK / f"{name}.log", "a") as log:
        child = subprocess.Popen(
            ["ip", "netns", "exec", ns(where), *map(str, command)],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
            env={"PATH": PATH, **env},
        )
    write(WORK / f"{name}.pid", str(child.pid))


def internet():
    """The router, a name server for example.com, and a CA."""
    SHARE.mkdir(parents=True)
    sh(f"""ip netns add {ns("router")}; ip -n {ns("router")} link set lo up
        ip netns exec {ns("router")} sysctl -qw net.ipv4.ip_forward=1""")
    plug("inet", "inet")
    assign("inet", "inet", INET)
    folder = WORK / "inet"
    write(
        folder / "named.conf",
        f"""options {{ directory "{folder}"; pid-file none; session-keyfile none; listen-on {{ {INET}; }};
            listen-on-v6 {{ none; }}; recursion yes; allow-recursion {{ any; }}; dnssec-validation no; }};
        controls {{ }};
        zone "." {{ type primary; file "root.zone"; }}; zone "example.com" {{ type primary; file "example.zone"; }};\n""",
    )
    servers = f". NS ns.example.com.\nns.example.com. A {INET}\nexample.com. NS ns.example.com.\n"
    write(folder / "root.zone", f"$TTL 5\n. SOA ns.example.com. x. 1 5 5 5 5\n{servers}")
    zone([])
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 9"
    sh(f"""cd {folder}; exec 2>/dev/null; {new} -keyout ca.key -out {SHARE}/acme-api.pem -subj /CN=acme-api
        {new} -CA {SHARE}/acme-api.pem -CAkey ca.key -keyout api.key -out api.pem -subj /CN=acme \
            -addext subjectAltName=DNS:acme.example.com,IP:{INET} -addext basicConstraints=CA:FALSE
        ssh-keygen -q -t ed25519 -N '' -f {WORK}/ssh-key""")
    pebble = {
        "listenAddress": f"{INET}:14000",
        "managementListenAddress": f"{INET}:15000",
        "certificate": f"{folder}/api.pem",
        "privateKey": f"{folder}/api.key",
        "httpPort": 80,
        "tlsPort": 443,
    }
    write(folder / "pebble.json", json.dumps({"pebble": pebble}))
    background("named", "inet", ["named", "-g", "-4", "-n", "1", "-c", folder / "named.conf"])
    command = ["pebble", "-config", folder / "pebble.json", "-dnsserver", f"{INET}:53"]
    background("pebble", "inet", command, PEBBLE_VA_NOSLEEP="1")
    curl = f"curl -s --retry 20 --retry-delay 1 --retry-connrefused --cacert {SHARE}/acme-api.pem"
    on("inet", f"{curl} -o {SHARE}/acme-root.pem https://{INET}:15000/roots/0")


def zone(records):
    """Sets the records of example.com at the registrar."""
    own = [f"@ SOA ns x {time.time_ns() // 10**6 % 2**31} 5 5 5 5", "@ NS ns", f"ns A {INET}", f"acme A {INET}"]
    write(WORK / "inet/example.zone", "\n".join(["$TTL 5", *own, *records, ""]))
    if (WORK / "named.pid").exists():
        os.kill(int((WORK / "named.pid").read_text()), signal.SIGHUP)


def firewall(tcp, udp, first=""):
    """Lets only these ports through to the servers. The rules in `first` come before all others."""
    ports = {"tcp": tcp, "udp": udp}
    accepted = "\n".join(f"{kind} dport {{ {', '.join(map(str, ports[kind]))} }} accept" for kind in ports)
    rules = f"""flush ruleset
        table ip provider {{
            chain forward {{
                type filter hook forward priority 0; policy drop
                {first}
                ct state established,related accept
                oifname "to-inet" accept
                {accepted}
            }}
        }}\n"""
    write(WORK / "firewall.nft", rules)
    on("router", f"nft -f {WORK}/firewall.nft")


def set_address(name, address):
    """Gives a server its public address. Its NAT, if it has one, does no hairpinning."""
    if not Path(f"/run/netns/{ns(name)}-nat").exists():
        assign(name, name, address)
        return
    assign(f"{name}-nat", name, address)
    on(
        f"{name}-nat",
        f"""nft flush ruleset; nft 'table ip nat {{
            chain pre {{ type nat hook prerouting priority -100; iifname "eth0" dnat to {BEHIND_NAT}; }}
            chain post {{ type nat hook postrouting priority 100; oifname "eth0" snat to {address}; }}
        }}'; conntrack -F 2>/dev/null || true""",
    )


def rent(name, address, nat=False, delay_ms=0):
    """A fresh server, with this machine's /usr. With `nat`, its own address is a private one."""
    plug(f"{name}-nat" if nat else name, name, delay_ms)
    if nat:
        box = f"{ns(name)}-nat"
        sh(f"""ip netns add {ns(name)}; ip -n {ns(name)} link set lo up
            ip -n {box} link add inside type veth peer name eth0 netns {ns(name)}
            ip -n {box} addr add 10.0.0.1/24 dev inside; ip -n {box} link set inside up
            ip -n {ns(name)} addr add {BEHIND_NAT}/24 dev eth0; ip -n {ns(name)} link set eth0 up
            ip -n {ns(name)} route add default via 10.0.0.1
            ip netns exec {box} sysctl -qw net.ipv4.ip_forward=1""")
    set_address(name, address)
    folder, top = WORK / name, root(name)
    sh(f"""mkdir -p {folder}/{{upper,work}} {top}/{{usr,etc/ssl,etc/ssh,root/.ssh,var/{{log/journal,tmp,lib}},share}}
        cd {top}; for link in bin lib lib64 sbin; do ln -s usr/$link $link; done; ln -s ../run var/run
        cp -a /etc/{{alternatives,ld.so.cache,nsswitch.conf,services,protocols}} etc/
        cp -a /etc/ssl/{{certs,openssl.cnf}} etc/ssl/; cp -L /etc/os-release etc/
        ssh-keygen -q -t ed25519 -N '' -f etc/ssh/ssh_host_ed25519_key
        cp {WORK}/ssh-key.pub root/.ssh/authorized_keys; cp -p {WORK}/ssh-key root/.ssh/id_ed25519
        mount -t overlay overlay -o lowerdir=/usr,upperdir={folder}/upper,workdir={folder}/work usr
        rm -f usr/bin/atoll* usr/lib/systemd/system/atoll*""")
    users = ["root:*:0:0::/root:/bin/bash", "sshd:*:99:65534::/:/bin/false", "nobody:*:65534:65534::/:/bin/false", ""]
    files = {
        "etc/passwd": "\n".join(users),
        "etc/shadow": "root:*:1::::::\n",
        "etc/group": "root:x:0:\nnogroup:x:65534:\n",
        "etc/resolv.conf": f"nameserver {INET}\n",
        "etc/hosts": "127.0.0.1 localhost\n",
        "etc/machine-id": os.urandom(16).hex() + "\n",
        "etc/ssh/sshd_config": "HostKey /etc/ssh/ssh_host_ed25519_key\n",
        # An address may come back with another server.
        "root/.ssh/config": "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel error\n",
        # Otherwise the first boot would enable every unit that this machine has.
        "etc/systemd/system-preset/00-rig.preset": "disable *\n",
    }
    for path, text in files.items():
        write(top / path, text)
    units = top / "etc/systemd/system"
    (units / "multi-user.target.wants").mkdir(parents=True)
    (units / "multi-user.target.wants/ssh.service").symlink_to("/usr/lib/systemd/system/ssh.service")
    for unit in "dbus.service dbus.socket systemd-logind.service getty.target systemd-binfmt.service timers.target".split():
        (units / unit).symlink_to("/dev/null")
    boot(name)


def init_pid(name):
    try:
        parent = int((WORK / name / "nspawn.pid").read_text())
        children = Path(f"/proc/{parent}/task/{parent}/children").read_text().split()
        return next((int(pid) for pid in children if Path(f"/proc/{pid}/comm").read_text() == "systemd\n"), None)
    except OSError:
        return None


def boot(*names):
    for name in names:
        enter = "".join(f"mkdir -p {c}/{ns(name)}; echo $$ > {c}/{ns(name)}/cgroup.procs; " for c in CGROUPS)
        nspawn = f"""exec systemd-nspawn --quiet --register=no --keep-unit --resolv-conf=off --link-journal=no \
            --console=pipe --network-namespace-path=/run/netns/{ns(name)} --machine={ns(name)} --hostname={name} \
            --directory={root(name)} --bind={SHARE}:/share --rlimit=RLIMIT_NOFILE=1024:$(ulimit -Hn) \
            --capability=CAP_NET_ADMIN --boot systemd.unit=multi-user.target"""
        with open(WORK / name / "console", "a") as log:
            child = subprocess.Popen(
                ["bash", "-ec", enter + nspawn],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                env={"PATH": PATH},
            )
        write(WORK / name / "nspawn.pid", str(child.pid))
    for name in names:
        wait_until(f"{name} boots", 90, lambda name=name: run(name, "systemctl is-active -q ssh").returncode == 0)


def command(name, script):
    if pid := init_pid(name):
        return ["nsenter", "-t", str(pid), "-a", "-r", "-w", "env", "-i", "HOME=/root", f"PATH={PATH}", "bash", "-c", script]
    if root(name).is_dir():
        return ["bash", "-c", f"echo {name} is off; exit 255"]
    return ["ip", "netns", "exec", ns(name), "env", f"PATH={PATH}", "bash", "-c", script]


def run(name, script):
    return subprocess.run(command(name, script), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=900, check=False)


def on(name, script):
    """Returns what a command prints. It must succeed."""
    done = run(name, script)
    assert done.returncode == 0, f"{name}: {script}\n{done.stdout}{done.stderr}"
    return done.stdout


def off(name):
    if pid := init_pid(name):
        os.kill(pid, signal.SIGKILL)
    for hierarchy in CGROUPS:
        group = Path(hierarchy, ns(name))
        remove = f"find {group} -depth -type d -delete 2>/dev/null"
        wait_until(f"{name} is off", 30, lambda group=group, remove=remove: sh(remove, check=False) == "" and not group.exists())


def lose(name):
    """The server and its disk are gone."""
    off(name)
    sh(f"umount -q {root(name)}/var/lib/atoll {root(name)}/usr 2>/dev/null", check=False)
    if not (root(name) / "usr").is_mount():
        shutil.rmtree(WORK / name)
    sh(f"exec 2>/dev/null; set +e; ip -n {ns('router')} link del to-{name}; ip netns del {ns(name)}; ip netns del {ns(name)}-nat", check=False)


def down():
    if not WORK.exists():
        return
    for pid in WORK.glob("*.pid"):
        # Only what still runs in the rig: the number may have gone to another process.
        number = pid.read_text()
        if sh(f"ip netns identify {number} 2>/dev/null", check=False).startswith(PREFIX):
            os.kill(int(number), signal.SIGKILL)
    for server in WORK.glob("*/root"):
        lose(server.parent.name)
    for name in "inet", "router":
        sh(f"ip netns del {ns(name)} 2>/dev/null", check=False)
    if not list(WORK.glob("*/root")):
        shutil.rmtree(WORK)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["on", name, *words]:
            sys.exit(subprocess.run(command(name, " ".join(words) or "bash"), check=False).returncode)
        case ["off", name]:
            off(name)
        case ["boot", name]:
            boot(name)
        case ["down"]:
            down()
        case _:
            sys.exit(__doc__)
