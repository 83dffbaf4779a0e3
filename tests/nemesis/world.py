"""Starts the platform on the machines, at default timing, and reads its state and the apps' ledgers."""

import json
import shutil
import time
from pathlib import Path

from lab.platforms import NodePlatform
from lab.processes import run, until
from layout import ADDRESSES, DATABASE_MANIFEST, GATEWAY, MANIFEST, ROLES, SERVICES, ZONE
from machine import Machine

CREDENTIALS = ("admin-token", "identity/roots.pem")


class World:
    """Without `is_full`, there is no database, and the machines have no disks and clocks of their own."""

    def __init__(self, atoll, folder, controls, is_full):
        self.folder, self.controls, self.is_full = folder, list(ROLES)[:controls], is_full
        self.services = [service for service in SERVICES if is_full or service != "db"]
        self.backups = folder / "backups"
        self.platform = self.client(atoll, GATEWAY)
        self.machines: dict[str, Machine] = {}
        for file in "app.py", "postgres.sh":
            shutil.copy(Path(__file__).with_name(file), self.platform.app)

    def client(self, atoll, control):
        return NodePlatform(atoll, self.folder, self.folder / "credentials", api=f"https://{ADDRESSES[control]}:7400")

    def start(self):
        run("sysctl", "-qw", "net.ipv4.ip_forward=1")
        for name in ROLES:
            (self.folder / f"{name}.toml").write_text(self.node_config(name))
            self.machines[name] = Machine(name, self.platform.program, self.folder, self.is_full)
            self.machines[name].power_on()
            if name == GATEWAY:
                self.copy_credentials()
            until(f"{name} has joined", self.is_whole, 90)
        self.platform.deploy((MANIFEST + DATABASE_MANIFEST * self.is_full).format(folder=self.folder))

    def copy_credentials(self):
        """The CLI needs them while control's machine is off, too."""
        control = self.machines[GATEWAY]
        control.process.wait_until(
            "control has started", lambda: all(control.data_file(name).exists() for name in CREDENTIALS)
        )
        for name in CREDENTIALS:
            copy = self.folder / "credentials" / name
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(control.data_file(name), copy)

    def node_config(self, name):
        own, first, region = ADDRESSES[name], ADDRESSES[GATEWAY], name[:3]
        roles = ROLES[name] + ["control"] * (name in self.controls)
        sections: dict[str, dict] = {
            "edge": {"http": [f"{own}:80"], "https": [f"{own}:443"], "workers": 1},
            "gateway": {"listen": f"{own}:7403", "workers": 1},
            "host": {"sidecar_listen": own, "sandbox": "off"},
            "control": {
                "api_listen": f"{own}:7400",
                "node_plane_listen": f"{own}:7401",
                "zone": ZONE,
                "backups.folder": str(self.backups),
                "regions": ["fra", "was", "sin"],
            },
        }
        keys = {
            "name": name,
            "site": f"{region}1",
            "region": region,
            "roles": roles,
            "data_dir": str(self.folder / name),
            "gossip.listen": f"{own}:7402",
        }
        keys |= {f"{role}.{key}": value for role in roles for key, value in sections[role].items()}
        if name != GATEWAY:
            token = self.platform.create_join_token(name, ",".join(roles), region)
            keys |= {
                "gossip.seeds": [f"{first}:7402"],
                "join.control": [f"{first}:7401"],
                "join.token_file": str(token),
            }
        return "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items())

    def query(self, *arguments):
        """Returns an empty list while control does not answer."""
        result = self.platform.try_cli(*arguments, "-o", "json")
        return [] if result.returncode else json.loads(result.stdout)

    def is_whole(self):
        nodes = self.query("nodes")
        voters = sum((node.get("control") or {}).get("etcd") == "voter" for node in nodes)
        has_quorum = len(nodes) < 3 or len(self.controls) in (1, voters)
        return has_quorum and sum(node["alive"] for node in nodes) == len(self.machines)

    def hosts(self, app, services):
        """The host of each service, once each has exactly one instance, which is healthy."""
        instances = self.query("instances", app)
        states = sorted((instance["service"], instance["state"]) for instance in instances)
        is_settled = states == [(service, "healthy") for service in sorted(services)]
        return is_settled and {instance["service"]: instance["host"] for instance in instances}

    def placement(self):
        """The machine of each service and of control's leader, once the platform is whole."""
        hosts = self.is_whole() and self.hosts("load", self.services)
        leaders = hosts and [node["name"] for node in self.query("nodes") if (node.get("control") or {}).get("leads")]
        return leaders and {**hosts, "leader": leaders[0]}

    def describe(self, *commands):
        results = (self.platform.try_cli(*command.split()) for command in ("nodes", "instances", *commands))
        return "\n".join(result.stdout + result.stderr for result in results)

    def ledger(self, name):
        """The words of each line."""
        file = self.folder / f"{name}.ledger"
        return [line.split() for line in file.read_text().splitlines()] if file.exists() else []

    def note(self, ledger, *words):
        with (self.folder / f"{ledger}.ledger").open("a") as file:
            file.write(" ".join([f"{time.time():.3f}", *words]) + "\n")
