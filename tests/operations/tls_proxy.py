"""A proxy on loopback that ends TLS, and passes the bytes on to a local port."""

import select
import socket
import ssl
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Thread

from ..launcher import HOST

# Above the size of a TLS record, so that no decrypted byte waits unseen by `select`.
READ_BYTES = 1 << 16


@contextmanager
def tls_proxy(certificate: Path, key: Path, target: int) -> Iterator[int]:
    """Yields the proxy's port."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)

    class Handler(BaseRequestHandler):
        def handle(self) -> None:
            with (
                suppress(OSError),
                context.wrap_socket(self.request, server_side=True) as client,
                socket.create_connection((HOST, target)) as server,
            ):
                while True:
                    source = select.select([client, server], [], [])[0][0]
                    if not (data := source.recv(READ_BYTES)):
                        return
                    (server if source is client else client).sendall(data)

    with ThreadingTCPServer((HOST, 0), Handler) as proxy:
        proxy.daemon_threads = True
        Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy.server_address[1]
        finally:
            proxy.shutdown()
