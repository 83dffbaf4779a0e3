"""HTTP/2 clients that cost memory: idle ones, and a slow one."""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

from .. import checks
from ..http2 import Connection, Exchange
from ..model import Trial
from ..support import KIB, MIB, require

SETTLE_S = 0.5
# What a process allocates for its first clients is not the cost of a connection.
WARM_UP_CONNECTIONS = 32
SLOW_BYTES_PER_S = 4 * MIB


def idle_connections(trial: Trial) -> dict:
    checks.check_responses(trial)
    tls = trial.endpoint.tls("h2")
    with contextlib.ExitStack() as cleanup, ThreadPoolExecutor(4) as pool:

        def open_one(number: int) -> Connection:
            connection = Connection(trial.endpoint, tls, source=f"127.0.0.{2 + number % 4}")
            cleanup.callback(connection.close)
            require(connection.fetch().ok, "a connection's first request failed")
            return connection

        list(pool.map(open_one, range(WARM_UP_CONNECTIONS)))
        with trial.meter:
            connections = list(pool.map(open_one, range(trial.options.idle)))
            time.sleep(SETTLE_S)
        require(all(connection.fetch().ok for connection in connections), "an idle connection no longer works")
    return trial.meter.per_connection(len(connections))


def slow_reader(trial: Trial) -> dict:
    require(checks.get(trial.endpoint, "/1k")[0] == 200, "the first request failed")
    connection = Connection(trial.endpoint, trial.endpoint.tls("h2"), receive_buffer=256 * KIB)
    with contextlib.closing(connection), trial.meter:
        exchange, began = Exchange(), time.monotonic()
        connection.send([exchange])
        while (elapsed := time.monotonic() - began) < trial.options.slow_seconds:
            time.sleep(max(0, exchange.body_size / SLOW_BYTES_PER_S - elapsed))
            require(not connection.receive(), "the response ended early")
    require(exchange.ok and exchange.body_size > SLOW_BYTES_PER_S * elapsed / 2, "the response stalled")
    return trial.meter.peak_growth() | {"read_mib": exchange.body_size / MIB}
