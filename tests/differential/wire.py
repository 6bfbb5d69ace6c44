"""A minimal client for native protocol v4.

A driver would decode values, refuse malformed ones, retry, and reload the schema after each DDL statement.
This client passes raw bytes in both directions.
"""

import asyncio
import struct
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from .outcome import ERROR_CLASSES, Outcome, Row, Spec
from .statement import Bound, Statement, Unset

ERROR, STARTUP, QUERY, PREPARE, EXECUTE, BATCH, AUTH_RESPONSE = 0x00, 0x01, 0x07, 0x09, 0x0A, 0x0D, 0x0F
VOID, ROWS = 1, 2
QUORUM = 4
HAS_CUSTOM_PAYLOAD, HAS_WARNINGS = 0x04, 0x08
HAS_VALUES, HAS_PAGE_SIZE, HAS_PAGING_STATE, HAS_TIMESTAMP = 0x01, 0x04, 0x08, 0x20
ONE_TABLE, MORE_PAGES = 0x01, 0x02
HEADER = struct.Struct(">BBhBi")
LENGTH = struct.Struct(">i")
TIMEOUT_SECONDS = 180
PAGES_MAX = 1000
UNPREPARED = 0x2500
# When its cache is full, Cassandra keeps a prepared statement only after seeing it several times.
PREPARE_ATTEMPTS_MAX = 20

SCALARS = {
    1: "ascii", 2: "bigint", 3: "blob", 4: "boolean", 5: "counter", 6: "decimal", 7: "double", 8: "float", 9: "int",
    11: "timestamp", 12: "uuid", 13: "text", 14: "varint", 15: "timeuuid", 16: "inet", 17: "date", 18: "time",
    19: "smallint", 20: "tinyint", 21: "duration",
}  # fmt: skip


def address(text: str) -> str:
    return text if ":" in text else f"{text}:9042"


def sized(value: Bound) -> bytes:
    """Serializes a value with its length prefix."""
    if isinstance(value, bytes):
        return struct.pack(">i", len(value)) + value
    return struct.pack(">i", -2 if value is Unset.UNSET else -1)


def short_sized(value: bytes) -> bytes:
    return struct.pack(">H", len(value)) + value


class Login(NamedTuple):
    role: str
    password: str


# The superuser of a new Cassandra cluster.
CASSANDRA_LOGIN = Login("cassandra", "cassandra")


class ServerError(Exception):
    """An ERROR response."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.outcome = Outcome(ERROR_CLASSES.get(code, "failure"), message=message)


class Body:
    """A cursor over a response body."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.offset = 0

    def take(self, count: int) -> bytes:
        self.offset += count
        return self.data[self.offset - count : self.offset]

    def short(self) -> int:
        return int.from_bytes(self.take(2), "big")

    def integer(self) -> int:
        return int.from_bytes(self.take(4), "big", signed=True)

    def string(self) -> str:
        return self.take(self.short()).decode(errors="replace")

    def value(self) -> bytes | None:
        (length,) = LENGTH.unpack_from(self.data, self.offset)
        self.offset += LENGTH.size
        return None if length < 0 else self.take(length)

    def type(self) -> str:
        match code := self.short():
            case 0x00:
                return self.string()
            case 0x20:
                return f"list<{self.type()}>"
            case 0x21:
                return f"map<{self.type()}, {self.type()}>"
            case 0x22:
                return f"set<{self.type()}>"
            case 0x30:
                _keyspace, name = self.string(), self.string()
                fields = ", ".join(f"{self.string()} {self.type()}" for _ in range(self.short()))
                return f"{name}{{{fields}}}"
            case 0x31:
                return f"tuple<{', '.join(self.type() for _ in range(self.short()))}>"
        return SCALARS[code]

    def specs(self, flags: int, count: int) -> tuple[Spec, ...]:
        specs = []
        for index in range(count):
            if index == 0 or not flags & ONE_TABLE:
                _keyspace, _table = self.string(), self.string()
            specs.append(Spec(self.string(), self.type()))
        return tuple(specs)


def parameters(
    values: Sequence[Bound], page_size: int, paging_state: bytes | None, timestamp: int | None = None
) -> bytes:
    flags, tail = 0, b""
    if values:
        flags |= HAS_VALUES
        tail += struct.pack(">H", len(values)) + b"".join(map(sized, values))
    if page_size:
        flags |= HAS_PAGE_SIZE
        tail += struct.pack(">i", page_size)
    if paging_state is not None:
        flags |= HAS_PAGING_STATE
        tail += sized(paging_state)
    if timestamp is not None:
        flags |= HAS_TIMESTAMP
        tail += struct.pack(">q", timestamp)
    return struct.pack(">HB", QUORUM, flags) + tail


