#!/usr/bin/env python3
"""Sends 120 requests a second to an app that serves 40: overload.py [SCENARIO…]. See README.md."""
import asyncio
import pathlib
import random
import ssl
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from lab import benchmark
from lab.platforms import dev_platform

HERE = pathlib.Path(__file__).resolve().parent
CAPACITY, RATE, PATIENCE = 40, 120, 10
# The kind of app, whether it has a limit, whether the overload is there from the first request, and open streams.
SCENARIOS = {
    "no-limit": ("four", False, False, 0),
    "one-worker": ("one", True, False, 0),
    "four-workers": ("four", True, False, 0),
    "from-the-start": ("one", True, True, 0),
    "mixed": ("mixed", True, False, 0),
    "mixed-from-the-start": ("mixed", True, True, 0),
    "streams": ("four", True, False, 200),
}
UPGRADE = "Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: a2V5\r\n"


class Client:
    """Sends each request on a connection that has no other."""

    def __init__(self, address, port):
        self.edge, self.idle, self.tls = (address, int(port)), [], ssl._create_unverified_context()

    async def connect(self):
        return await asyncio.open_connection(*self.edge, ssl=self.tls, server_hostname="suite.localhost")

    async def head(self, path, fields=""):
        reader, writer = self.idle.pop() if self.idle else await self.connect()
        try:
            writer.write(f"GET {path} HTTP/1.1\r\nHost: suite.localhost\r\nCache-Control: no-store\r\n{fields}\r\n".encode())
            return (await reader.readuntil(b"\r\n\r\n")).decode().lower(), reader, writer
        except asyncio.CancelledError:
            writer.close()
            raise

    async def ask(self, path):
        """The status, or 0 without a response, the seconds that it took, and when it ended."""
        begun = time.monotonic()
        try:
            head, reader, writer = await asyncio.wait_for(self.head(path), PATIENCE)
            await reader.readexactly(int(head.split("content-length:")[1].split()[0]))
        except (OSError, asyncio.TimeoutError, asyncio.IncompleteReadError):
            return 0, PATIENCE, time.monotonic()
        self.idle.append((reader, writer))
        return int(head.split()[1]), time.monotonic() - begun, time.monotonic()

    async def load(self, rate, seconds):
        """Sends requests at random times, whatever becomes of earlier ones. Every fifth one is for `/slow`."""
        chance, due, asked = random.Random(1), time.monotonic(), []
        end = due + seconds
        while (due := due + chance.expovariate(rate)) < end:
            await asyncio.sleep(due - time.monotonic())
            asked.append(asyncio.create_task(self.ask("/slow" if chance.random() < 0.2 else "/")))
        return await asyncio.gather(*asked), end


def percentile_ms(results, status, share):
    times = sorted(took for got, took, _ in results if got == status)
    return f"{times[int(len(times) * share)] * 1000:.0f} ms" if times else "-"


async def measure(client, is_from_start, streams):
    async def unloaded():
        return [await client.ask("/slow" if n % 5 == 0 else "/") for n in range(101)]

    held = [await client.head(*(("/socket", UPGRADE) if n % 2 else ("/events",))) for n in range(streams)]
    assert all(head.split()[1] in ("101", "200") for head, *_ in held)
    calm = None if is_from_start else await unloaded()
    client.idle += [await client.connect() for _ in range(200)]
    results, end = await client.load(RATE, SECONDS)
    goodput = sum(status == 200 and ended <= end for status, _, ended in results) / SECONDS
    return [f"{goodput / CAPACITY:.0%}".replace("%", " %"), percentile_ms(calm or await unloaded(), 200, 0.99),
            percentile_ms(results, 200, 0.99), percentile_ms(results, 503, 0.5),
            str(sum(status not in (200, 503) for status, *_ in results))]


parser = benchmark.parser(__doc__)
parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=", ".join(SCENARIOS))
options = parser.parse_args()
if unknown := set(options.scenarios) - set(SCENARIOS):
    parser.error(f"no such scenario: {', '.join(unknown)}")
ATOLL, SECONDS = benchmark.prepare(), 3 if options.short else 60
print("| scenario | goodput | p99 unloaded | p99 of served | median of shed | no response |")
for name in options.scenarios or (["streams"] if options.short else SCENARIOS):
    kind, is_limited, *rest = SCENARIOS[name]
    manifest = f"""manifest = 1
app = "suite"
[regions]
fra = {{ min = 1 }}
[service.web]
run = ["python3", "{HERE / "overload_app.py"}", "{kind}"]
public = true
{'concurrency = "auto"' if is_limited else ""}
"""
    with dev_platform(ATOLL, manifest) as platform:
        address, port = platform.edge_address()
        print("|", " | ".join([name, *asyncio.run(measure(Client(address, port), *rest))]), "|", flush=True)
