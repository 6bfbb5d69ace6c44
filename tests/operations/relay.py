"""Cuts the links between the nodes of a test without closing them."""

import select
import socket
from contextlib import suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Event

from ..containers.network import serve
from .support import HOST, Nodes


def relay(nodes: Nodes, source: int, target: int, is_open: Event) -> None:
    """Leads the link from `source` to `target` through a relay, which holds its data unless `is_open` is set."""
    port = nodes.address(target).peer_port

    class Relay(BaseRequestHandler):
        def handle(self) -> None:
            with suppress(OSError), socket.create_connection((HOST, port)) as onward:
                other = {self.request: onward, onward: self.request}
                for end in other:
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                while data := (end := select.select(list(other), [], [])[0][0]).recv(1 << 16):
                    is_open.wait()
                    other[end].sendall(data)

    server = ThreadingTCPServer((HOST, 0), Relay)
    server.daemon_threads = True
    serve(nodes.box.stack, server)
    file = nodes.box.dir / nodes.config_file(source)
    file.write_text(file.read_text().replace(f'"{HOST}:{port}"', f'"{HOST}:{server.server_address[1]}"'))
    is_open.set()
