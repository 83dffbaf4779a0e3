"""Five machines in three regions, at default timing, with a chain of HAProxies beside Atoll's hops.

The suite's own network is their router, and that of the clients.
"""

import contextlib
import json
import os
import shlex
import shutil
from pathlib import Path

from lab import procfs
from lab.network import add_namespace, inside, ip
from lab.platforms import NodePlatform
from lab.processes import Process, run, until

GATEWAY, EDGE, THIRD, HOSTS = "fra1-a", "was1-a", "sin1-a", ["fra1-b", "fra1-c"]
ROLES = {GATEWAY: ["gateway"], EDGE: ["edge", "gateway"], THIRD: ["gateway"], **{host: ["host"] for host in HOSTS}}
ADDRESSES = {name: f"10.9.{number}.2" for number, name in enumerate(ROLES)}
# The chain has a port for each host.
BASELINE_PORTS = {host: 8000 + number for number, host in enumerate(HOSTS)}
DOMAIN = "load.apps.example.com"
MANIFEST = """manifest = 1
app = "load"
regions.fra = {{ min = 1, max = 1 }}
host = [{{ https = "optional" }}]
[service.web]
run = ["python3", "app.py", "web", "{0}"]
files = ["app.py"]
public = true
[service.singleton]
run = ["python3", "app.py", "singleton", "{0}"]
files = ["app.py"]
port = false
release.strategy = "immediate"
[service.cron]
run = ["sh", "-c", "echo $$ATOLL_INSTANCE >>{0}/cron"]
files = []
schedule = "* * * * *"
"""


class World:
    def __init__(self, atoll, folder, controls):
        self.folder, self.controls = folder, list(ROLES)[:controls]
        self.platform = NodePlatform(atoll, folder, folder / GATEWAY, api=f"https://{ADDRESSES[GATEWAY]}:7400")
        shutil.copy(Path(__file__).with_name("app.py"), self.platform.app)
        run("sysctl", "-qw", "net.ipv4.ip_forward=1")
        for name in ROLES:
            self.connect(name)
            (folder / f"{name}.toml").write_text(self.node_config(name))
            (folder / f"{name}.cfg").write_text(haproxy_config(name))
            self.power_on(name)
            until(f"{name} has joined", self.is_whole, 90)
        self.platform.deploy(MANIFEST.format(folder))

    def connect(self, name):
        router = ADDRESSES[name][:-1] + "1"
        add_namespace(name)
        ip(f"link add {name} up type veth peer name eth0 netns {name}")
        ip(f"address add {router}/24 dev {name}")
        for command in f"address add {ADDRESSES[name]}/24 dev eth0", "link set eth0 up", f"route add default via {router}":
            ip(f"-n {name} {command}")

    def node_config(self, name):
        own, first, region = ADDRESSES[name], ADDRESSES[GATEWAY], name[:3]
        roles = ROLES[name] + ["control"] * (name in self.controls)
        sections: dict[str, dict] = {
            "edge": {"http": [f"{own}:80"], "https": [f"{own}:443"], "workers": 1},
            "gateway": {"listen": f"{own}:7403", "workers": 1},
            "host": {"sidecar_listen": own, "sandbox": "off"},
            "control": {"api_listen": f"{own}:7400", "node_plane_listen": f"{own}:7401", "zone": "apps.example.com",
                        "regions": ["fra", "was", "sin"]},
        }
        keys = {"name": name, "site": f"{region}1", "region": region, "roles": roles, "data_dir": str(self.folder / name),
                "gossip.listen": f"{own}:7402"}
        keys |= {f"{role}.{key}": value for role in roles for key, value in sections[role].items()}
        if name != GATEWAY:
            token = self.platform.create_join_token(name, ",".join(roles), region)
            keys |= {"gossip.seeds": [f"{first}:7402"], "join.control": [f"{first}:7401"], "join.token_file": str(token)}
        return "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items())

    def power_on(self, name):
        """Runs the node as its unit does. Its processes and the baseline's share the machine's fate."""
        node = shlex.join([str(self.platform.program), "node", "--hot-restart", "--config", f"{name}.toml"])
        app = "PORT=7999 python3 app/app.py web . &" * (name in HOSTS)
        script = f"{app} haproxy -db -f {name}.cfg & {node}; wait"
        command = inside(name, "unshare", "--pid", "--kill-child", "--mount-proc", "bash", "-c", script)
        self.platform.nodes[name] = Process(name, command, self.folder)

    def signal(self, name, number):
        for pid in procfs.tree(self.platform.nodes[name].pid):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def query(self, *arguments):
        """Returns an empty list while control does not answer."""
        if not (self.platform.token_file.exists() and self.platform.api_ca.exists()):
            return []
        result = self.platform.try_cli(*arguments, "-o", "json")
        return [] if result.returncode else json.loads(result.stdout)

    def is_whole(self):
        nodes = self.query("nodes")
        voters = sum((node.get("control") or {}).get("etcd") == "voter" for node in nodes)
        has_quorum = len(nodes) < 3 or len(self.controls) in (1, voters)
        return has_quorum and sum(node["alive"] for node in nodes) == len(self.platform.nodes)

    def web_host(self):
        """The host of the web instance, once each service has exactly one that is healthy."""
        instances = sorted((one["service"], one["state"], one["host"]) for one in self.query("instances", "load"))
        return [one[:2] for one in instances] == [("singleton", "healthy"), ("web", "healthy")] and instances[1][2]

    def ledger(self, name):
        file = self.folder / name
        return file.read_text().split() if file.exists() else []


def haproxy_config(name):
    text = "global\nnbthread 1\nmaxconn 400\ndefaults\nmode http\ntimeout connect 5s\ntimeout client 50s\ntimeout server 50s\n"
    for host, port in BASELINE_PORTS.items():
        next_hop = "127.0.0.1:7999" if name in HOSTS else f"{ADDRESSES[host if name == GATEWAY else GATEWAY]}:{port}"
        text += f"listen {host}\nbind {ADDRESSES[name]}:{port}\nserver next {next_hop}\n"
    return text
