#!/usr/bin/env python3
"""Measures what clients that connect cost others: the time of requests on open connections while 400 clients connect at
once, and the memory of each idle connection: new_clients.py [COUNT]. See README.md."""
import pathlib
import resource
import socket
import ssl
import subprocess
import sys
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from lab import benchmark
from lab.platforms import dev_platform

parser = benchmark.parser(__doc__)
parser.add_argument("count", nargs="?", type=int, default=3_000)
OPTIONS = parser.parse_args()
ATOLL = benchmark.prepare("h2load")
COUNT = 100 if OPTIONS.short else OPTIONS.count
BURST = 400
SECONDS = 1 if OPTIONS.short else 10
HOST = "suite.localhost"
MANIFEST = """manifest = 1
app = "suite"
[regions]
fra = { min = 1 }
[service.web]
run = ["python3", "-c", '''%s''']
public = true
"""
APP = """import asyncio, os
async def serve(reader, writer):
    while await reader.readuntil(b"\\r\\n\\r\\n"):
        writer.write(b"HTTP/1.1 200 OK\\r\\nContent-Length: 2\\r\\n\\r\\nok")
async def main():
    server = await asyncio.start_server(serve, "127.0.0.1", int(os.environ["PORT"]), backlog=1024)
    await server.serve_forever()
asyncio.run(main())
"""
REQUEST = f"GET / HTTP/1.1\r\nHost: {HOST}\r\n\r\n".encode()


def connected(address, port, context, source=""):
    plain = socket.create_connection((address, port), 10, (source, 0))
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection = context.wrap_socket(plain, server_hostname=HOST)
    ask(connection)
    return connection


def ask(connection):
    began = time.perf_counter()
    connection.sendall(REQUEST)
    assert connection.recv(4096).startswith(b"HTTP/1.1 200")
    return time.perf_counter() - began


def burst(edge, until, joined):
    """Opens new connections, BURST at a time. The edge refuses their requests by itself: nobody else has work."""
    while time.monotonic() < until:
        subprocess.run(["h2load", "-n", str(BURST), "-c", str(BURST), "-H", ":method: TRACE", "--connect-to", edge,
                        f"https://{HOST}/"], stdout=subprocess.DEVNULL, check=True)
        joined.append(BURST)


def times(connections, flooded):
    until, joined, took = time.monotonic() + SECONDS, [], []
    flood = threading.Thread(target=burst, args=(flooded, until, joined)) if flooded else None
    if flood:
        flood.start()
    while time.monotonic() < until:
        took += [ask(connection) for connection in connections]
        time.sleep(0.002)
    if flood:
        flood.join()
    took.sort()
    p50, p99 = (took[int(len(took) * share)] * 1000 for share in (0.5, 0.99))
    return f"p50 {p50:.1f} ms, p99 {p99:.1f} ms; {sum(joined) / SECONDS:.0f} new clients a second"


def main(edges, address, port):
    context = ssl._create_unverified_context()
    connections = [connected(address, port, context) for _ in range(4)]
    print("requests on open connections:", times(connections, None))
    print("while clients connect to another edge:", times(connections, edges[1]["https"]))
    print("while clients connect to the same edge:", times(connections, edges[0]["https"]))

    status = pathlib.Path(f"/proc/{edges[0]['pid']}/status")
    memory = lambda: next(int(line.split()[1]) for line in status.read_text().splitlines() if "VmRSS" in line)
    before = memory()
    # Each client has an address of its own.
    idle = [connected(address, port, context, f"127.3.{n // 250}.{n % 250 + 1}") for n in range(COUNT)]
    time.sleep(5)
    print(f"memory of an idle connection, with {len(idle)} open: {(memory() - before) / COUNT:.1f} KiB")


resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
with dev_platform(ATOLL, MANIFEST % APP, "--edges", "2") as platform:
    main(platform.state()["edges"], *platform.edge_address())
