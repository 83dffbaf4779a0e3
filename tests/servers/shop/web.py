"""`/write/ID` adds ID to a set in Redis, and responds once Redis has. `/ids` lists the set."""

import http.server
import os
import socket
import urllib.parse

DATABASE = urllib.parse.urlsplit(os.environ["DB_URL"])


def redis(*words):
    with socket.create_connection((DATABASE.hostname, DATABASE.port or 6379), timeout=8) as connection:
        connection.sendall(" ".join(words).encode() + b"\r\n")
        reply = connection.makefile("rb")
        line = reply.readline()
        if line.startswith(b":"):
            return line
        if line.startswith(b"*"):
            return b"".join((reply.readline(), reply.readline())[1] for _ in range(int(line[1:])))
        raise OSError(line or "closed")


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_GET(self):
        status, body = 200, b"shop"
        try:
            if self.path.startswith("/write/"):
                body = redis("SADD", "ids", self.path.removeprefix("/write/"))
            elif self.path == "/ids":
                body = redis("SMEMBERS", "ids")
        except OSError as error:
            status, body = 500, f"db: {error}".encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_):
        pass


http.server.ThreadingHTTPServer.request_queue_size = 128
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
