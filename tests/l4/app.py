"""The app behind the edges: `app.py web` or `app.py echo` (UDP)."""

import os
import random
import socket
import sys
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

CONTENT = random.Random(0).randbytes(4 << 20)
CHUNK_BYTES = 2048
released: defaultdict[str, threading.Event] = defaultdict(threading.Event)


class Handler(BaseHTTPRequestHandler):
    """/download/NAME trickles until /release/NAME, so that it outlasts a fault on a machine of any speed."""

    def do_GET(self) -> None:
        action, _, name = self.path[1:].partition("/")
        body = CONTENT if action == "download" else self.headers.get("X-Forwarded-For", "").encode()
        if action == "release":
            released[name].set()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        sent = 0
        while action == "download" and sent < len(body) and not released[name].wait(0.2):
            sent += self.wfile.write(body[sent : sent + CHUNK_BYTES])
        self.wfile.write(body[sent:])


if __name__ == "__main__":
    address = ("127.0.0.1", int(os.environ["PORT"]))
    if sys.argv[1] == "web":
        ThreadingHTTPServer(address, Handler).serve_forever()
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(address)
        while True:
            server.sendto(*server.recvfrom(65535))
