"""A bucket of S3-compatible storage on a loopback port, whose requests a test can fail or hold."""

import threading
from base64 import b64encode
from collections.abc import Callable
from contextlib import suppress
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit
from xml.sax.saxutils import escape

from .support import HOST, Sandbox

NAME = "backups"


class Bucket:
    def __init__(self, box: Sandbox) -> None:
        """Serves until the sandbox is closed, and points the sandbox's commands at itself."""
        self.files: dict[str, bytes] = {}
        self.has_conditions = True
        # Whether `If-Match` matches only without quotes, as users report of Ceph.
        self.wants_bare_tags = False
        # Whether a write needs a checksum, as with Object Lock.
        self.demands_checksums = False
        # The next write of each of these keys is too slow for the bucket.
        self.slow_writes: set[str] = set()
        # With this many files, the bucket takes no write.
        self.files_max: int | None = None
        # Called with the method and the key before a request takes effect. A status that it returns is the reply.
        self.intercept: Callable[[str, str], int | None] = lambda _method, _key: None
        self.lock = threading.Lock()
        server = ThreadingHTTPServer((HOST, 0), handler_of(self))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        box.stack.callback(server.server_close)
        box.stack.callback(server.shutdown)
        box.env |= {
            "AWS_ENDPOINT_URL": f"http://{HOST}:{server.server_port}",
            "AWS_ALLOW_HTTP": "true",
            "AWS_ACCESS_KEY_ID": "key",
            "AWS_SECRET_ACCESS_KEY": "secret",
            "NO_PROXY": HOST,
        }

    def tag(self, key: str) -> str | None:
        """Like that of S3, it depends only on the contents."""
        return f'"{sha256(self.files[key]).hexdigest()}"' if key in self.files else None

    def listing(self, prefix: str) -> bytes:
        """The files and the folders directly below `prefix`."""
        items = set()
        for key, contents in self.files.items():
            if not key.startswith(prefix):
                continue
            name, slash, _ = key.removeprefix(prefix).partition("/")
            if slash:
                items.add(f"<CommonPrefixes><Prefix>{escape(prefix + name)}/</Prefix></CommonPrefixes>")
            else:
                details = f"<Size>{len(contents)}</Size><LastModified>2026-01-01T00:00:00Z</LastModified>"
                items.add(f"<Contents><Key>{escape(key)}</Key>{details}</Contents>")
        return f"<ListBucketResult>{''.join(sorted(items))}</ListBucketResult>".encode()

    def serve(self, request: BaseHTTPRequestHandler, key: str, body: bytes) -> tuple[int, bytes]:
        if not key:
            return 200, self.listing(parse_qs(urlsplit(request.path).query).get("prefix", [""])[0])
        if request.command == "DELETE":
            self.files.pop(key, None)
            return 204, b""
        if request.command != "PUT":
            return (200, self.files[key]) if key in self.files else (404, b"")
        if self.files_max is not None and len(self.files) >= self.files_max:
            return 403, b"<Error><Code>QuotaExceeded</Code></Error>"
        if key in self.slow_writes:
            self.slow_writes.remove(key)
            return 400, b"<Error><Code>RequestTimeout</Code></Error>"
        checksum = b64encode(sha256(body).digest()).decode()
        if self.demands_checksums and request.headers.get("x-amz-checksum-sha256") != checksum:
            return 400, b"<Error><Code>InvalidRequest</Code><Message>Send Content-MD5 or a checksum</Message></Error>"
        is_unexpected = key in self.files and "If-None-Match" in request.headers
        tag = self.tag(key)
        if tag and self.wants_bare_tags:
            tag = tag.strip('"')
        is_changed = request.headers.get("If-Match", tag) != tag
        if self.has_conditions and (is_unexpected or is_changed):
            return 412, b""
        self.files[key] = body
        return 200, b""


def handler_of(bucket: Bucket) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        def answer(self) -> None:
            name, _, key = urlsplit(self.path).path[1:].partition("/")
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            status = bucket.intercept(self.command, key)
            with bucket.lock:
                if name != NAME:
                    status, reply = 404, b"<Error><Code>NoSuchBucket</Code></Error>"
                elif status:
                    reply = b""
                else:
                    status, reply = bucket.serve(self, key, body)
                tag = bucket.tag(key)
            self.send_response(status)
            self.send_header("Content-Length", str(len(reply)))
            self.send_header("Last-Modified", self.date_time_string())
            if tag:
                self.send_header("ETag", tag)
            self.end_headers()
            if self.command != "HEAD":
                self.wfile.write(reply)

        def handle(self) -> None:
            # A test may kill the command whose request it holds.
            with suppress(ConnectionError):
                super().handle()

        def log_message(self, format: str, *args: object) -> None:
            """Keeps the requests out of the test's output."""

    for method in ("GET", "HEAD", "PUT", "DELETE"):
        setattr(Handler, f"do_{method}", Handler.answer)
    return Handler
