"""Prints the body of a response over HTTP/3 as it arrives: http3_download.py ADDRESS DOMAIN PATH."""

import asyncio
import contextlib
import os
import ssl
import sys

from aioquic.asyncio.client import connect
from aioquic.asyncio.protocol import QuicConnectionProtocol
from aioquic.h3.connection import H3Connection
from aioquic.h3.events import DataReceived, HeadersReceived
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.events import ConnectionTerminated, StreamReset

ADDRESS, DOMAIN, PATH = sys.argv[1:]
# Longer than any fault, so that the edge's limit applies.
IDLE_TIMEOUT_S = 120
# Browsers ping while a response is open, so that a silent one does not time out.
PING_INTERVAL_S = 10
PINGS_MAX = 100


class Client(QuicConnectionProtocol):
    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.http, self.ended = H3Connection(self._quic), asyncio.Event()

    def quic_event_received(self, event):
        if isinstance(event, ConnectionTerminated | StreamReset):
            print(f"    HTTP/3   {event}", file=sys.stderr)
            self.ended.set()
        for part in self.http.handle_event(event):
            if isinstance(part, DataReceived):
                os.write(1, part.data)
            if isinstance(part, DataReceived | HeadersReceived) and part.stream_ended:
                self.ended.set()

    async def download(self):
        head = {":method": "GET", ":scheme": "https", ":authority": DOMAIN, ":path": PATH}
        fields = [(name.encode(), value.encode()) for name, value in head.items()]
        self.http.send_headers(self._quic.get_next_available_stream_id(), fields, end_stream=True)
        for number in range(PINGS_MAX):
            self._quic.send_ping(number)
            self.transmit()
            with contextlib.suppress(TimeoutError):
                return await asyncio.wait_for(self.ended.wait(), PING_INTERVAL_S)


async def main():
    configuration = QuicConfiguration(
        alpn_protocols=["h3"], server_name=DOMAIN, verify_mode=ssl.CERT_NONE, idle_timeout=IDLE_TIMEOUT_S
    )
    async with connect(ADDRESS, 443, configuration=configuration, create_protocol=Client) as client:
        await client.download()


asyncio.run(main())
