"""Routers for the lab: BIRD in the middle, in each region, and on each edge. All edges share one address, and each region's
clients reach the nearest edge that announces it."""
import json
import queue
import subprocess
import sys
import threading
import time
from pathlib import Path

SHARED = "198.51.100.7"
MIDDLE_AS, REGION_AS, EDGE_AS = 65000, 65100, 65200
EDGE_CONFIG = Path(__file__).resolve().parent / "../anycast/bird.conf"

ROUTER = """
router id {own};
protocol device {{ scan time 1; }}
protocol kernel {{ ipv4 {{ import none; export where source = RTS_BGP; }}; }}
protocol bfd {{ interface "*" {{ interval 50 ms; multiplier 3; }}; }}
# A draining edge marks its route with GRACEFUL_SHUTDOWN (RFC 8326): any other route is better.
function set_preference(int wanted) {{
    if (65535, 0) ~ bgp_community then bgp_local_pref = 0; else bgp_local_pref = wanted;
}}
template bgp neighbour {{
    local as {number}; bfd on; hold time 9; connect delay time 1; connect retry time 1; error wait time 1, 2;
    ipv4 {{ import filter {{ set_preference(100); accept; }}; export all; }};
}}
"""
# Without distances, the middle would lead clients of a lost region to any other.
REGION = """
protocol bgp {name} from neighbour {{
    neighbor {address} as {number};
    ipv4 {{ import filter {{ set_preference({preference}); accept; }}; export all; }};
}}
"""
NEIGHBOUR = "protocol bgp {name} from neighbour {{ neighbor {address} as {number}; }}\n"

# Asks for a page again and again, and prints a line when another edge answers.
CLIENT = """
import http.client, json, socket, ssl, sys, time
address, name, ca = sys.argv[1:]
class Connection(http.client.HTTPSConnection):
    def connect(self):
        self.sock = tls.wrap_socket(socket.create_connection((address, 443), 1), server_hostname=name)
tls = ssl.create_default_context(cafile=ca)
begun = answered = time.monotonic()
edge = None
while True:
    try:
        connection = Connection(name, timeout=1)
        connection.request("GET", "/json")
        said = json.loads(connection.getresponse().read())["request"]["headers"]["atoll-edge"]
        now = time.monotonic()
        if said != edge:
            gap = f", {(now - answered) * 1000:.0f} ms after the last answer" if edge else ""
            print(f"{now - begun:6.2f} s  {said} answers{gap}", flush=True)
        edge, answered = said, now
        connection.close()
    except (OSError, http.client.HTTPException, ValueError):
        pass
    time.sleep(0.005)
"""


def start(lab, prefix, distances):
    """Starts the routers; `distances` are those of the regions from the middle, ms."""
    middle = ROUTER.format(own="10.77.100.1", number=MIDDLE_AS)
    for n, region in enumerate(lab.regions, 1):
        middle += REGION.format(name=region, address=f"10.77.{100 + n}.2", number=REGION_AS + n,
                                preference=1000 - round(distances[region]))
        own = ROUTER.format(own=f"10.77.{n}.1", number=REGION_AS + n)
        own += NEIGHBOUR.format(name="middle", address=f"10.77.{100 + n}.1", number=MIDDLE_AS)
        own += NEIGHBOUR.format(name="edge", address=lab.address(f"{region}-edge"), number=EDGE_AS + n)
        bird(lab, f"{prefix}-{region}", f"router-{region}", own)
    bird(lab, f"{prefix}-core", "router-core", middle)


def start_edge(lab, prefix, region):
    """Starts what announces the shared address beside an edge: what an operator installs, with the lab's addresses."""
    n, machine = lab.regions.index(region) + 1, f"{region}-edge"
    config = EDGE_CONFIG.read_text().replace("192.0.2.10", lab.address(machine)).replace("192.0.2.1", f"10.77.{n}.1")
    config = config.replace("65001", str(EDGE_AS + n)).replace("65000", str(REGION_AS + n))
    bird(lab, f"{prefix}-{machine}", f"router-{machine}", config.replace("hold time 9;", "hold time 9; connect delay time 1;"))
    file = lab.folder / f"{machine}.toml"
    lab.start(f"anycast-{region}", ["ip", "netns", "exec", f"{prefix}-{machine}", lab.program, "anycast", "--config", file])
    lab.until("the shared address", 10, lambda: SHARED in subprocess.run(
        ["ip", "-n", f"{prefix}-{machine}", "addr"], capture_output=True, text=True, check=True).stdout)


def bird(lab, namespace, name, config):
    files = {kind: lab.folder / f"{name}.{kind}" for kind in ("conf", "ctl", "pid")}
    files["conf"].write_text(config)
    lab.start(name, ["ip", "netns", "exec", namespace, "bird", "-f", "-c", files["conf"], "-s", files["ctl"], "-P", files["pid"]])


def edge_settings(lab, region):
    """The part of an edge's configuration that lets it announce the address."""
    control = lab.folder / f"router-{region}-edge.ctl"
    return f"\n[anycast]\naddresses = [\"{SHARED}\"]\nrise_ms = 2000\nbird = {json.dumps(str(control))}\n"


def announcing(lab):
    """The number of edges that announce the shared address."""
    done = lab.try_cli("sites", "-o", "json")
    sites = json.loads(done.stdout) if done.returncode == 0 else []
    addresses = [address for site in sites for node in site["nodes"] for address in node["anycast"]]
    return sum(address["state"] == "announced" for address in addresses)


def move(lab, prefix, region, zone, kill, begin):
    """Shows a client of the region that moves to the next site when its own edge dies, and comes back."""
    # An address that no other site announces stays for a minute where it was.
    lab.until("the address at a second site", 30, lambda: announcing(lab) > 1)
    ca = lab.folder / "data" / "ctl" / "public-ca.pem"
    client = subprocess.Popen(["ip", "netns", "exec", f"{prefix}-{region}-client", sys.executable, "-c", CLIENT, SHARED,
                               f"shop.{zone}", ca], stdout=subprocess.PIPE, text=True)
    started, answers = time.monotonic(), queue.Queue()
    threading.Thread(target=lambda: [answers.put(line) for line in client.stdout], daemon=True).start()

    def say(text):
        print(f"{time.monotonic() - started:6.2f} s  {text}", flush=True)

    def until_answered(is_it):
        """Passes on what the client says, until a site answers that it is to reach."""
        site = ""
        while not is_it(site):
            try:
                line = answers.get(timeout=90)
            except queue.Empty:
                sys.exit("lab: the client had no such answer within 90 s")
            print(line, end="", flush=True)
            site = line.split()[2]

    def is_near(site):
        return site.startswith(region)

    try:
        until_answered(is_near)
        say(f"{region}-edge is killed")
        kill()
        until_answered(lambda site: site and not is_near(site))
        say(f"{region}-edge starts again")
        begin()
        until_answered(is_near)
    finally:
        client.terminate()
        client.wait()
