"""What a client sees of the L4 tier. `run` starts this: checks.py MODE ATOLL."""

import hashlib
import os
import re
import socket
import subprocess
import sys

from app import CONTENT
from lab.network import inside, ip
from topology import CA, CLIENT, DATA, ECHO_PORT, EDGES, HERE, HOST, TIMEOUT_S, VIP, Director, Site, run, until

STALL_S = 30
CURL_CANNOT_CONNECT = 7


def curl(path: str) -> list[str]:
    options = f"-fsSN --connect-timeout {STALL_S} --speed-limit 1 --speed-time {STALL_S} --resolve {HOST}:443:{VIP}"
    return ["curl", *options.split(), "--cacert", str(CA), f"https://{HOST}{path}"]


def http3(path: str) -> list[str]:
    return [sys.executable, str(HERE / "http3_get.py"), VIP, HOST, path, str(CA)]


def status_of(url: str) -> list[str]:
    return ["curl", "-so/dev/null", "-m5", "-w%{http_code}", url]


def is_refused(command: list[str]) -> bool:
    return subprocess.run(command, capture_output=True, timeout=TIMEOUT_S).returncode == CURL_CANNOT_CONNECT


def udp_flow() -> socket.socket:
    """A connected socket, which ignores replies that are not from the VIP."""
    flow = socket.socket(type=socket.SOCK_DGRAM)
    flow.settimeout(2)
    flow.connect((VIP, ECHO_PORT))
    until("a datagram returns", lambda: echoes(flow))
    return flow


def echoes(flow: socket.socket, size_bytes: int = 100) -> bool:
    try:
        flow.send(CONTENT[:size_bytes])
        return flow.recv(65535) == CONTENT[:size_bytes]
    except (TimeoutError, ConnectionRefusedError):
        return False


class Downloads:
    """One running download from each edge, for each protocol. No client retries."""

    def __init__(self, site: Site, name: str, protocols: tuple[str, ...] = ("tcp", "udp")) -> None:
        self.name = name
        self.clients: list[subprocess.Popen[bytes]] = []
        self.connections: set[tuple[str, int]] = set()
        for protocol in protocols:
            started = {self.start(protocol) for _ in EDGES}
            table = site.active.connections()
            assert {table[connection] for connection in started} == set(EDGES), table
            self.connections |= started

    def start(self, protocol: str) -> tuple[str, int]:
        file = DATA / f"{self.name}{len(self.clients)}"
        command = (curl if protocol == "tcp" else http3)(f"/download/{self.name}")
        with file.open("wb") as output:
            client = subprocess.Popen(command, stdout=output, stderr=subprocess.PIPE)
        self.clients.append(client)
        until("the download begins", lambda: file.stat().st_size or client.poll() is not None, 0.1)
        port = re.search(rf"{CLIENT}:(\d+) .*pid={client.pid},", run(["ss", "-Hnp", f"--{protocol}"]))
        assert port, client.communicate(timeout=TIMEOUT_S)
        return protocol, int(port[1])

    def bodies(self) -> list[bytes]:
        return [(DATA / f"{self.name}{index}").read_bytes() for index in range(len(self.clients))]

    def wait_for_sync(self, director: Director) -> float:
        return until("the standby knows the downloads", lambda: self.connections <= director.connections().keys())

    def finish(self) -> list[str]:
        """Returns an error for each download that has failed."""
        assert all(len(body) < len(CONTENT) * 0.9 for body in self.bodies()), "a download ended before the fault"
        run(curl(f"/release/{self.name}"))
        messages = [client.communicate(timeout=TIMEOUT_S)[1].decode().strip() for client in self.clients]
        return [
            f"{len(body)} bytes, {message or 'wrong checksum'}"
            for client, body, message in zip(self.clients, self.bodies(), messages, strict=True)
            if client.returncode or hashlib.sha256(body).digest() != hashlib.sha256(CONTENT).digest()
        ]

    def assert_intact(self) -> None:
        errors = self.finish()
        assert not errors, errors


def serving_edges(site: Site) -> set[int]:
    """Makes requests, all of which must succeed, and returns the edges that got them."""
    ports = []
    for _ in range(4):
        address, port = run([*curl("/"), "-w", " %{local_port}"]).split()
        assert address == CLIENT, address
        ports.append(port)
    rows = re.findall(rf"TCP .* {CLIENT}:(?:{'|'.join(ports)}) +\S+ +\S+\.(\d+):443", site.active.run("ipvsadm -Lnc"))
    return set(map(int, rows))


def traffic(site: Site) -> str:
    assert serving_edges(site) == set(EDGES)
    for _ in EDGES:
        assert run(http3("/")) == CLIENT
    assert run([*status_of(f"http://{VIP}/"), "-H", f"Host: {HOST}"]) in ("301", "308")
    return "both edges serve, and the app sees the client's address by TCP and HTTP/3"


def datagrams(site: Site) -> str:
    with udp_flow() as first, udp_flow() as second:
        table = site.active.connections()
        assert {table["udp", flow.getsockname()[1]] for flow in (first, second)} == set(EDGES), table
        until("a fragmented datagram returns", lambda: echoes(first, 4000))
    for transport in ("+notcp", "+notcp", "+tcp"):
        answer = run(["dig", "+short", transport, f"@{VIP}", HOST])
        assert answer == VIP, answer
    return "a UDP service and DNS reply from the VIP, and DNS names only the VIP"


