"""A minimal HTTP/2 client, for the loads that h2load can't make. Its flow-control windows never stop a sender."""

import socket
import ssl
import struct
from dataclasses import dataclass

from .model import Endpoint
from .support import require

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS, PADDED = 1, 1, 4, 8
ENABLE_PUSH, INITIAL_WINDOW_SIZE = 2, 4
REFUSED_STREAM = 7
WINDOW_MAX = 2**31 - 1
FRAME_HEAD = struct.Struct("!IBI")
# From HPACK's static table.
GET_HTTPS, PATH, AUTHORITY, STATUS_200 = b"\x82\x87", 4, 1, b"\x88"


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return FRAME_HEAD.pack(len(payload) << 8 | kind, flags, stream) + payload


def literal(name_index: int, value: str) -> bytes:
    return bytes([name_index, len(value)]) + value.encode()


def has_status_200(block: bytes) -> bool:
    at = 0
    # Dynamic table size updates come first (RFC 7541, section 6.3).
    while block[at] & 0xE0 == 0x20:
        continues = block[at] == 0x3F
        while continues:
            at += 1
            continues = block[at] >= 0x80
        at += 1
    return block.startswith(STATUS_200, at)


@dataclass(slots=True)
class Exchange:
    due: float = 0
    ok: bool = False
    body_size: int = 0
    # The server has not processed the request, so it can be sent again.
    refused: bool = False


class Connection:
    """Requests the endpoint's first path."""

    def __init__(self, endpoint: Endpoint, tls: ssl.SSLContext, receive_buffer: int = 0, source: str = "127.0.0.1"):
        with socket.socket() as tcp:
            if receive_buffer:
                tcp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer)
            tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            tcp.settimeout(20)
            tcp.bind((source, 0))
            tcp.connect(("127.0.0.1", endpoint.port))
            self.socket = tls.wrap_socket(tcp, server_hostname=endpoint.host)
        require(self.socket.selected_alpn_protocol() == "h2", "the server did not choose HTTP/2")
        self.block = GET_HTTPS + literal(PATH, endpoint.paths[0]) + literal(AUTHORITY, endpoint.host)
        self.streams: dict[int, Exchange] = {}
        self.next_stream, self.unparsed, self.draining = 1, b"", False
        settings = frame(SETTINGS, 0, 0, struct.pack("!HIHI", ENABLE_PUSH, 0, INITIAL_WINDOW_SIZE, WINDOW_MAX))
        self.socket.sendall(PREFACE + settings + frame(WINDOW_UPDATE, 0, 0, (WINDOW_MAX - 65535).to_bytes(4)))

    def fileno(self) -> int:
        return self.socket.fileno()

    def close(self) -> None:
        self.socket.close()

    def send(self, exchanges: list[Exchange]) -> None:
        frames = []
        for exchange in exchanges:
            frames.append(frame(HEADERS, END_STREAM | END_HEADERS, self.next_stream, self.block))
            self.streams[self.next_stream] = exchange
            self.next_stream += 2
        self.socket.sendall(b"".join(frames))

    def fetch(self) -> Exchange:
        self.send([Exchange()])
        while not (ended := self.receive()):
            pass
        return ended[0]

    def receive(self) -> list[Exchange]:
        """Reads one TLS record, and returns the exchanges that it ends."""
        record = self.socket.recv(65536)
        if not record:
            raise ConnectionError("the server closed the connection")
        data, at, ended = self.unparsed + record, 0, []
        while len(data) - at >= FRAME_HEAD.size:
            length_and_kind, flags, stream = FRAME_HEAD.unpack_from(data, at)
            end = at + FRAME_HEAD.size + (length_and_kind >> 8)
            if end > len(data):
                break
            kind, payload, at = length_and_kind & 0xFF, data[at + FRAME_HEAD.size:end], end
            if stream == 0:
                ended += self.on_connection_frame(kind, flags, payload)
            elif stream in self.streams and on_stream_frame(self.streams[stream], kind, flags, payload):
                ended.append(self.streams.pop(stream))
        self.unparsed = data[at:]
        return ended

    def on_connection_frame(self, kind: int, flags: int, payload: bytes) -> list[Exchange]:
        if kind in (SETTINGS, PING) and not flags & ACK:
            self.socket.sendall(frame(kind, ACK, 0, payload if kind == PING else b""))
        if kind != GOAWAY:
            return []
        self.draining = True
        unprocessed = [stream for stream in self.streams if stream > int.from_bytes(payload[:4])]
        return [Exchange(self.streams.pop(stream).due, refused=True) for stream in unprocessed]


def on_stream_frame(exchange: Exchange, kind: int, flags: int, payload: bytes) -> bool:
    """Returns whether the frame ends the exchange."""
    if kind == RST_STREAM:
        exchange.ok, exchange.refused = False, int.from_bytes(payload) == REFUSED_STREAM
        return True
    if kind == HEADERS:
        exchange.ok = has_status_200(payload)
    elif kind == DATA:
        exchange.body_size += len(payload) - (payload[0] + 1 if flags & PADDED else 0)
    return kind in (HEADERS, DATA) and bool(flags & END_STREAM)
