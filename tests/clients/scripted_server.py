"""An app that describes each request as JSON. Request headers steer it:

x-reply: NAME: VALUE    a response header, unless the request was replayed; the body is then read only with x-read
x-always                the same for replayed requests too
x-delay: SECONDS        the response waits this long
x-cut: SECONDS          the connection closes this long after the response's head
x-version: VERSION      only an instance with this $VERSION obeys x-reply, x-delay and x-cut
"""

import hashlib
import json
import os
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def read(self) -> bytes:
        body = self.rfile.read(int(self.headers["content-length"] or 0))
        while self.headers["transfer-encoding"]:
            size = int(self.rfile.readline(), 16)
            body += self.rfile.read(size + 2)[:size]
            if not size:
                break
        return body

    def do_GET(self) -> None:
        if self.headers["x-version"] not in (None, os.environ.get("VERSION")):
            del self.headers["x-reply"], self.headers["x-delay"], self.headers["x-cut"]
        time.sleep(float(self.headers["x-delay"] or 0))
        reply = self.headers["x-always"] or (not self.headers["atoll-replay-src"] and self.headers["x-reply"])
        body = self.read() if not reply or self.headers["x-read"] else b""
        said = {name: os.environ.get(f"ATOLL_{name.upper()}") for name in ("app", "service", "region", "instance")}
        said |= {"path": self.path, "start": body[:20].decode("latin1"), "sha256": hashlib.sha256(body).hexdigest()}
        content = json.dumps({**said, "headers": {name.lower(): value for name, value in self.headers.items()}})
        if is_page := self.path.endswith(".html"):
            content = "<html><body>" + "<p>text</p>" * 500 + "</body></html>"
        self.send_response(200)
        self.send_header("content-type", "text/html" if is_page else "application/json")
        self.send_header("cache-control", "max-age=600" if "cached" in self.path else "no-store")
        self.send_header("content-length", str(len(content)))
        if reply:
            self.send_header(*reply.split(": ", 1))
            self.send_header("connection", "close")
        self.end_headers()
        if self.headers["x-cut"]:
            time.sleep(float(self.headers["x-cut"]))
            self.close_connection = True
            return
        self.wfile.write(content.encode())

    do_POST = do_GET


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
