"""Unusual and invalid ways to write a value: literals, JSON, functions, type hints and bound bytes."""

import json
from random import Random

from ..statement import TABLE, Marker, Node, Statement
from .datatypes import INT, Type
from .scalars import SCALARS, TIMEUUIDS, UUIDS, quote
from .tables import Column, Table

TYPES = (
    *map(Type, SCALARS),
    Type("list", (INT,)),
    Type("set", (INT,)),
    Type("map", (INT, INT)),
    Type("tuple", (INT, INT)),
)
ALL_TYPES = Table((Column("p", INT),), (), tuple(Column(f"v_{ty.name}", ty) for ty in TYPES))

NUMBERS = (
    "0", "-0", "1", "007", "+1", "128", "-129", "32768", "2147483648", "4294967296", "86400000000000", "1.", "1.0",
    "1.50", "9223372036854775808", ".5", "1e2", "1E+2", "1.e2", "1e-2", "1e39", "1e400", "NaN", "-NaN", "nan",
    "Infinity", "-infinity", "0.1234567890123456789012", "16777217",
)  # fmt: skip
WORDS = ("true", "TRUE", "False", "null", "0x", "0xAb", "0Xab", "0xabc", UUIDS[-2].upper(), TIMEUUIDS[3])
BRACKETS = (
    "[]", "{}", "[1, 1]", "[null]", "{2, 1, 2}", "{1: 2, 1: 3}", "{1: null}", "(1, 2)", "(1, null)", "(1, 2, 3)",
    "(1)", "[1,]",
)  # fmt: skip
JSON = (
    "[]",
    "{}",
    "[1]",
    "[2, 1]",
    "[1, 1]",
    "[1, null]",
    '["1", 2]',
    "[1, 2, 3]",
    '{"1": 2}',
    '{"1": null}',
    '{"a": 1}',
)
# Only numeric addresses: Cassandra resolves any other string as a host name.
ADDRESSES = ("1.2.3.4", "1.2.3", "1.2", "1", "001.002.003.010", "::ffff:1.2.3.4", "::1.2.3.4", "[::1]", "FE80::1")
ZONES = (
    "Z", "z", "+02", "-0330", "+05:45", "-00", "+2", "+18", "+1801", "+0260", "+02:00:30", "+020030", "UTC", "utc",
    "GMT", "UT", "GMT+02:00", "UTC-01:30", "GMT+2", "PST", "PDT", "EST", "CET", "CEST", "JST", "Europe/Paris",
    "America/New_York", "Asia/Kolkata", "Etc/GMT+5", "Nowhere", "Pacific Standard Time", "BST",
)  # fmt: skip
TIME_FUNCTIONS = {
    "toDate": "date", "to_date": "date", "toTimestamp": "timestamp", "to_timestamp": "timestamp",
    "toUnixTimestamp": "bigint", "minTimeuuid": "timeuuid", "max_timeuuid": "timeuuid",
}  # fmt: skip


def mostly(rng: Random, usual: str, unusual: str) -> str:
    """Picks one of the `|`-separated alternatives."""
    return rng.choice((usual if rng.random() < 0.88 else unusual).split("|"))


def date_text(rng: Random) -> str:
    year = mostly(rng, "2024|2023|1969|2100", "24|0000|0001|1500|-0001|12345|+12345|+2024|02024|+5881580|-5877641")
    return f"{year}-{mostly(rng, '02|03|07|11', '3|00|13|003')}-{mostly(rng, '03|10|28', '5|29|30|31|32|00')}"


def time_text(rng: Random) -> str:
    clock = f"{mostly(rng, '00|01|02|23', '4|24|25|004')}:{mostly(rng, '00|30', '5|60')}"
    return clock + mostly(rng, ":00|:59|", ":6|:60|:") + mostly(rng, "||.5|.123", ".|.1239|.123456789|.1234567891|,5")


def timestamp_text(rng: Random) -> str:
    time = mostly(rng, " |T", "t|  ") + time_text(rng) if rng.random() < 0.75 else ""
    zone = rng.choice(("", " ")) + rng.choice(ZONES) if rng.random() < 0.7 else ""
    return date_text(rng) + time + zone


def text_for(rng: Random, name: str) -> str:
    if name == "inet":
        return rng.choice(ADDRESSES)
    grammar = {"date": date_text, "time": time_text, "timestamp": timestamp_text}.get(name)
    if grammar and rng.random() < 0.85:
        return mostly(rng, "{}", "{}|{}| {}|{} ").format(grammar(rng))
    return rng.choice((*NUMBERS, *WORDS, *JSON[:5], "", "é", "1709611506000"))


def typed_term(rng: Random, name: str, hint_rate: float) -> Node:
    value = rng.choice(SCALARS[name])
    hint = f"({name}) " if rng.random() < hint_rate else ""
    return hint, Marker(value.data, value.literal) if rng.random() < 0.3 else value.literal


def spelling(rng: Random) -> list[Statement]:
    """Writes one value and reads it back."""
    name = rng.choice(TYPES).name
    term: Node
    match kind := rng.choice(
        ("calendar", "calendar", "literal", "string", "json", "json", "function", "hint", "bytes")
    ):
        case "calendar":
            name = rng.choice(("timestamp", "timestamp", "timestamp", "date", "time"))
            term = quote(text_for(rng, name))
        case "literal":
            term = rng.choice(NUMBERS + WORDS + BRACKETS if name in SCALARS else BRACKETS)
        case "string":
            term = rng.choice(("'{}'", "$${}$$")).format(text_for(rng, name))
        case "json":
            term = rng.choice(
                (json.dumps(text_for(rng, name)), rng.choice(NUMBERS + WORDS[:4] if name in SCALARS else JSON))
            )
        case "function":
            function = rng.choice(list(TIME_FUNCTIONS))
            name = TIME_FUNCTIONS[function] if rng.random() < 0.85 else name
            term = function, "(", typed_term(rng, rng.choice(("timeuuid", "timestamp", "date", "bigint")), 0.6), ")"
        case "hint":
            term = typed_term(rng, name if name in SCALARS and rng.random() < 0.3 else rng.choice(list(SCALARS)), 1)
        case _:
            term = Marker(bytes(rng.choices(b"\0\0\1\x10\x80\xff", k=rng.choice((0, 1, 2, 4, 5, 8, 16)))))
    write: Node = f"INSERT INTO {TABLE} (p, v_{name}) VALUES (0, ", term, ")"
    if kind == "json":
        write = f"""INSERT INTO {TABLE} JSON '{{"p": 0, "v_{name}": """, term, "}' DEFAULT UNSET"
    read = f"SELECT v_{name} FROM {TABLE} WHERE p = 0"
    return [Statement(kind, write, prepared=kind in ("function", "hint")), Statement("check", read)]