class Connection:
    """A connection with one request in flight at a time."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self.known_columns: dict[int, tuple[bytes, tuple[Spec, ...]]] = {}
        # Of the last response.
        self.warnings: list[str] = []
        self.custom_payload: dict[str, bytes | None] = {}

    @classmethod
    async def open(cls, contact: str, login: Login | None = None, client_id: str = "") -> Connection:
        """Uses `login` if the server asks for one."""
        host, _, port = contact.rpartition(":")
        connection = cls(*await asyncio.open_connection(host, int(port)))
        options = {"CQL_VERSION": "3.0.0"} | ({"CLIENT_ID": client_id} if client_id else {})
        entries = (short_sized(key.encode()) + short_sized(value.encode()) for key, value in options.items())
        try:
            reply = await connection.request(STARTUP, struct.pack(">H", len(options)) + b"".join(entries))
            # READY has no body, and AUTHENTICATE names the authenticator.
            if reply.data and login:
                await connection.request(AUTH_RESPONSE, sized(f"\0{login.role}\0{login.password}".encode()))
        except ServerError:
            connection.close()
            raise
        return connection

    def close(self) -> None:
        self.writer.close()

    async def request(self, opcode: int, payload: bytes, custom: Mapping[str, bytes | None] | None = None) -> Body:
        if custom:
            entries = (short_sized(key.encode()) + sized(value) for key, value in custom.items())
            payload = struct.pack(">H", len(custom)) + b"".join(entries) + payload
        self.writer.write(HEADER.pack(4, HAS_CUSTOM_PAYLOAD if custom else 0, 0, opcode, len(payload)) + payload)
        async with asyncio.timeout(TIMEOUT_SECONDS):
            _, flags, _, opcode, length = HEADER.unpack(await self.reader.readexactly(HEADER.size))
            body = Body(await self.reader.readexactly(length))
        self.warnings = [body.string() for _ in range(body.short())] if flags & HAS_WARNINGS else []
        count = body.short() if flags & HAS_CUSTOM_PAYLOAD else 0
        self.custom_payload = {body.string(): body.value() for _ in range(count)}
        if opcode == ERROR:
            raise ServerError(body.integer(), body.string())
        return body

    async def query(self, text: str, values: Sequence[Bound] = ()) -> Outcome:
        """Runs a statement that must succeed."""
        try:
            return await self.fetch(QUERY, sized(text.encode()), values, 0)
        except ServerError as error:
            error.add_note(f"{self.writer.get_extra_info('peername')} refused: {text}")
            raise

    async def run(self, statement: Statement, table: str) -> Outcome:
        """Runs a generated statement on `table`. An error response becomes an outcome."""
        text = sized(statement.text(table).encode())
        for _ in range(PREPARE_ATTEMPTS_MAX):
            try:
                if statement.prepared:
                    return await self.prepare_and_execute(text, statement)
                return await self.fetch(QUERY, text, statement.values, statement.page_size)
            except ServerError as error:
                if error.code != UNPREPARED:
                    return error.outcome
        return Outcome("failure", message="the prepared statement was evicted repeatedly")

    async def prepare(self, text: bytes) -> tuple[bytes, tuple[Spec, ...]]:
        """Returns the statement's id, with its length prefix, and its markers."""
        body = await self.request(PREPARE, text)
        _kind, prepared_id = body.integer(), body.take(body.short())
        flags, count = body.integer(), body.integer()
        _key_indexes = body.take(2 * body.integer())
        return short_sized(prepared_id), body.specs(flags, count)

    async def prepare_and_execute(self, text: bytes, statement: Statement) -> Outcome:
        head, markers = await self.prepare(text)
        return replace(await self.fetch(EXECUTE, head, statement.values, statement.page_size), markers=markers)

    async def batch(self, heads: Sequence[bytes], *, prepared: bool) -> Outcome:
        """Sends a logged BATCH of statement texts or ids without values. Rows of the result are not decoded."""
        entries = b"".join(bytes([prepared]) + head + b"\0\0" for head in heads)
        body = await self.request(BATCH, struct.pack(">BH", 0, len(heads)) + entries + parameters((), 0, None))
        return Outcome("rows" if body.integer() == ROWS else "void")

    async def state_after_first_row(self, opcode: int, head: bytes) -> bytes | None:
        body = await self.request(opcode, head + parameters((), 1, None))
        _kind, flags, _count = body.integer(), body.integer(), body.integer()
        assert flags & MORE_PAGES, "the result has only one page"
        return body.value()

    def columns(self, body: Body, flags: int, count: int) -> tuple[Spec, ...]:
        """Decodes result metadata. Most results repeat the last metadata that had this column count."""
        start = body.offset
        encoded, specs = self.known_columns.get(count, (b"", ()))
        if encoded and body.data.startswith(encoded, start):
            body.offset += len(encoded)
        else:
            specs = body.specs(flags, count)
            self.known_columns[count] = body.data[start : body.offset], specs
        return specs

    async def fetch(
        self, opcode: int, head: bytes, values: Sequence[Bound], page_size: int, paging_state: bytes | None = None
    ) -> Outcome:
        """Sends a QUERY or EXECUTE and collects all pages."""
        rows: list[Row] = []
        has_exact_pages = True
        for _ in range(PAGES_MAX):
            body = await self.request(opcode, head + parameters(values, page_size, paging_state))
            if (kind := body.integer()) != ROWS:
                return Outcome("void" if kind == VOID else "ok", warnings=tuple(self.warnings))
            flags, count = body.integer(), body.integer()
            paging_state = body.value() if flags & MORE_PAGES else None
            columns = self.columns(body, flags, count)
            page = [tuple([body.value() for _ in columns]) for _ in range(body.integer())]
            rows += page
            if page_size and len(page) != page_size:
                has_exact_pages &= len(page) < page_size and paging_state is None
            if paging_state is None:
                return Outcome(
                    "rows", columns, tuple(rows), has_exact_pages=has_exact_pages, warnings=tuple(self.warnings)
                )
        return Outcome("failure", message=f"the result did not end after {PAGES_MAX} pages")
