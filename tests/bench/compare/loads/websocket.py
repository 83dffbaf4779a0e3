"""WebSockets over HTTP/1.1 and TLS, by the websockets package."""

import asyncio
import asyncio.sslproto
import contextlib
import os
import time

from lab.processes import Failure

from ..meter import percentiles
from ..model import Endpoint, Trial
from ..support import require
from .memory import SETTLE_S, WARM_UP_CONNECTIONS

# The package is installed only once a scenario needs it.
with contextlib.suppress(ImportError):
    from websockets.asyncio.client import connect
    from websockets.exceptions import InvalidStatus

MESSAGE = os.urandom(256)
# With its default of 256 KiB for each connection, page faults take most of the time to open thousands.
asyncio.sslproto.SSLProtocol.max_size = 16384


async def round_trip(connection) -> None:
    await connection.send(MESSAGE)
    require(await connection.recv() == MESSAGE, "the echo differs from the message")


async def open_connections(endpoint: Endpoint, count: int, cleanup: contextlib.ExitStack) -> list:
    tls, handshakes = endpoint.tls("http/1.1"), asyncio.Semaphore(8)

    async def open_one():
        async with handshakes:
            connection = await connect(
                f"wss://{endpoint.host}:{endpoint.port}/", host="127.0.0.1", port=endpoint.port, ssl=tls,
                proxy=None, compression=None, ping_interval=None)
            cleanup.callback(connection.transport.abort)
            await round_trip(connection)
            return connection

    try:
        return await asyncio.gather(*(open_one() for _ in range(count)))
    except InvalidStatus as error:
        raise Failure(f"{error} {error.response.headers.get_all('proxy-status')}") from error


async def exchange_messages(connections: list, seconds: float) -> list[float]:
    deadline, latencies_ms = time.monotonic() + seconds, []

    async def repeat(connection) -> None:
        while (began := time.monotonic()) < deadline:
            await round_trip(connection)
            latencies_ms.append((time.monotonic() - began) * 1000)

    await asyncio.gather(*map(repeat, connections))
    return latencies_ms


async def measure_echo(trial: Trial) -> dict:
    with contextlib.ExitStack() as cleanup:
        connections = await open_connections(trial.endpoint, trial.scenario.connections, cleanup)
        await exchange_messages(connections, 0.2)
        with trial.meter:
            latencies_ms = await exchange_messages(connections, trial.options.duration)
    return trial.meter.per_request(len(latencies_ms)) | percentiles(latencies_ms)


async def measure_idle(trial: Trial) -> dict:
    with contextlib.ExitStack() as cleanup:
        await open_connections(trial.endpoint, WARM_UP_CONNECTIONS, cleanup)
        with trial.meter:
            connections = await open_connections(trial.endpoint, trial.options.idle, cleanup)
            await asyncio.sleep(SETTLE_S)
        await asyncio.gather(*map(round_trip, connections))
    return trial.meter.per_connection(len(connections))


def echo(trial: Trial) -> dict:
    return asyncio.run(asyncio.wait_for(measure_echo(trial), trial.options.duration + 30))


def idle(trial: Trial) -> dict:
    return asyncio.run(asyncio.wait_for(measure_idle(trial), 30 + trial.options.idle / 50))
