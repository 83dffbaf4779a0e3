"""Long-lived connections to the edge's machine that count from 0. Each source is a generator of their numbers."""

import contextlib
import socket
import subprocess
import threading
import time
from pathlib import Path

from lab.suite import ROOT
from layout import ADDRESSES, DOMAIN, EDGE

INTERVAL_S = 0.25
SECONDS_MAX = 900
UPGRADE = (
    f"GET /echo HTTP/1.1\r\nHost: {DOMAIN}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
)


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


def websocket(port, resume=None):
    """With `resume`, it is idle after its first message until that event."""
    with socket.create_connection((ADDRESSES[EDGE], port), SECONDS_MAX) as client, client.makefile("rb") as reader:
        client.sendall(UPGRADE.encode())
        while reader.readline().strip():
            pass
        for number in range(int(SECONDS_MAX / INTERVAL_S)):
            client.sendall(b"\x82\x88\0\0\0\0%8d" % number)
            yield reader.read(10)[2:]
            if resume:
                resume.wait(SECONDS_MAX)
            time.sleep(INTERVAL_S)


def download(*arguments):
    return output_lines(
        "curl", "-skN", "--noproxy", "*", f"-m{SECONDS_MAX}", "--connect-to", f"::{ADDRESSES[EDGE]}:", *arguments
    )


def http3_download():
    client = Path(__file__).with_name("http3_download.py")
    return output_lines(ROOT / "target/clients/bin/python", client, ADDRESSES[EDGE], DOMAIN, "/numbers")


def output_lines(*command):
    with subprocess.Popen(command, stdout=subprocess.PIPE) as client:
        try:
            yield from client.stdout or ()
        finally:
            client.kill()