def exposure(site: Site) -> str:
    health = f"http://10.1.0.{EDGES[0]}:7409"
    for page, status in {"readyz": 200, "metrics": 404, "state": 404, "explain": 404}.items():
        assert f" {status} " in site.active.run(f"wget -SO /dev/null {health}/{page} || true"), page
    for address in (VIP, f"192.0.2.{EDGES[0]}"):
        assert is_refused(status_of(f"http://{address}:7409/readyz")), address
    replies = run(inside("router", "busybox", "arping", "-b", "-c3", "-I", "eth0", VIP))
    assert set(re.findall(r"\[(.*?)\]", replies)) == {site.active.public_mac}, replies
    return "directors reach only the health pages, clients none, and only the active director answers ARP"


def return_path(site: Site) -> str:
    def sent_bytes() -> int:
        return int(run(inside("switch", "cat", f"/sys/class/net/public{site.active.number}/statistics/rx_bytes")))

    # The router's ICMP errors go to the VIP, and the download stalls unless they reach the edge.
    ip(f"-n router route add {CLIENT} dev client mtu lock 1300")
    before = sent_bytes()
    Downloads(site, "path", ("tcp",)).assert_intact()
    share = (sent_bytes() - before) / (len(EDGES) * len(CONTENT))
    assert share > 1 if site.mode == "nat" else share < 0.01, share
    ip(f"-n router route del {CLIENT}")
    return f"downloads pass a smaller MTU, and the director sends {share:.0%} of their size"


def drained_edge(site: Site) -> str:
    downloads = Downloads(site, "drain")
    site.cli("drain", f"edge{EDGES[0]}")
    site.wait_for_pool(EDGES[1])
    assert serving_edges(site) == {EDGES[1]}
    site.cli("drain", f"edge{EDGES[1]}")
    site.wait_for_pool()
    assert is_refused(curl("/"))
    site.cli("drain", f"edge{EDGES[1]}", "--off")
    site.wait_for_pool(EDGES[1])
    downloads.assert_intact()
    site.cli("drain", f"edge{EDGES[0]}", "--off")
    site.wait_for_pool(*EDGES)
    assert serving_edges(site) == set(EDGES)
    return "a drained edge leaves the pool, finishes its downloads, and returns; an empty pool refuses clients"


def stopped_edge(site: Site) -> str:
    name, downloads = f"edge{EDGES[0]}", Downloads(site, "stop")
    site.nodes[name].terminate()
    seconds = site.wait_for_pool(EDGES[1])
    downloads.assert_intact()
    site.nodes[name].wait(TIMEOUT_S)
    site.start_node(name, namespace=name)
    site.wait_for_pool(*EDGES)
    return f"after SIGTERM an edge leaves the pool in {seconds:.1f} s, and finishes its downloads"


def killed_edge(site: Site) -> str:
    name, config = f"edge{EDGES[1]}", f"/l4/{site.mode}/keepalived.conf"
    reload = "kill -HUP $(cat /run/keepalived.pid)"
    with udp_flow() as first, udp_flow() as second:
        site.nodes[name].kill()
        seconds = site.wait_for_pool(EDGES[0])
        assert serving_edges(site) == {EDGES[0]}
        assert not (echoes(first) and echoes(second)), "the guide says that UDP flows stay with a dead edge"
        site.active.run(f"cp {config} /tmp/saved && sed -i '/real_server 10.1.0.{EDGES[1]}/,+2d' {config} && {reload}")
        until("the flow moves", lambda: echoes(first) and echoes(second))
    site.active.run(f"cp /tmp/saved {config} && {reload}")
    site.start_node(name, namespace=name)
    site.wait_for_pool(*EDGES)
    return f"a killed edge leaves the pool in {seconds:.1f} s, and its UDP flows move once it is removed"


def lost_director(site: Site) -> str:
    downloads = Downloads(site, "failover")
    sync_s = downloads.wait_for_sync(site.standby)
    seconds = site.fail_over()
    site.standby.power_on()
    downloads.wait_for_sync(site.standby)
    downloads.assert_intact()
    assert serving_edges(site) == set(EDGES)
    return (
        f"downloads by TCP and HTTP/3 survive the active director (synchronized in {sync_s:.1f} s, "
        f"takeover in {seconds:.1f} s), which learns of them again after its restart"
    )


def lost_director_without_sync(site: Site) -> str:
    site.wait_for_pool(*EDGES)
    site.standby.run("ipvsadm --stop-daemon backup")
    # A UDP flow would be scheduled anew, and might reach its edge by chance.
    downloads = Downloads(site, "control", ("tcp",))
    # Longer than synchronization would take.
    until("the downloads run for 5 s", lambda: all(len(body) > 50_000 for body in downloads.bodies()))
    site.fail_over()
    assert serving_edges(site) == set(EDGES)
    errors = downloads.finish()
    assert len(errors) == len(EDGES), errors
    return f"negative control: without synchronization, new requests succeed and downloads fail ({errors[0]})"


def main() -> None:
    if os.getppid() != 1 or os.listdir("/run") not in ([], ["mount"]):
        sys.exit("start this with tests/l4/run, which makes its namespaces")
    site = Site(*sys.argv[1:])
    site.start()
    faults = (drained_edge, stopped_edge, killed_edge, lost_director, lost_director_without_sync)
    for check in (traffic, datagrams, exposure, return_path, *faults):
        print(f"ok {site.mode}: {check(site)}")


main()
