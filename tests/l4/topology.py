"""A site with the addresses of infra/l4. This process is the client, in the namespaces that `run` has made.

client -- router -- public network -- directors (guests), edges, core (control, gateway and host)
                   private network -- directors, edges
"""

import json
import os
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from lab import processes
from lab.network import add_namespace, inside, ip
from lab.platforms import NodePlatform

HERE = Path(__file__).resolve().parent
SHIPPED = HERE.parents[1] / "infra/l4"
OUTPUT = HERE.parents[1] / "target/l4"
DATA = Path("/run/lab")
CA = DATA / "core/public-ca.pem"
VIP, CLIENT, HOST, ECHO_PORT = "192.0.2.100", "198.51.100.2", "files.apps.example.com", 7000
# A machine's number is the last byte of its addresses.
DIRECTORS, CORE, EDGES = (2, 3), 5, (11, 12)
NETWORKS = {"eth0": ("public", "192.0.2"), "eth1": ("private", "10.1.0")}
TIMEOUT_S = 180
SYSCTLS = ("net.ipv4.conf.all.rp_filter=1", "net.ipv4.conf.all.arp_ignore=0")

CORE_CONFIG = f"""roles = ["control", "gateway", "host"]
gateway.listen = "192.0.2.{CORE}:7403"
host = {{ sandbox = "off", network = "shared" }}
control = {{ node_plane_listen = "192.0.2.{CORE}:7401", zone = "apps.example.com" }}
"""
MANIFEST = f"""manifest = 1
app = "files"
[regions]
fra = {{ min = 1 }}
[service.web]
run = ["/usr/bin/python3", "{DATA}/app/app.py", "web"]
public = true
min_healthy_time = "1s"
[service.echo]
run = ["/usr/bin/python3", "{DATA}/app/app.py", "echo"]
protocol = "udp"
min_healthy_time = "1s"
[[udp]]
listen = {ECHO_PORT}
to = "echo"
"""


def until(what: str, holds: Callable[[], object], pause_s: float = 0.5) -> float:
    """Returns the seconds that it has waited."""
    began = time.monotonic()
    processes.until(what, holds, TIMEOUT_S, pause_s)
    return time.monotonic() - began


def run(command: list[str]) -> str:
    return processes.run(*command, timeout_s=TIMEOUT_S).strip()


def build_network() -> None:
    add_namespace("switch", *SYSCTLS)
    for bridge, _ in NETWORKS.values():
        ip(f"-n switch link add {bridge} up type bridge mcast_snooping 0")
        for number in DIRECTORS:
            ip(f"-n switch tuntap add {bridge}{number} mode tap")
            ip(f"-n switch link set {bridge}{number} master {bridge} up")
    for name, number in {"router": 1, "core": CORE, **{f"edge{edge}": edge for edge in EDGES}}.items():
        add_namespace(name, *SYSCTLS)
        for device in list(NETWORKS) if number in EDGES else ["eth0"]:
            bridge, prefix = NETWORKS[device]
            ip(f"-n {name} link add {device} up type veth peer name {bridge}{number} netns switch")
            ip(f"-n switch link set {bridge}{number} master {bridge} up")
            ip(f"-n {name} address add {prefix}.{number}/24 dev {device}")
        if name != "router":
            ip(f"-n {name} route add default via 192.0.2.1")
    ip("link add uplink up type veth peer name client netns router")
    ip("-n router link set client up")
    ip("-n router address add 198.51.100.1/24 dev client")
    ip(f"address add {CLIENT}/24 dev uplink")
    ip("route add default via 198.51.100.1")
    run(inside("router", "sysctl", "net.ipv4.ip_forward=1"))


