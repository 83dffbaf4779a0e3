"""The clients of one round, for Atoll or for the baseline: numbered streams, GETs, and POSTs and transfers with ids."""

import collections
import contextlib
import http.client
import threading
import time
import uuid
from dataclasses import dataclass

import database
from lab.processes import until
from layout import ADDRESSES, DOMAIN, EDGE, HTTP_PORT
from streams import INTERVAL_S, SECONDS_MAX, Stream, download, http3_download, websocket

TIMEOUT_S = 70
# On a busy machine, the HTTP/3 client takes long to load its libraries.
START_S = 90
# A transfer costs two processes, so only every fourth interval has one.
INTERVALS_PER_TRANSFER = 4
HTTP2, HTTP3 = "HTTP/2 download", "HTTP/3 download"


@dataclass(frozen=True)
class Request:
    kind: str
    identifier: str
    began: float
    ended: float
    # 0 without an answer. A transfer that was acknowledged has 200.
    status: int


class Load:
    """With `postgres_port`, it includes the heavier clients: those of the database, and HTTP/3."""

    def __init__(self, http_port, postgres_port=None):
        self.http_port, self.postgres_port = http_port, postgres_port
        self.stop, self.healed = threading.Event(), threading.Event()
        self.requests: list[Request] = []
        self.streams = {name: Stream(numbers, self.stop) for name, numbers in self.sources().items()}
        until(
            "all streams run",
            lambda: all(stream.count for stream in self.streams.values()),
            START_S,
            seen=lambda: (http_port, {name: (one.count, one.is_alive()) for name, one in self.streams.items()}),
        )
        self.sender = threading.Thread(target=self.send_requests, daemon=True)
        self.sender.start()

    def sources(self):
        is_atoll, plain = self.http_port == HTTP_PORT, f"http://{DOMAIN}:{self.http_port}/numbers"
        http2 = ["--http2", f"https://{DOMAIN}/numbers"] if is_atoll else ["--http2-prior-knowledge", plain]
        sources = {
            "HTTP/1.1 download": download(plain),
            HTTP2: download(*http2),
            "busy WebSocket": websocket(self.http_port),
            "idle WebSocket": websocket(self.http_port, self.healed),
        }
        if self.postgres_port:
            sources["open transaction"] = database.open_transaction(self.postgres_port)
            # Debian's HAProxy has no QUIC.
            if is_atoll:
                sources[HTTP3] = http3_download()
        return sources

    def send_requests(self):
        threads = []
        for interval in range(int(SECONDS_MAX / INTERVAL_S)):
            if self.stop.wait(INTERVAL_S):
                break
            has_transfer = bool(self.postgres_port) and interval % INTERVALS_PER_TRANSFER == 0
            for kind in ["GET", "POST"] + ["transfer"] * has_transfer:
                threads.append(threading.Thread(target=self.request, args=[kind], daemon=True))
                threads[-1].start()
        for thread in threads:
            thread.join()

    def request(self, kind):
        began, identifier = time.monotonic(), "" if kind == "GET" else uuid.uuid4().hex
        if kind == "transfer":
            status = 200 if database.transfer(self.postgres_port, identifier, TIMEOUT_S) else 0
        else:
            status, _ = fetch(kind, self.http_port, DOMAIN, f"/{identifier}")
        self.requests.append(Request(kind, identifier, began, time.monotonic(), status))

    def survivors(self):
        """Waits until each stream has gone on or ended, and returns the names of the former."""
        counts = {stream: stream.count for stream in self.streams.values()}
        until(
            "each stream goes on or ends",
            lambda: all(s.count > n + 2 or not s.is_alive() for s, n in counts.items()),
            150,
            seen=lambda: (
                self.http_port,
                {name: stream.count - counts[stream] for name, stream in self.streams.items()},
            ),
        )
        return {name for name, stream in self.streams.items() if stream.is_alive()}

    def finish(self):
        self.stop.set()
        self.sender.join()

    def failures(self, since=0):
        return [request for request in self.requests if request.began >= since and request.status != 200]

    def acknowledged(self, kind):
        return {request.identifier for request in self.requests if (request.kind, request.status) == (kind, 200)}


def count_by_status(requests):
    counts = collections.Counter(f"{request.kind} {request.status or 'unanswered'}" for request in requests)
    return [f"{count} {what}" for what, count in sorted(counts.items())]


def fetch(method, port, domain, path):
    """Returns the status, which is 0 without an answer, and the version that the app names."""
    client = http.client.HTTPConnection(ADDRESSES[EDGE], port, timeout=TIMEOUT_S)
    with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(client):
        client.request(method, path, headers={"Host": domain})
        response = client.getresponse()
        return response.status, response.getheader("App-Version")
    return 0, None
