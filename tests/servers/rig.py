#!/usr/bin/env python3
"""Rented servers on one machine: each is a minimal Debian with its own network namespace, disk, systemd and sshd.

    rig.py on NAME COMMAND...     as by ssh; NAME may also be inet or router
    rig.py off NAME               pull the plug: processes are killed, and unsynced data is lost
    rig.py boot NAME              switch it on again
    rig.py down                   remove everything

A router joins them, and is the provider's firewall. BIND and Pebble stand for the internet.
"""

import ctypes
import ipaddress
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
import downloads
from lab import debian, machines, suite
from lab.machines import PATH, Machine
from lab.network import add_namespace, inside, start_link
from lab.processes import PidFile, Process, attempt, checked, until

PREFIX = os.environ.get("RIG_PREFIX", "atoll-rig")
WORK = Path(os.environ.get("RIG", f"/var/tmp/{PREFIX}"))
# `down` deletes the folder, so it must be the rig's own.
if WORK.name != "atoll-rig":
    WORK /= "atoll-rig"
SHARE = WORK / "share"
INET = "198.18.1.10"
# Builds may reach only addresses that count as public. This one exists only within the rig's networks.
DOWNLOADS = "93.184.215.14"
DOWNLOAD_HOSTS = ("conda.anaconda.org", "registry-1.docker.io", "wheels.test")
# The packages that `atoll setup` and `atoll join` install.
SETUP_PACKAGES = ("etcd-server", "podman", "runc", "catatonit", "busybox", "libsqlite3-0", "e2fsprogs")
# A machine that is itself a container has no controllers, and can't raise its limits.
NESTED_ENGINE = '[containers]\npids_limit = 0\nkeyring = false\ndefault_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]\n'
BEHIND_NAT = "10.0.0.10"
NEEDS = (*machines.NEEDS, "basics", "ip", "nft", "conntrack", "bind", "pebble", "ssh-keygen")
CLONE_NEWNS = 0x20000


def sh(script, check=True):
    result = attempt("bash", "-ec", script)
    return checked(result) if check else result.stdout


def ns(name):
    return f"{PREFIX}-{name}"


def machine(name):
    return Machine(ns(name), WORK / name)


def root(name):
    """The files of a machine that is on."""
    return machine(name).root


def pid_file(name):
    return PidFile(WORK / f"{name}.pid")


def write(path, text, mode=0o644):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)


def wait_until(what, seconds, condition):
    """Returns the condition's first true value."""
    return until(what, condition, seconds, 0.25)


def libc(function, *arguments):
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments):
        raise OSError(ctypes.get_errno(), f"{function}: {os.strerror(ctypes.get_errno())}")


def hold_mounts():
    """Moves into a mount namespace with the rig's tools and networks. A process holds it, so that others can `join`."""
    libc("unshare", CLONE_NEWNS)
    sh("mount --make-rprivate /; mkdir -p /run/netns; mount -n -t tmpfs tmpfs /run/netns")
    pid_file("holder").write(Process("holder", ["sleep", "infinity"], WORK))


def join():
    """Enters the mount namespace of the running rig."""
    if not (pid := pid_file("holder").pid()):
        sys.exit(f"no rig runs in {WORK}: start one with `tests/servers/run --keep`")
    folder = Path.cwd()
    with open(f"/proc/{pid}/ns/mnt") as namespace:
        libc("setns", namespace.fileno(), CLONE_NEWNS)
    os.chdir(folder)


def plug(name, port, delay_ms=0):
    add_namespace(ns(name))
    if delay_ms:
        ends = (ns("router"), f"to-{port}", "169.254.0.1/32"), (ns(name), "eth0", "169.254.0.2/32")
        pid_file(f"link-{port}").write(start_link(f"link-{port}", WORK, *ends, delay_ms))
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


def assign_ipv6(name, address):
    """Makes a machine dual-stack. The firewall does not filter this family."""
    sh(f"""ip -n {ns("router")} addr replace fe80::1/64 dev to-{name} nodad
        ip -n {ns("router")} route replace {address}/128 dev to-{name}
        ip -n {ns(name)} addr add {address}/128 dev eth0 nodad; ip -n {ns(name)} route add default via fe80::1 dev eth0""")


def background(name, where, command, **env):
    variables = [f"{key}={value}" for key, value in {"PATH": PATH, **env}.items()]
    process = Process(name, inside(ns(where), "env", "-i", *variables, *command), WORK)
    pid_file(name).write(process)
    return process


