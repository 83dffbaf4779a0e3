#!/usr/bin/env python3
"""Measures the memory of idle HTTP/3 connections at an edge: http3.py [CONNECTIONS]. See README.md."""
import asyncio
import pathlib
import re
import ssl
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from lab import benchmark
from lab.platforms import dev_platform
from lab.suite import ROOT

parser = benchmark.parser(__doc__)
parser.add_argument("count", nargs="?", type=int, default=500)
OPTIONS = parser.parse_args()
ATOLL = benchmark.prepare("clients", python=ROOT / "target/clients/bin/python")
IDLE = 20 if OPTIONS.short else OPTIONS.count

# Only that interpreter has aioquic.
from aioquic.asyncio.client import connect
from aioquic.asyncio.protocol import QuicConnectionProtocol
from aioquic.h3.connection import H3Connection
from aioquic.h3.events import DataReceived, HeadersReceived
from aioquic.quic.configuration import QuicConfiguration

HOST = "suite.localhost"
APP = """import http.server, os
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_GET(self):
        self.send_response(200)
        self.send_header("Cache-Control", "max-age=3600")
        self.send_header("Content-Length", "1024")
        self.end_headers()
        self.wfile.write(b"x" * 1024)
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
MANIFEST = """manifest = 1
app = "suite"
[regions]
fra = { min = 1 }
[service.web]
run = ["python3", "-c", '''%s''']
public = true
"""


class Client(QuicConnectionProtocol):
    def __init__(self, *args, **options):
        super().__init__(*args, **options)
        self.http, self.waiting = H3Connection(self._quic), {}

    def quic_event_received(self, event):
        for part in self.http.handle_event(event):
            if isinstance(part, (HeadersReceived, DataReceived)) and part.stream_ended:
                self.waiting.pop(part.stream_id).set_result(None)

    async def get(self, authority):
        stream = self._quic.get_next_available_stream_id()
        done = self.waiting[stream] = asyncio.get_running_loop().create_future()
        fields = {":method": "GET", ":scheme": "https", ":authority": authority, ":path": "/"}
        self.http.send_headers(stream, [(name.encode(), value.encode()) for name, value in fields.items()], True)
        self.transmit()
        await done


def opened(address, port):
    configuration = QuicConfiguration(is_client=True, alpn_protocols=["h3"], server_name=HOST,
                                      verify_mode=ssl.CERT_NONE, idle_timeout=600)
    return connect(address, port, configuration=configuration, create_protocol=Client)


async def idle(address, port, pid):
    async with opened(address, port) as first:
        await first.get(f"{HOST}:{port}")
        before, clients = memory(pid), []
        for _ in range(IDLE):
            clients.append(opened(address, port))
            await (await clients[-1].__aenter__()).get(f"{HOST}:{port}")
        print(f"an idle HTTP/3 connection: {(memory(pid) - before) / IDLE:.1f} KiB")
        for client in clients:
            await client.__aexit__(None, None, None)


def memory(pid):
    return int(re.search(r"VmRSS:\s+(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())[1])


with dev_platform(ATOLL, MANIFEST % APP) as platform:
    asyncio.run(idle(*platform.edge_address(), platform.node("fra1-edge")["pid"]))
