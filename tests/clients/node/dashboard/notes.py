"""The app that the dashboard manages. `/NAME` responds with that variable, and `/leak` runs out of memory."""

import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = os.environ.get(self.path[1:], "unset").encode()
        if self.path == "/leak":
            print("loading every note into memory", flush=True)
            body = b"x" * 2**28
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET


if "BROKEN" in os.environ:
    sys.exit("<b>no database</b>")
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
