"""An app that calls gRPC services by xDS, and through an Envoy. Both reach the xDS server through a relay.

GET /direct/TARGET/METHOD, /envoy/TARGET/METHOD    a call; 502 with gRPC's error if it fails
GET /clusters                                      what Envoy knows
GET /cut                                           ends the relay
"""

import contextlib
import functools
import os
import socket
import subprocess
import sys
import threading
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import grpc

listener = socket.create_server(("127.0.0.1", 0))
relayed = [listener]


def copy(source, target):
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)


def relay(port):
    with contextlib.suppress(OSError):
        for _ in range(100):
            ends = listener.accept()[0], socket.create_connection(("127.0.0.1", port))
            relayed.extend(ends)
            for pair in ends, ends[::-1]:
                threading.Thread(target=copy, args=pair, daemon=True).start()


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as free:
        return free.getsockname()[1]


@functools.cache
def channel(way, target):
    if way == "direct":
        return grpc.insecure_channel(f"xds:///{target}")
    options = [("grpc.default_authority", target), ("grpc.max_reconnect_backoff_ms", 1000)]
    return grpc.insecure_channel(f"127.0.0.1:{front}", options)


def answer(way, target="", method=""):
    if way == "clusters":
        return urllib.request.urlopen(f"http://127.0.0.1:{admin}/clusters").read()
    if way == "cut":
        for end in relayed:
            end.shutdown(socket.SHUT_RDWR)
        return b"cut"
    return channel(way, target).unary_unary(f"/test.v1.Kinds/{method}")(b"hello", timeout=15)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        try:
            status, body = 200, answer(*self.path.split("?")[0].split("/")[1:])
        except grpc.RpcError as error:
            status, body = 502, f"{error.code().name} {error.details()}".encode()
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


server, own = os.environ["ATOLL_XDS_PORT"], str(listener.getsockname()[1])
threading.Thread(target=relay, args=(int(server),), daemon=True).start()
for variable in "ATOLL_XDS_PORT", "GRPC_XDS_BOOTSTRAP_CONFIG":
    os.environ[variable] = os.environ[variable].replace(server, own)
front, admin = free_port(), free_port()
with open("envoy.yaml", "a") as config:
    config.write(f"admin: {{ address: {{ socket_address: {{ address: 127.0.0.1, port_value: {admin} }} }} }}\n")
path = f"{os.path.dirname(sys.executable)}:{os.environ['PATH']}"
subprocess.Popen(["./start-envoy", "--concurrency", "1", "-l", "warn"], env={**os.environ, "PORT": str(front), "PATH": path})
ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
