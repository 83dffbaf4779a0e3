"""Servers outside of the platform: egress_server.py FOLDER [NAME=ADDRESS ...].

FOLDER has the certificates `trusted` and `untrusted`, and gets the file `requests`. With names, it takes well-known
ports on all addresses and serves DNS. Without, it takes one port of loopback for HTTPS. It prints that port when ready.
"""

import socket
import ssl
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

FOLDER = Path(sys.argv[1])
NAMES = dict(pair.split("=") for pair in sys.argv[2:])


class Echo(BaseHTTPRequestHandler):
    """Answers with the request's method, target, credential and body length, or echoes a line after an upgrade."""

    protocol_version = "HTTP/1.1"

    def answer(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        line = f"{self.command} {self.path} {self.headers.get('Authorization', '-')} {len(body)}"
        with (FOLDER / "requests").open("a") as requests:
            print(line, file=requests)
        if "Upgrade" in self.headers:
            self.wfile.write(b"HTTP/1.1 101 Switching\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n")
            self.wfile.write(self.rfile.readline())
            self.close_connection = True
        else:
            self.wfile.write(f"HTTP/1.1 200 OK\r\nContent-Length: {len(line)}\r\n\r\n{line}".encode())

    def do_GET(self):
        self.answer()

    def do_POST(self):
        self.answer()

    def do_DELETE(self):
        self.answer()


class Server(ThreadingHTTPServer):
    def server_bind(self):
        # The base class would look up its own name.
        self.socket.bind(self.server_address)

    def handle_error(self, *_):
        """Clients refuse the untrusted certificate."""


def serve_http(address, certificate=None):
    server = Server(address, Echo)
    if certificate:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(FOLDER / f"{certificate}-chain.pem", FOLDER / f"{certificate}.key")
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    threading.Thread(target=server.serve_forever).start()
    return server.socket.getsockname()[1]


def serve_udp(address, reply):
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(address)

    def run():
        while True:
            datagram, peer = server.recvfrom(2048)
            server.sendto(reply(datagram), peer)

    threading.Thread(target=run).start()


def resolve(query):
    labels, at = [], 12
    while length := query[at]:
        labels.append(query[at + 1 : at + 1 + length].decode().lower())
        at += 1 + length
    address = NAMES.get(".".join(labels))
    record = b""
    if address and query[at + 1 : at + 3] == b"\0\1":
        record = b"\xc0\x0c\0\1\0\1\0\0\0\x3c\0\4" + socket.inet_aton(address)
    head = bytes([0x85, 0x80 if address else 0x83, 0, 1, 0, bool(record), 0, 0, 0, 0])
    return query[:2] + head + query[12 : at + 5] + record


if NAMES:
    serve_udp((NAMES["dns.test"], 53), resolve)
    for one in set(NAMES.values()) - {NAMES["self.test"]}:
        serve_udp((one, 443), lambda datagram: datagram)
    serve_http(("", 80))
    serve_http(("", 8080))
    serve_http(("", 8443), "untrusted")
print(serve_http(("", 443) if NAMES else ("127.0.0.1", 0), "trusted"), flush=True)
# Threads can't be started once the main one has ended.
threading.Event().wait()
