"""Provides the peers and load generators that the chosen scenarios need."""

import os
from argparse import Namespace

from lab import suite

from . import scenarios
from .loads import http1, http3, redis
from .options import PEERS
from .support import OUTPUT

PYTHON = OUTPUT / "python"
# Rows of tests/needs. That of a peer has the peer's name, except for Envoy, which comes from PyPI.
LOAD_NEEDS: dict[object, str] = {
    http1.keep_alive: "wrk", http1.handshakes: "hey", http3.requests: "gtlsclient", http3.download: "gtlsclient",
    redis.commands: "redis",
}
APP_NEEDS = {"grpc": "nghttpd", "redis": "redis", "websocket": "bench-python"}


def peer_names(options: Namespace) -> list[str]:
    if options.peers is not None:
        return options.peers
    usual = {name for scenario in scenarios.select(options.scenarios) for name in scenario.peers}
    return [] if options.hold else [name for name in PEERS if name in usual]


def provide(options: Namespace) -> None:
    peers = peer_names(options)
    needs = {"basics", "h2load", *("bench-python" if name == "envoy" else name for name in peers)}
    for scenario in scenarios.select(options.scenarios):
        needs |= {LOAD_NEEDS.get(scenario.load, "h2load"), APP_NEEDS.get(scenario.app, "nginx")}
        if scenario.firewall:
            needs |= {"crs", "modsecurity"} if "nginx" in peers else {"crs"}
    if options.profile:
        needs.add("perf")
    suite.need(*sorted(needs), python=PYTHON / "bin/python" if "bench-python" in needs else None)
    # The program itself: the package's `envoy` command is a Python wrapper.
    for envoy in PYTHON.glob("lib/python3*/site-packages/envoy/_bin/envoy"):
        os.environ.setdefault("ENVOY_BIN", str(envoy))
