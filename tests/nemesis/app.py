"""The app under test: `app.py web|singleton|broken LEDGERS`. It notes what it does in files of the folder LEDGERS.

`web` takes START_S seconds to start, and names its VERSION in responses.
"""

import base64
import contextlib
import hashlib
import http.server
import os
import signal
import sys
import time

INTERVAL_S = 0.2
ROUNDS_MAX = 1_000_000
PROCESS = os.urandom(4).hex()


def note(ledger, line):
    with open(f"{sys.argv[2]}/{ledger}.ledger", "a") as file:
        file.write(f"{time.time():.3f} {line}\n")


def note_event(event):
    # The baseline's copy is no instance.
    if app := os.environ.get("ATOLL_APP"):
        # It runs below its host's data folder, which is LEDGERS/HOST.
        host = os.path.relpath(".", sys.argv[2]).split("/")[0]
        note("instances", f"{event} {app}/{os.environ['ATOLL_SERVICE']} {host} {PROCESS}")


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def begin(self, status, **fields):
        self.send_response(status)
        for name, value in fields.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()

    def do_POST(self):
        note("posts", self.path[1:])
        self.begin(200, Content_Length="0")

    def do_GET(self):
        if self.path == "/":
            return self.begin(
                200, Content_Length="0", Cache_Control="no-store", App_Version=os.environ.get("VERSION", "")
            )
        self.close_connection = True
        with contextlib.suppress(OSError):
            if key := self.headers["Sec-WebSocket-Key"]:
                proof = base64.b64encode(hashlib.sha1(f"{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11".encode()).digest())
                self.begin(101, Connection="Upgrade", Upgrade="websocket", Sec_WebSocket_Accept=proof.decode())
                # Frames have eight bytes, and a mask of zeros.
                while frame := self.rfile.read(14):
                    self.wfile.write(b"\x82\x08" + frame[6:])
            else:
                self.begin(200, Connection="close", Cache_Control="no-store")
                for number in range(ROUNDS_MAX):
                    self.wfile.write(b"%d\n" % number)
                    time.sleep(INTERVAL_S)


def stop(*_):
    note_event("sigterm")
    os._exit(0)


def web():
    signal.signal(signal.SIGTERM, stop)
    note_event("start")
    time.sleep(float(os.environ.get("START_S", 0)))
    http.server.ThreadingHTTPServer.request_queue_size = 512
    server = http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler)
    note_event("ready")
    server.serve_forever()


def singleton():
    for _ in range(ROUNDS_MAX):
        note("singleton", PROCESS)
        time.sleep(INTERVAL_S)


def broken():
    sys.exit("this version is broken on purpose")


{"web": web, "singleton": singleton, "broken": broken}[sys.argv[1]]()