class Director:
    """An emulated guest, since this machine's kernel may lack IPVS."""

    def __init__(self, mode: str, number: int) -> None:
        self.mode, self.number = mode, number
        self.console = OUTPUT / mode / f"director{number}.log"
        self.public_mac = f"52:54:00:00:00:{number:02x}"

    def power_on(self) -> None:
        command = "qemu-system-x86_64 -M microvm,rtc=on -accel tcg -m 256 -nodefaults -no-reboot -display none".split()
        for index, (bridge, _) in enumerate(NETWORKS.values()):
            command += ["-netdev", f"tap,id={bridge},ifname={bridge}{self.number},script=no,downscript=no,vnet_hdr=off"]
            command += ["-device", f"virtio-net-device,netdev={bridge},mac=52:54:00:00:{index:02x}:{self.number:02x}"]
        # On a busy machine the guest fails to calibrate its clock, and hangs.
        clock = re.search(r"cpu MHz\s*: (\d+)", Path("/proc/cpuinfo").read_text())
        options = f"console=ttyS0 quiet panic=-1 no_timer_check cryptomgr.notests MODE={self.mode} NUMBER={self.number}"
        command += ["-serial", "stdio", "-append", options + (f" tsc_early_khz={clock[1]}000" if clock else "")]
        command += ["-kernel", str(OUTPUT / "kernel"), "-initrd", str(OUTPUT / "initrd")]
        with self.console.open("ab") as log:
            offset = log.tell()
            self.process = subprocess.Popen(inside("switch", *command), stdin=subprocess.PIPE, stdout=log, stderr=log)
        self.read_answer("boot", offset)
        self.run(f"nft add element ip atoll_l4 udp_ports {{ {ECHO_PORT} }}")

    def power_off(self) -> None:
        self.run("cat /run/keepalived.log")
        self.process.kill()
        self.process.wait()

    def run(self, command: str) -> str:
        offset = self.console.stat().st_size
        assert self.process.stdin
        self.process.stdin.write(f"{command}\n".encode())
        self.process.stdin.flush()
        return self.read_answer(command, offset)

    def read_answer(self, what: str, offset: int) -> str:
        def answer() -> str:
            assert self.process.poll() is None, f"the guest has stopped: see {self.console}"
            return self.console.read_bytes()[offset:].decode(errors="replace")

        until(f"director {self.number}: {what}", lambda: re.search(r"status=\d+\.", answer()), 0.05)
        assert "status=0." in answer(), f"director {self.number}: {what}: {answer()}"
        return answer()

    def has_vip(self) -> bool:
        return VIP in self.run("ip -4 address show dev eth0")

    def pool(self) -> set[int]:
        """The edges that get new connections."""
        return {int(edge) for edge in re.findall(r"-> 10\.1\.0\.(\d+):\d+ +\w+ +[1-9]", self.run("ipvsadm -Ln"))}

    def connections(self) -> dict[tuple[str, int], int]:
        """The edge for each protocol and port of the client."""
        rows = re.findall(r"(TCP|UDP) +\S+ +(?:ESTABLISHED|UDP) +\S+:(\d+) +\S+ +\S+\.(\d+):", self.run("ipvsadm -Lnc"))
        return {(protocol.lower(), int(port)): int(edge) for protocol, port, edge in rows}


def node_config(name: str, number: int, settings: str) -> str:
    head = {"name": name, "site": "fra1", "region": "fra", "data_dir": str(DATA / name)}
    head["gossip.listen"] = f"192.0.2.{number}:7402"
    return "\n".join([*(f"{key} = {json.dumps(value)}" for key, value in head.items()), settings])


class Site(NodePlatform):
    def __init__(self, mode: str, atoll: str) -> None:
        super().__init__(Path(atoll), DATA, DATA / "core", "core", logs=OUTPUT / mode)
        self.mode = mode
        self.active, self.standby = (Director(mode, number) for number in DIRECTORS)

    def start(self) -> None:
        # The caller's proxies and CLI contexts must not apply.
        path = os.environ["PATH"]
        os.environ.clear()
        os.environ.update(PATH=path, HOME=str(DATA))
        build_network()
        self.start_control("core", node_config("core", CORE, CORE_CONFIG), seconds=TIMEOUT_S)
        for edge in EDGES:
            self.add_edge(edge)
        shutil.copy(HERE / "app.py", DATA / "app")
        self.deploy(MANIFEST)
        self.active.power_on()
        until("the first director has the VIP", self.active.has_vip)
        self.standby.power_on()
        self.wait_for_pool(*EDGES)

    def add_edge(self, number: int) -> None:
        def shipped(file: str) -> str:
            return (SHIPPED / self.mode / file).read_text().replace("10.1.0.11", f"10.1.0.{number}")

        name = f"edge{number}"
        # Twice, as a hook of an interface may run.
        run(inside(name, "sh", "-c", shipped("edge-network") * 2))
        token = self.create_join_token(name, "edge", "fra")
        config = f"""roles = ["edge"]
drain_ms = {TIMEOUT_S * 1000}
gossip.seeds = ["192.0.2.{CORE}:7402"]
join = {{ control = ["192.0.2.{CORE}:7401"], token_file = "{token}" }}
"""
        self.start_node(name, node_config(name, number, config + shipped("edge.toml")), name)

    def wait_for_pool(self, *edges: int) -> float:
        return until(f"the pool is {edges}", lambda: self.active.pool() == set(edges) == self.standby.pool())

    def fail_over(self) -> float:
        assert self.active.has_vip() and not self.standby.has_vip()
        self.active.power_off()
        self.active, self.standby = self.standby, self.active
        return until("the other director has the VIP", self.active.has_vip, 0.2)
