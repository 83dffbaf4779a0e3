"""Deploys one version after another during the faults. The app is a separate one, so that its drains end no stream."""

import itertools
import threading

from lab.processes import checked
from layout import HTTP_PORT, ZONE
from load import fetch

APP = "deployed"
MANIFEST = """manifest = 1
app = "deployed"
regions.fra = {{ min = 1, max = 1 }}
host = [{{ https = "optional" }}]
[service.web]
run = ["python3", "app.py", "{mode}", "{folder}"]
files = ["app.py"]
public = true
env = {{ START_S = "2", VERSION = "{version}" }}
"""
# Exit codes of `atoll deploy`. After any other failure, the CLI does not know how the deploy ends.
SUCCEEDED, ROLLED_BACK, NOT_ROLLED_BACK = 0, 3, 4
BROKEN_EVERY = 3
DEPLOYS_MAX = 100
PAUSE_S = 2
PROBES = 5


class Deploys:
    thread: threading.Thread

    def __init__(self, world):
        self.world, self.stop = world, threading.Event()
        self.clients = itertools.cycle([world.client(world.platform.program, control) for control in world.controls])
        # The exit code for each version, which counts from 0.
        self.exit_codes: list[int] = []
        self.round_start = 0
        checked(self.deploy())

    def deploy(self):
        """Asks each control node in turn."""
        version, manifest = len(self.exit_codes), self.world.platform.app / f"{APP}.toml"
        mode = "broken" if is_broken(version) else "web"
        manifest.write_text(MANIFEST.format(mode=mode, folder=self.world.folder, version=version))
        result = next(self.clients).try_cli("deploy", "--file", manifest)
        self.exit_codes.append(result.returncode)
        self.world.note("deploys", f"version {version} exited with {result.returncode}\n{result.stdout}{result.stderr}")
        return result

    def start(self):
        self.stop.clear()
        self.round_start = len(self.exit_codes)
        self.thread = threading.Thread(target=self.deploy_until_stopped, daemon=True)
        self.thread.start()

    def deploy_until_stopped(self):
        for _ in range(DEPLOYS_MAX):
            self.deploy()
            if self.stop.wait(PAUSE_S):
                return

    def is_settled(self):
        return not self.thread.is_alive() and self.world.hosts(APP, ["web"])

    def summary(self):
        codes = self.exit_codes[self.round_start :]
        succeeded, failed = codes.count(SUCCEEDED), codes.count(ROLLED_BACK) + codes.count(NOT_ROLLED_BACK)
        broken = sum(map(is_broken, range(self.round_start, len(self.exit_codes))))
        unknown = len(codes) - succeeded - failed
        return f"{succeeded} succeeded, {failed} failed, {unknown} without a result; {broken} broken on purpose"

    def answers(self):
        """The status and the version of some responses."""
        assert self.exit_codes[self.round_start :], "no deploy has run"
        return {fetch("GET", HTTP_PORT, f"{APP}.{ZONE}", "/") for _ in range(PROBES)}


def is_broken(version):
    return version % BROKEN_EVERY == BROKEN_EVERY - 1
