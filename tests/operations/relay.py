"""Delays or cuts the connections of a test."""

import select
import socket
import time
from contextlib import ExitStack, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Event

from ..containers.network import serve
from .support import HOST, Nodes


class Relay:
    """Leads the connections to its `address` on to `port`. It holds their data unless `is_open` is set."""

    def __init__(self, stack: ExitStack, port: int, is_open: Event | None = None, delay_s: float = 0) -> None:
        """`delay_s` is added to each round trip."""
        self.is_closed = False
        relay = self

        class Handler(BaseRequestHandler):
            def handle(self) -> None:
                with suppress(OSError), socket.create_connection((HOST, port)) as onward:
                    other = {self.request: onward, onward: self.request}
                    for end in other:
                        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    while data := (end := select.select(list(other), [], [])[0][0]).recv(1 << 16):
                        if relay.is_closed:
                            return
                        if is_open:
                            is_open.wait()
                        if delay_s and end is self.request:
                            time.sleep(delay_s)
                        other[end].sendall(data)

        server = ThreadingTCPServer((HOST, 0), Handler)
        server.daemon_threads = True
        serve(stack, server)
        self.address = f"{HOST}:{server.server_address[1]}"

    def close(self) -> None:
        """Ends each connection as soon as it has data."""
        self.is_closed = True


def relay(nodes: Nodes, source: int, target: int, is_open: Event) -> None:
    """Leads the link from `source` to `target` through a relay, which holds its data unless `is_open` is set."""
    port = nodes.address(target).peer_port
    file = nodes.box.dir / nodes.config_file(source)
    file.write_text(file.read_text().replace(f'"{HOST}:{port}"', f'"{Relay(nodes.box.stack, port, is_open).address}"'))
    is_open.set()
