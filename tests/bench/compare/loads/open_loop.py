"""Requests at a fixed rate while the target is reconfigured.

Latency counts from the time at which a request was due, so a stall can't hide by delaying the client. h2load counts
from the time at which it sent the request, and does not resend what a GOAWAY refuses.
"""

import collections
import contextlib
import math
import select
import ssl
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from .. import checks, content
from ..http2 import Connection, Exchange
from ..meter import percentiles
from ..model import Endpoint, Trial
from ..support import require, wait_until

TICK_S = 0.001
# A period has one certificate change and one deploy.
PERIOD_S = 4
RESPONSE_TIMEOUT_S = 10


class OpenLoopClient:
    def __init__(self, endpoint: Endpoint, connections: int, streams_max: int):
        self.endpoint, self.tls, self.streams_max = endpoint, endpoint.tls("h2"), streams_max
        self.body_size = content.SIZES[endpoint.paths[0]]
        self.open: set[Connection] = set()
        self.senders = collections.deque(self.connect() for _ in range(connections))
        self.due: collections.deque[float] = collections.deque()
        # A failed request takes forever.
        self.latencies_ms: list[float] = []

    def connect(self) -> Connection:
        connection = Connection(self.endpoint, self.tls)
        connection.socket.setblocking(False)
        self.open.add(connection)
        return connection

    def close(self) -> None:
        for connection in self.open:
            connection.close()

    def run(self, rate: float, finished: Callable[[float], bool]) -> list[float]:
        self.latencies_ms, began, scheduled, ticks = [], time.monotonic(), 0, 0
        while not finished(elapsed := time.monotonic() - began):
            while ticks * TICK_S <= elapsed:
                count = int((ticks + 1) * TICK_S * rate) - scheduled
                self.due.extend([began + ticks * TICK_S] * count)
                scheduled, ticks = scheduled + count, ticks + 1
            self.poll(began + ticks * TICK_S)
        deadline = time.monotonic() + RESPONSE_TIMEOUT_S
        while len(self.latencies_ms) < scheduled:
            require(time.monotonic() < deadline, f"{scheduled - len(self.latencies_ms)} requests got no response")
            self.poll(time.monotonic() + TICK_S)
        return self.latencies_ms

    def poll(self, until: float) -> None:
        for _ in range(len(self.senders)):
            if self.due:
                self.send()
        for connection in select.select(self.open, [], [], max(0, until - time.monotonic()))[0]:
            self.receive(connection)

    def send(self) -> None:
        self.senders.rotate()
        if self.senders[0].draining:
            self.senders[0] = self.connect()
        connection = self.senders[0]
        count = min(len(self.due), self.streams_max - len(connection.streams))
        try:
            connection.send([Exchange(self.due.popleft()) for _ in range(count)])
        except OSError:
            # A GOAWAY may still be there to read.
            connection.draining = True

    def receive(self, connection: Connection) -> None:
        try:
            for exchange in connection.receive():
                self.record(exchange)
        except ssl.SSLWantReadError:
            return
        except OSError:
            self.latencies_ms += [math.inf] * len(connection.streams)
            connection.streams.clear()
            connection.draining = True
        if connection.draining and not connection.streams:
            self.open.remove(connection)
            connection.close()

    def record(self, exchange: Exchange) -> None:
        if exchange.refused:
            self.due.appendleft(exchange.due)
        elif exchange.ok and exchange.body_size == self.body_size:
            self.latencies_ms.append((time.monotonic() - exchange.due) * 1000)
        else:
            self.latencies_ms.append(math.inf)


def change_certificate_and_deploy(trial: Trial) -> None:
    deployment, endpoint = trial.deployment, trial.endpoint
    revision = deployment.apps["web"].revision + 1
    name = "server" if revision % 2 else "renewed"
    deployment.use_certificate(name)
    wait_until(lambda: checks.serves_certificate(endpoint, deployment.certs / f"{name}.pem"), "the new certificate")
    deployment.redeploy()
    require(checks.get(endpoint, "/revision") == (200, str(revision).encode()), "the new revision is not served")


def make_changes(trial: Trial, periods: int) -> None:
    began = time.monotonic()
    for period in range(periods):
        time.sleep(max(0, began + period * PERIOD_S + 0.2 - time.monotonic()))
        change_certificate_and_deploy(trial)


def during_changes(trial: Trial) -> dict:
    checks.check_responses(trial)
    rate, periods = trial.options.rate, math.ceil(trial.options.duration / PERIOD_S)
    require(rate, "no target's capacity is known")
    client = OpenLoopClient(trial.endpoint, trial.scenario.connections, trial.scenario.streams)
    with ThreadPoolExecutor(1) as pool, contextlib.closing(client):
        client.run(rate, lambda elapsed: elapsed > 0.3)
        with trial.meter:
            changes = pool.submit(make_changes, trial, periods)
            latencies_ms = client.run(rate, lambda elapsed: elapsed > periods * PERIOD_S and changes.done())
        changes.result()
    figures, lost = percentiles(latencies_ms), latencies_ms.count(math.inf)
    require(math.isfinite(figures["latency_ms"]["p999"]), f"{lost} of {len(latencies_ms)} requests failed")
    return figures | {"requests": len(latencies_ms), "rps": rate, "failed_requests": lost}
