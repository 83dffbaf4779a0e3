"""The baseline: a chain of three HAProxies on the machines of Atoll's edge, gateway and sidecars."""

from layout import ADDRESSES, GATEWAY, HOSTS

# The chain has ports for each host, so that a round can use the host that Atoll's instance is on.
HTTP_PORTS = {host: 8000 + number for number, host in enumerate(HOSTS)}
POSTGRES_PORTS = {host: 8100 + number for number, host in enumerate(HOSTS)}
APP_PORT = 7999


def haproxy_config(machine):
    text = "global\nnbthread 1\nmaxconn 400\ndefaults\ntimeout connect 5s\ntimeout client 50s\ntimeout server 50s\n"
    for mode, ports, server in (
        ("http", HTTP_PORTS, f"127.0.0.1:{APP_PORT}"),
        ("tcp", POSTGRES_PORTS, "unix@postgres.sock"),
    ):
        for host, port in ports.items():
            next_hop = server if machine in HOSTS else f"{ADDRESSES[host if machine == GATEWAY else GATEWAY]}:{port}"
            text += f"listen {mode}-{host}\nmode {mode}\nbind {ADDRESSES[machine]}:{port}\nserver next {next_hop}\n"
    return text