def internet(release=12):
    """The router, a name server for example.com, and a CA. Machines will have this release of Debian."""
    suite.need(*NEEDS)
    os.umask(0o022)
    SHARE.mkdir(parents=True)
    write(WORK / "release", str(release))
    hold_mounts()
    add_namespace(ns("router"), "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1")
    plug("inet", "inet")
    assign("inet", "inet", INET)
    assign_ipv6("inet", "2001:db8::10")
    sh(f"ip -n {ns('inet')} addr add {DOWNLOADS}/32 dev eth0; ip -n {ns('router')} route add {DOWNLOADS} dev to-inet")
    folder = WORK / "inet"
    write(
        folder / "named.conf",
        f"""options {{ directory "{folder}"; pid-file none; session-keyfile none; listen-on {{ {INET}; }};
            listen-on-v6 {{ none; }}; recursion yes; allow-recursion {{ any; }}; dnssec-validation no; }};
        controls {{ }};
        zone "." {{ type primary; file "root.zone"; }}; zone "example.com" {{ type primary; file "example.zone"; }};\n""",
    )
    servers = f". NS ns.example.com.\nns.example.com. A {INET}\nexample.com. NS ns.example.com.\n"
    servers += "".join(f"{host}. A {DOWNLOADS}\n" for host in DOWNLOAD_HOSTS)
    write(folder / "root.zone", f"$TTL 5\n. SOA ns.example.com. x. 1 5 5 5 5\n{servers}")
    zone([])
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 9"
    sh(f"""cd {folder}; exec 2>/dev/null; {new} -keyout ca.key -out {SHARE}/acme-api.pem -subj /CN=acme-api
        {new} -CA {SHARE}/acme-api.pem -CAkey ca.key -keyout api.key -out api.pem -subj /CN=acme \
            -addext subjectAltName=DNS:acme.example.com,DNS:{",DNS:".join(DOWNLOAD_HOSTS)},IP:{INET} -addext basicConstraints=CA:FALSE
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
    named = background("named", "inet", ["named", "-g", "-4", "-n", "1", "-c", folder / "named.conf"])
    command = ["pebble", "-config", folder / "pebble.json", "-dnsserver", f"{INET}:53"]
    ca = background("pebble", "inet", command, PEBBLE_VA_NOSLEEP="1")
    curl = f"curl -sf --cacert {SHARE}/acme-api.pem -o {SHARE}/acme-root.pem https://{INET}:15000/roots/0"
    server = [sys.executable, "-B", downloads.__file__, DOWNLOADS, folder, downloads.builder_packages(), downloads.images()]
    background("downloads", "inet", server)
    ca.wait_until("the CA answers", lambda: run("inet", curl).returncode == 0)
    named.wait_until("the name server runs", lambda: " running\n" in named.output())


def zone(records):
    """Sets the records of example.com at the registrar."""
    own = [f"@ SOA ns x {time.time_ns() // 10**6 % 2**31} 5 5 5 5", "@ NS ns", f"ns A {INET}", f"acme A {INET}"]
    write(WORK / "inet/example.zone", "\n".join(["$TTL 5", *own, *records, ""]))
    pid_file("named").signal(signal.SIGHUP)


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


def rent(name, address, nat=False, delay_ms=0, image=debian.SERVER, has_controllers=False):
    """A fresh machine with the packages of `image`. With `nat`, its own address is a private one."""
    plug(f"{name}-nat" if nat else name, name, delay_ms)
    if nat:
        box = f"{ns(name)}-nat"
        add_namespace(ns(name))
        sh(f"""ip -n {box} link add inside type veth peer name eth0 netns {ns(name)}
            ip -n {box} addr add 10.0.0.1/24 dev inside; ip -n {box} link set inside up
            ip -n {ns(name)} addr add {BEHIND_NAT}/24 dev eth0; ip -n {ns(name)} link set eth0 up
            ip -n {ns(name)} route add default via 10.0.0.1
            ip netns exec {box} sysctl -qw net.ipv4.ip_forward=1""")
    set_address(name, address)
    base = debian.root(int((WORK / "release").read_text()), image)
    machine(name).create(base, {**first_files(base), "etc/containers/containers.conf.d/10-nested.conf": NESTED_ENGINE})
    boot(name, has_controllers=has_controllers)
    if image == debian.SERVER:
        machine(name).offer(*SETUP_PACKAGES)


def first_files(base):
    """The files that a provider puts on a new machine, and the CA of the rig's internet."""
    bundle, ca = "etc/ssl/certs/ca-certificates.crt", (SHARE / "acme-api.pem").read_text()
    return {
        bundle: (base / bundle).read_text() + ca,
        "usr/local/share/ca-certificates/rig.crt": ca,
        "etc/resolv.conf": f"nameserver {INET}\n",
        "root/.ssh/authorized_keys": (WORK / "ssh-key.pub").read_text(),
        "root/.ssh/id_ed25519": (WORK / "ssh-key").read_text(),
        # An address may come back with another server.
        "root/.ssh/config": "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel error\n",
    }


def install(name, *packages):
    machine(name).install(*packages)


def boot(*names, has_controllers=False):
    consoles = {
        name: machine(name).power_on(
            f"--network-namespace-path=/run/netns/{ns(name)}", f"--bind={SHARE}:/share", has_controllers=has_controllers
        )
        for name in names
    }
    for name, console in consoles.items():
        machine(name).wait_for_boot(console)
        for tree in machines.CONTROLLERS * has_controllers:
            on(name, f"mount -o remount,bind,rw {tree}")


def command(name, script):
    if machine(name).disk.exists():
        return machine(name).command(script)
    return inside(ns(name), "env", "-i", f"PATH={PATH}", "bash", "-c", script)


def run(name, script):
    return attempt(*command(name, script), timeout_s=2400)


def on(name, script):
    """Returns what a command prints. It must succeed."""
    result = run(name, script)
    assert result.returncode == 0, f"{name}: {script}\n{result.stdout}{result.stderr}"
    return result.stdout


def off(name):
    machine(name).power_off()


def lose(name):
    """The server and its disk are gone."""
    machine(name).remove()
    pid_file(f"link-{name}").signal(signal.SIGKILL)
    sh(f"set +e; ip -n {ns('router')} link del to-{name}; ip netns del {ns(name)}; ip netns del {ns(name)}-nat", check=False)


def machine_names():
    return sorted(disk.parent.name for disk in WORK.glob("*/disk"))


def down():
    """The networks end with the last process in the rig's mount namespace."""
    if not SHARE.exists():
        return
    with suite.uninterrupted():
        for path in WORK.glob("*.pid"):
            PidFile(path).signal(signal.SIGKILL)
        for name in machine_names():
            machine(name).remove()
        shutil.rmtree(WORK)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["on", name, *words]:
            join()
            sys.exit(subprocess.run(command(name, " ".join(words) or "bash"), check=False).returncode)
        case ["off", name]:
            off(name)
        case ["boot", name]:
            join()
            boot(name)
        case ["down"]:
            down()
        case _:
            sys.exit(__doc__)
