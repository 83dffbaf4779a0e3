"""Writes a response's body to stdout, since Debian's curl lacks HTTP/3: http3_get.py ADDRESS HOST PATH CA."""

import asyncio
import sys

from aioquic.asyncio.protocol import QuicConnectionProtocol
from aioquic.h3.connection import H3Connection
from aioquic.h3.events import DataReceived
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection
from aioquic.quic.events import QuicEvent


class Client(QuicConnectionProtocol):
    def __init__(self, quic: QuicConnection) -> None:
        super().__init__(quic)
        self.http = H3Connection(quic)
        self.is_complete = False

    def quic_event_received(self, event: QuicEvent) -> None:
        for part in self.http.handle_event(event):
            if isinstance(part, DataReceived):
                sys.stdout.buffer.write(part.data)
                sys.stdout.buffer.flush()
            if part.stream_ended:
                self.is_complete = True
                self.close()


async def get(address: str, host: str, path: str, ca: str) -> None:
    quic = QuicConnection(configuration=QuicConfiguration(alpn_protocols=["h3"], server_name=host, cafile=ca))
    # A connected socket ignores replies from any other address.
    _, client = await asyncio.get_running_loop().create_datagram_endpoint(
        lambda: Client(quic), remote_addr=(address, 443)
    )
    client.connect((address, 443))
    await client.wait_connected()
    head = {":method": "GET", ":scheme": "https", ":authority": host, ":path": path}
    client.http.send_headers(0, [(name.encode(), value.encode()) for name, value in head.items()], end_stream=True)
    client.transmit()
    await client.wait_closed()
    if not client.is_complete:
        sys.exit("the connection closed before the response was complete")


asyncio.run(get(*sys.argv[1:]))
