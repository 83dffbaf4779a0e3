#!/usr/bin/env python3
"""Measures backups and restores beside restic, and moves and restores over 80 ms beside plain TCP. See README.md."""

import json
import os
import shutil
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lab import benchmark
from lab.network import add_namespace, inside, isolate, start_link
from lab.platforms import NodePlatform
from lab.processes import Process, run

SHORT = benchmark.parser(__doc__).parse_args().short
ATOLL = benchmark.prepare("root", "namespaces", "ip", "tun", "restic")
FOLDER = isolate()
LOCAL_MIB, LINK_MIB, FILE_MIB = (16, 16, 8) if SHORT else (5120, 1024, 64)
ADDRESSES = {"fra": "10.9.0.1", "was": "10.9.0.2"}
DELAY_MS, LINK_MBIT = 40, 200
MANIFEST = """manifest = 1
app = "{app}"
regions.fra.min = 1
[service.db]
run = ["sleep", "86400"]
files = []
port = false
volume = [{{ name = "data" }}]
"""
TCP_SERVER = f"""import socket
server = socket.create_server(("{ADDRESSES["fra"]}", 9000))
print("listening", flush=True)
client = server.accept()[0]
for _ in range({LINK_MIB}): client.sendall(bytes(1 << 20))"""
TCP_CLIENT = f"""import socket
server = socket.create_connection(("{ADDRESSES["fra"]}", 9000))
assert sum(map(len, iter(lambda: server.recv(1 << 20), b""))) == {LINK_MIB} << 20"""


def node_config(region, roles, more):
    address = ADDRESSES[region]
    keys = {"name": region, "site": f"{region}1", "region": region, "roles": roles, "data_dir": str(FOLDER / region)}
    keys |= {"gossip.listen": f"{address}:7402", "gateway.listen": f"{address}:7403"}
    keys |= {"host.sidecar_listen": address, "host.sandbox": "off", "host.network": "shared"}
    return "".join(f"{key} = {json.dumps(value)}\n" for key, value in (keys | more).items())


def start_platform():
    """Control and the backups are in `fra`."""
    for region in ADDRESSES:
        add_namespace(region)
    near, far = ((region, "eth0", f"{address}/24") for region, address in ADDRESSES.items())
    start_link("link", FOLDER, near, far, DELAY_MS, mbit_per_second=LINK_MBIT)
    platform, node_plane = NodePlatform(ATOLL, FOLDER, FOLDER / "fra", "fra"), f"{ADDRESSES['fra']}:7401"
    control = {"node_plane_listen": node_plane, "regions": list(ADDRESSES), "backups.folder": str(FOLDER / "backups")}
    control = {f"control.{key}": value for key, value in control.items()}
    platform.start_control("fra", node_config("fra", ["control", "gateway", "host"], control))
    token = platform.create_join_token("was", "gateway,host", "was")
    join = {"gossip.seeds": [f"{ADDRESSES['fra']}:7402"], "join.control": [node_plane], "join.token_file": str(token)}
    platform.start_node("was", node_config("was", ["gateway", "host"], join), "was")
    platform.wait_for_nodes()
    return platform


def volume_of(platform, app):
    """The id and the folder of the volume that is in use."""
    [volumes] = [one for one in platform.query("volumes", app) if one["state"] == "used"]
    return volumes["id"], FOLDER / volumes["host"] / "volumes" / volumes["id"] / "data"


def deploy(platform, app, mib):
    """Half of the local data can be compressed. None of the link's can."""
    platform.deploy(MANIFEST.format(app=app))
    identifier, folder = volume_of(platform, app)
    for number in range(mib // FILE_MIB):
        is_text = app == "local" and number % 2
        content = os.urandom(FILE_MIB << 19).hex().encode() if is_text else os.urandom(FILE_MIB << 20)
        (folder / str(number)).write_bytes(content)
    return identifier, folder


def seconds(*command, env=None):
    """The time until the command's data is on the disk."""
    run("sync", "-f", FOLDER, timeout_s=600)
    began = time.monotonic()
    run(*command, env=env, timeout_s=3600)
    run("sync", "-f", FOLDER, timeout_s=600)
    return time.monotonic() - began


def atoll_seconds(platform, *arguments):
    return seconds(*platform.command(*arguments), env=platform.environment())


def restore_seconds(platform, app, *options):
    _, original = volume_of(platform, app)
    time_s = atoll_seconds(platform, "backups", "restore", platform.query("backups", app)[0]["id"], *options)
    _, copy = volume_of(platform, app)
    assert copy != original
    run("diff", "-rq", original, copy, timeout_s=600)
    return time_s


def compare_with_restic(platform):
    _, folder = deploy(platform, "local", LOCAL_MIB)
    restic, env = ["restic", "--no-cache", "-r", FOLDER / "restic/repository"], {"RESTIC_PASSWORD": "benchmark"}
    peer = [
        seconds(*restic, "init", env=env) + seconds(*restic, "backup", folder, env=env),
        seconds(*restic, "restore", "latest", "--target", FOLDER / "restic/copy", env=env),
    ]
    shutil.rmtree(FOLDER / "restic")
    for name, peer_s in zip(("backup", "restore"), peer, strict=True):
        is_backup = name == "backup"
        own_s = atoll_seconds(platform, "backups", "create", "local/db") if is_backup else restore_seconds(platform, "local")
        status = Path(f"/proc/{platform.nodes['fra'].pid}/status").read_text()
        peak_mib = int(status.split("VmHWM:")[1].split()[0]) >> 10
        print(f"{name} of {LOCAL_MIB} MiB: {own_s:.0f} s, restic {peer_s:.0f} s; the node's peak: {peak_mib} MiB", flush=True)


def compare_with_tcp(platform):
    identifier, _ = deploy(platform, "far", LINK_MIB)
    platform.cli("backups", "create", "far/db")
    Process("tcp", inside("fra", sys.executable, "-c", TCP_SERVER), FOLDER).wait_for_line("listening")
    tcp_s = seconds(*inside("was", sys.executable, "-c", TCP_CLIENT))
    times_s = {
        f"move to {region}": atoll_seconds(platform, "volumes", "move", identifier, "--to", region)
        for region in ("was", "fra")
    }
    times_s["restore"] = restore_seconds(platform, "far", "--to", "was")
    for name, own_s in times_s.items():
        print(f"{name}, {LINK_MIB} MiB over {2 * DELAY_MS} ms: {own_s:.0f} s, TCP {tcp_s:.0f} s ({tcp_s / own_s:.0%})")


if __name__ == "__main__":
    print(run("restic", "version").strip(), flush=True)
    running = start_platform()
    compare_with_restic(running)
    compare_with_tcp(running)
