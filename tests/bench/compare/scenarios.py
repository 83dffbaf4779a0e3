"""The scenarios, in the order in which they run."""

from dataclasses import replace

from .content import BROWSER_FIELDS, GRPC_PATH, MIXED_PATHS
from .loads import h2load, http1, http3, memory, open_loop, redis, websocket
from .model import Scenario

PROXIES = ("envoy", "haproxy", "nginx")
HAPROXY = ("haproxy",)
MESHES = ("envoy", "haproxy")
HTTP3_SERVERS = ("envoy", "caddy")

CHAIN = Scenario("chain-h2", h2load.requests, PROXIES, like="chain-h2", reaches_app=True)
HIT = Scenario("cache-hit-1k", h2load.requests, (*PROXIES, "varnish"), like="cache-hit-1k", paths=("/c/1k",),
               reaches_app=False, edge_only=True)
DOWNLOAD = Scenario("download", h2load.download, PROXIES, like="chain-h2", paths=("/big",), connections=1, streams=1)
HANDSHAKES = Scenario("tls-handshakes", http1.handshakes, PROXIES, paths=("/hs",), connections=16, reaches_app=False,
                      edge_only=True)
WEBSOCKET = Scenario("websocket-echo", websocket.echo, ("haproxy", "nginx"), like="websocket-echo", app="websocket",
                     connections=50, group="websocket")

ORDER = [
    replace(CHAIN, peers=(*PROXIES, "caddy")),
    replace(CHAIN, name="two-workers", peers=HAPROXY, doubles=CHAIN.name),
    HIT,
    replace(HIT, name="two-workers-hit", peers=HAPROXY, doubles=HIT.name),
    replace(HIT, name="cache-hit-100k", paths=("/c/100k",)),
    replace(HIT, name="h3-hit", load=http3.requests, peers=HTTP3_SERVERS, like="", connections=2),
    replace(CHAIN, name="chain-h2-lat", connections=1, streams=1),
    replace(CHAIN, name="chain-h1", connections=64, streams=1, http1=True),
    replace(CHAIN, name="browser", paths=MIXED_PATHS, fields=BROWSER_FIELDS),
    DOWNLOAD,
    replace(DOWNLOAD, name="h3-download", load=http3.download, peers=HTTP3_SERVERS, like="", paths=("/64m",)),
    Scenario("proxy-h1", http1.keep_alive, PROXIES, listener="http", connections=32, streams=1, http1=True,
             reaches_app=True),
    HANDSHAKES,
    Scenario("mesh-http", h2load.requests, MESHES, listener="mesh", connections=64, streams=1, http1=True,
             reaches_app=True),
    Scenario("mesh-grpc", h2load.grpc, MESHES, listener="mesh", app="grpc", paths=(GRPC_PATH,), connections=4,
             streams=16),
    Scenario("tcp-redis", redis.commands, HAPROXY, listener="tcp", app="redis", connections=50),
    replace(DOWNLOAD, name="tcp-bulk", peers=HAPROXY, like="tcp-redis", listener="tcp", app="bulk", http1=True),
    Scenario("changes", open_loop.during_changes, HAPROXY, connections=4, streams=100, open_loop=True),
    Scenario("waf", h2load.requests, ("nginx",), paths=("/page/1k?q=running+shoes&page=2&sort=price",),
             fields=BROWSER_FIELDS, connections=4, streams=2, reaches_app=True, edge_only=True, firewall=True,
             group="waf"),
    replace(WEBSOCKET, name="websocket-idle", load=websocket.idle),
    WEBSOCKET,
    replace(HANDSHAKES, name="idle-conns", load=memory.idle_connections, like=HANDSHAKES.name, group="idle"),
    replace(DOWNLOAD, name="slow-reader", load=memory.slow_reader, group="slow"),
]
SCENARIOS = {scenario.name: scenario for scenario in ORDER}


def select(names: list[str]) -> list[Scenario]:
    """Those named, and those that they are compared with."""
    wanted = {*names, *(SCENARIOS[name].doubles for name in names)}
    return [scenario for scenario in ORDER if scenario.name in wanted]
