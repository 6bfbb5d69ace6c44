"""A proxy that loses one reply, and a client that leaves all retries to its test. Both speak protocol version 4."""

import itertools
import socket
import struct
import threading
import time
from contextlib import suppress
from dataclasses import dataclass, field
from io import BytesIO
from socketserver import BaseRequestHandler, ThreadingTCPServer

from .support import HOST, TIMEOUT_S

HEADER = struct.Struct(">BBhBi")
ERROR, STARTUP, QUERY = 0x00, 0x01, 0x07
PAYLOAD = 0x04
ROWS = 2


def receive(connection: socket.socket) -> bytes:
    """One message with its header."""
    message, length = b"", HEADER.size
    while len(message) < length:
        if not (more := connection.recv(length - len(message))):
            raise ConnectionResetError("the connection was closed")
        message += more
        if len(message) == HEADER.size:
            length += HEADER.unpack(message)[4]
    return message


class LossyProxy(ThreadingTCPServer):
    """Passes each connection to the next of `ports`. It closes a connection in place of the reply number `lost`."""

    daemon_threads = True

    def __init__(self, ports: list[int], lost: int) -> None:
        super().__init__((HOST, 0), Relay)
        self.port = self.server_address[1]
        self.ports = itertools.cycle(ports)
        self.lost = lost
        self.replies = itertools.count()
        self.has_lost = False
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()


class Relay(BaseRequestHandler):
    server: LossyProxy

    def handle(self) -> None:
        with suppress(OSError), socket.create_connection((HOST, next(self.server.ports))) as node:
            while True:
                node.sendall(receive(self.request))
                reply = receive(node)
                if next(self.server.replies) == self.server.lost:
                    self.server.has_lost = True
                    return
                self.request.sendall(reply)


def short_text(text: str) -> bytes:
    return struct.pack(">H", len(text)) + text.encode()


def sized(value: bytes) -> bytes:
    return struct.pack(">i", len(value)) + value


def query(text: str, paging_state: bytes = b"", transaction: bytes | None = None) -> bytes:
    """A request for a page of four rows, with a timestamp as drivers send one."""
    payload = b"" if transaction is None else b"\0\1" + short_text("accord.transaction") + sized(transaction)
    one, skip_metadata, page_size, has_state, timestamp = 1, 0x02, 0x04, 0x08, 0x20
    flags = skip_metadata | page_size | timestamp | (has_state if paging_state else 0)
    body = payload + sized(text.encode()) + struct.pack(">HBi", one, flags, 4)
    body += (sized(paging_state) if paging_state else b"") + struct.pack(">q", time.time_ns() // 1000)
    return HEADER.pack(4, PAYLOAD if payload else 0, 0, QUERY, len(body)) + body


@dataclass
class Result:
    """A result whose columns are all integers."""

    rows: list[tuple[int, ...]] = field(default_factory=list)
    paging_state: bytes = b""
    transaction: bytes = b""

    @classmethod
    def decode(cls, message: bytes) -> Result:
        _, flags, _, opcode, _ = HEADER.unpack_from(message)
        body = BytesIO(message[HEADER.size :])
        assert opcode != ERROR, body.read()

        def number(size: int = 4) -> int:
            return int.from_bytes(body.read(size), signed=True)

        result = cls()
        for _ in range(number(2) if flags & PAYLOAD else 0):
            assert body.read(number(2)) == b"accord.transaction"
            result.transaction = body.read(number())
        if number() == ROWS:
            has_more, width = number() & 0x02, number()
            result.paging_state = body.read(number()) if has_more else b""
            result.rows = [tuple(number(number()) for _ in range(width)) for _ in range(number())]
        return result


def send(port: int, request: bytes) -> Result:
    """Sends one request on a connection of its own."""
    options = b"\0\1" + short_text("CQL_VERSION") + short_text("3.0.0")
    with socket.create_connection((HOST, port), TIMEOUT_S) as connection:
        connection.sendall(HEADER.pack(4, 0, 0, STARTUP, len(options)) + options)
        receive(connection)
        connection.sendall(request)
        return Result.decode(receive(connection))
