"""The clients of one round, for Atoll or for the baseline: numbered streams, GETs, and POSTs with ids."""

import contextlib
import http.client
import socket
import subprocess
import threading
import time
import uuid

from lab.processes import until
from world import ADDRESSES, DOMAIN, EDGE

INTERVAL_S = 0.25
SECONDS_MAX = 600
UPGRADE = (f"GET /echo HTTP/1.1\r\nHost: {DOMAIN}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
           "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n")


class Stream(threading.Thread):
    """Reads numbers until they end, or one is not the next."""

    def __init__(self, numbers, stop):
        super().__init__(daemon=True)
        self.numbers, self.stop, self.count = numbers, stop, 0
        self.start()

    def run(self):
        with contextlib.suppress(OSError, ValueError), contextlib.closing(self.numbers):
            for number in self.numbers:
                if int(number) != self.count or self.stop.is_set():
                    return
                self.count += 1


class Load:
    def __init__(self, port):
        self.port, self.began = port, time.monotonic()
        self.stop, self.healed = threading.Event(), threading.Event()
        # The start, method, id and status of each request.
        self.requests = []
        plain = f"http://{DOMAIN}:{port}/numbers"
        http2 = ["--http2", f"https://{DOMAIN}/numbers"] if port == 80 else ["--http2-prior-knowledge", plain]
        sources = {"HTTP/1.1 download": download(plain), "HTTP/2 download": download(*http2),
                   "busy WebSocket": self.websocket(False), "idle WebSocket": self.websocket(True)}
        self.streams = {name: Stream(numbers, self.stop) for name, numbers in sources.items()}
        until("all streams run", lambda: all(stream.count for stream in self.streams.values()), 30,
              seen=lambda: (port, {name: stream.count for name, stream in self.streams.items()}))
        self.sender = threading.Thread(target=self.send_requests, daemon=True)
        self.sender.start()

    def websocket(self, is_idle):
        with socket.create_connection((ADDRESSES[EDGE], self.port), SECONDS_MAX) as client, client.makefile("rb") as reader:
            client.sendall(UPGRADE.encode())
            while reader.readline().strip():
                pass
            for number in range(int(SECONDS_MAX / INTERVAL_S)):
                client.sendall(b"\x82\x88\0\0\0\0%8d" % number)
                yield reader.read(10)[2:]
                self.healed.wait(SECONDS_MAX * is_idle)
                time.sleep(INTERVAL_S)

    def send_requests(self):
        threads = []
        while not self.stop.wait(INTERVAL_S) and time.monotonic() < self.began + SECONDS_MAX:
            for arguments in ("GET", ""), ("POST", uuid.uuid4().hex):
                threads.append(threading.Thread(target=self.request, args=arguments, daemon=True))
                threads[-1].start()
        for thread in threads:
            thread.join()

    def request(self, method, identifier):
        began, status = time.monotonic(), 0
        client = http.client.HTTPConnection(ADDRESSES[EDGE], self.port, timeout=70)
        with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(client):
            client.request(method, f"/{identifier}", headers={"Host": DOMAIN})
            status = client.getresponse().status
        self.requests.append((began, method, identifier, status))

    def survivors(self):
        """Waits until each stream has gone on or ended, and returns the names of the former."""
        counts = {stream: stream.count for stream in self.streams.values()}
        until("each stream goes on or ends", lambda: all(s.count > n + 2 or not s.is_alive() for s, n in counts.items()), 150)
        return {name for name, stream in self.streams.items() if stream.is_alive()}

    def failures(self, since=0):
        return [(method, status) for began, method, _, status in self.requests if began >= since and status != 200]


def download(*arguments):
    command = ["curl", "-skN", "--noproxy", "*", f"-m{SECONDS_MAX}", "--connect-to", f"::{ADDRESSES[EDGE]}:", *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as curl:
        try:
            yield from curl.stdout or ()
        finally:
            curl.kill()
