"""Edge values of each scalar type, in Cassandra's sort order."""

import ipaddress
import json
import struct
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from uuid import UUID


@dataclass(frozen=True, slots=True)
class Value:
    """A value as a CQL literal, serialized and as JSON. Values of one type sort by `rank`."""

    literal: str
    data: bytes | None
    json: str
    rank: tuple[object, ...] = ()
    parts: tuple[Value, ...] = ()


NULL = Value("null", None, "null")
Forms = tuple[str, bytes, str]


def quote(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def varint(number: int) -> bytes:
    return number.to_bytes(max(number, ~number).bit_length() // 8 + 1, "big", signed=True)


def string(text: str, data: bytes) -> Forms:
    return quote(text), data, json.dumps(text)


def bare(text: str, data: bytes) -> Forms:
    return text, data, json.dumps(text)


def integers(width: int) -> list[Forms]:
    limit = 1 << 8 * width - 1
    numbers = (-limit, -100, -1, 0, 1, 2, 3, 7, limit - 1)
    return [(str(number), number.to_bytes(width, "big", signed=True), str(number)) for number in numbers]


def floats(layout: str, smallest: str, largest: str) -> list[Forms]:
    texts = ("-Infinity", "-2.5", "-0.0", "0.0", smallest, "0.1", "1", "1.5", "1e10", largest, "Infinity", "NaN")
    return [(text, struct.pack(layout, float(text)), text if text[-1].isdigit() else f'"{text}"') for text in texts]


def decimal(text: str) -> Forms:
    sign, digits, exponent = Decimal(text).as_tuple()
    unscaled = int("-" * sign + "".join(map(str, digits)))
    return bare(text, struct.pack(">i", -int(exponent)) + varint(unscaled))


def timestamp(text: str) -> Forms:
    return string(text, struct.pack(">q", round(datetime.fromisoformat(text).timestamp() * 1000)))


def day(text: str) -> Forms:
    return string(text, struct.pack(">I", (date.fromisoformat(text) - date(1970, 1, 1)).days + 2**31))


def ranked(forms: Iterable[Forms]) -> list[Value]:
    return [Value(*form, rank=(rank,)) for rank, form in enumerate(forms)]


ASCII = ("", "\0", " ", "A", "a", "a\0", "a\nb", "ab", "b", "it's", "x" * 130)
ADDRESSES = ("0.0.0.0", "::", "::1", "10.0.0.1", "2001:db8::ff", "127.0.0.1", "255.255.255.255")
DECIMALS = ("-1e20", "-1.50", "-0.001", "0.00", "1e-20", "0.1", "1", "2.50", "100", "12345678901234567890.123456789")
TIMES = {"00:00:00": 0, "00:00:00.000000001": 1, "12:00:00.5": 432005 * 10**8, "23:59:59.999999999": 864 * 10**11 - 1}
TIMESTAMPS = ("1969-12-31 23:59:59.999Z", "1970-01-01T00:00:00Z", "2024-03-05 04:05:06+0200", "9999-12-31 23:59Z")
TIMEUUIDS = (
    "ffffffff-0000-1000-8000-000000000000",
    "00000000-0001-1000-8000-000000000000",
    "8c3f5d00-daa5-11ee-8080-808080808080",
    "8c3f5d00-daa5-11ee-8000-0000000000ff",
    "8c3f5d00-daa5-11ee-8000-000000000001",
    "8c3f5d00-daa5-11ee-7f7f-7f7f7f7f7f7f",
    "00000000-0000-1fff-bfff-ffffffffffff",
)
UUIDS = (
    "00000000-0000-0000-0000-000000000000",
    *(TIMEUUIDS[at] for at in (0, 1, 5, 4, 3)),
    "0b6962dd-3f90-4c93-8f61-eabfa4a803e2",
    "fb6962dd-3f90-4c93-8f61-eabfa4a803e2",
    "ffffffff-ffff-ffff-ffff-ffffffffffff",
)

SCALARS = {
    "ascii": ranked(string(text, text.encode()) for text in ASCII),
    "bigint": ranked(integers(8)),
    "blob": ranked(bare("0x" + text, bytes.fromhex(text)) for text in ("", "00", "0000", "00ff", "7f", "80", "ff00")),
    "boolean": ranked([("false", b"\0", "false"), ("true", b"\1", "true")]),
    "date": ranked(
        [
            bare("0", b"\0" * 4),
            *map(day, ("0001-01-01", "1969-12-31", "1970-01-01", "2024-02-29")),
            bare("4294967295", b"\xff" * 4),
        ]
    ),
    "decimal": ranked(map(decimal, DECIMALS)),
    "double": ranked(floats(">d", "4.9e-324", "1.7976931348623157e308")),
    "float": ranked(floats(">f", "1.4e-45", "3.4028234e38")),
    "inet": ranked(string(text, ipaddress.ip_address(text).packed) for text in ADDRESSES),
    "int": ranked(integers(4)),
    "smallint": ranked(integers(2)),
    "text": ranked(string(text, text.encode()) for text in (*ASCII, "é", "\uff5e", "\U0001f600")),
    "time": ranked(string(text, struct.pack(">q", nanos)) for text, nanos in TIMES.items()),
    "timestamp": ranked([integers(8)[0], *map(timestamp, TIMESTAMPS), integers(8)[-1]]),
    "timeuuid": ranked(bare(text, UUID(text).bytes) for text in TIMEUUIDS),
    "tinyint": ranked(integers(1)),
    "uuid": ranked(bare(text, UUID(text).bytes) for text in UUIDS),
    "varint": ranked((str(n), varint(n), str(n)) for n in (-(10**30), -129, -128, -1, 0, 1, 127, 128, 2**64, 10**30)),
}
NUMBERS = ("bigint", "decimal", "double", "float", "int", "smallint", "tinyint", "varint")


def duration(text: str, months: int, days: int, nanos: int) -> Forms:
    data = b""
    for number in (months, days, nanos):
        folded = 2 * number if number >= 0 else -2 * number - 1
        extra = min(max(folded.bit_length() - 1, 0) // 7, 8)
        data += (folded | (0xFF00 >> extra & 0xFF) << 8 * extra).to_bytes(extra + 1, "big")
    return bare(text, data)


def vector(element: str, *positions: int) -> Forms:
    values = [SCALARS[element][at] for at in positions]
    parts = [value.data or b"" for value in values]
    data = b"".join(bytes([len(part)]) + part if element == "text" else part for part in parts)
    return f"[{', '.join(it.literal for it in values)}]", data, f"[{', '.join(it.json for it in values)}]"


# Types without parts in the generator that are drawn only for static and regular columns.
CELL_TYPES = {
    "duration": ranked(
        [
            duration("0s", 0, 0, 0),
            duration("1h30m", 0, 0, 5400 * 10**9),
            duration("-1d", 0, -1, 0),
            duration("1y2mo3w4d5ns", 14, 25, 5),
            duration("P1M", 1, 0, 0),
            duration("PT24H", 0, 0, 86400 * 10**9),
            duration("-13mo1us", -13, 0, -1000),
        ]
    ),
    "vector<float, 2>": ranked(vector("float", *at) for at in ((1, 3), (3, 5), (5, 1), (7, 8))),
    "vector<int, 3>": ranked(vector("int", *at) for at in ((0, 3, 4), (2, 2, 2), (4, 3, 8))),
    "vector<text, 2>": ranked(vector("text", *at) for at in ((3, 4), (4, 7), (9, 11))),
}
