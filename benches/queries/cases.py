"""The tables, their rows and the queries. At any scale, an indexed query has the same number of rows."""

import struct
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from random import Random
from typing import NamedTuple

DIMENSION = 384
VECTOR_BYTES = 4 * DIMENSION
SEARCHES = 20

# A tuple is a set of ints, and bytes are a vector.
Value = int | float | bool | str | bytes | tuple[int, ...]
Row = Sequence[Value]


class Table(NamedTuple):
    name: str
    # In CQL. PostgreSQL has no table without `sql_columns`.
    columns: str
    key: str
    rows: Callable[[], Iterator[Row]]
    sql_columns: str | None = None
    indexes: Sequence[str] = ()
    # CQL that runs after the load, and the same in SQL.
    changes: Sequence[str] = ()
    sql_changes: Sequence[str] = ()


class Case(NamedTuple):
    name: str
    table: str
    # The texts of one case take turns. `{}` stands for the table.
    texts: Sequence[str]
    # Replaces the first text in PostgreSQL.
    sql: str | None = None
    # Whether a server may miss some rows, so that the share that it finds is reported.
    has_recall: bool = False


def random_vectors(count: int) -> list[bytes]:
    rng = Random(1)
    floats = [struct.pack(">f", rng.gauss()) for _ in range(4096)]
    return [b"".join(rng.choices(floats, k=DIMENSION)) for _ in range(count + SEARCHES)]


def stored_vectors(file: Path) -> list[bytes]:
    data = file.read_bytes()
    return [data[start : start + VECTOR_BYTES] for start in range(0, len(data), VECTOR_BYTES)]


def tables(scale: float, vectors: list[bytes]) -> list[Table]:
    """The last `SEARCHES` vectors are not stored."""
    readings, users, orders, queued, visits = (
        int(count * scale) for count in (10_000, 200_000, 30_000, 50_000, 100_000)
    )

    def reading_rows() -> Iterator[Row]:
        rng = Random(2)
        for sensor in range(100):
            for at in range(readings):
                yield sensor, at, rng.randrange(-80, 160) / 4, rng.randrange(100), rng.choice(("ok", "low", "high"))

    def user_rows() -> Iterator[Row]:
        rng = Random(3)
        for user in range(users):
            tags = (rng.randrange(max(1, int(997 * scale))),)
            yield (
                user,
                f"user{user}@example.org",
                rng.randrange(50),
                user % 10 != 9,
                user * 7 % users,
                tags,
                user % 4651,
            )

    def order_rows() -> Iterator[Row]:
        totals = list(range(10 * orders))
        Random(4).shuffle(totals)
        return ((nth % 10, nth // 10, total) for nth, total in enumerate(totals))

    def note_rows() -> Iterator[Row]:
        rng = Random(5)
        return ((nth, rng.randbytes(400).hex(), vector) for nth, vector in enumerate(vectors[:-SEARCHES]))

    def message_rows() -> Iterator[Row]:
        return ((nth % 100, nth // 100, f"subject {nth}") for nth in range(queued))

    def visit(start: int) -> str:
        entries = ", ".join(f"{day}: 1" for day in range(start, min(start + 1000, visits)))
        return f"UPDATE {{}} SET visits = visits + {{{entries}}} WHERE id = 1"

    notes = Table(
        "notes", f"id int, body text, embedding vector<float, {DIMENSION}>", "id", note_rows, None, ["embedding"]
    )
    reading_columns = "sensor int, at int, temperature {}, humidity int, state text"
    user_columns = "id int, email text, country int, active boolean, joined int, tags {}, score int"
    order_columns = "tenant int, id int, total int"
    message_columns = "box int, id int, subject text"
    taken = f"DELETE FROM {{}} WHERE box = 0 AND id < {queued // 2}"
    taken_singly = [f"DELETE FROM {{}} WHERE box = 0 AND id = {queued // 2 + nth}" for nth in range(500)]
    return [
        Table(
            "readings", reading_columns.format("double"), "sensor, at", reading_rows, reading_columns.format("float8")
        ),
        Table(
            "users",
            user_columns.format("set<int>"),
            "id",
            user_rows,
            user_columns.format("int[]"),
            ["email", "country", "active", "joined", "tags"],
        ),
        Table("orders", order_columns, "tenant, id", order_rows, order_columns, ["total"]),
        notes,
        Table("inbox", message_columns, "box, id", message_rows, message_columns),
        Table(
            "queue",
            message_columns,
            "box, id",
            lambda: ((0, nth, "job") for nth in range(queued)),
            message_columns,
            changes=[taken, *taken_singly],
            sql_changes=[f"DELETE FROM {{}} WHERE id < {queued // 2 + 500}"],
        ),
        Table(
            "profiles",
            "id int, name text, visits map<int, int>",
            "id",
            lambda: iter([(1, "ann")]),
            changes=[visit(start) for start in range(0, visits, 1000)],
        ),
    ]


def cases(vectors: list[bytes]) -> list[Case]:
    def where(table: str, condition: str, sql: str | None = None) -> Case:
        columns = "id, email" if table == "users" else "tenant, id, total"
        text = f"SELECT {columns} FROM {{}} WHERE "
        return Case(f"`{condition}`", table, [f"{text}{condition} ALLOW FILTERING"], text + (sql or condition))

    def case(name: str, table: str, text: str) -> Case:
        return Case(name, table, [text], text)

    literals = (list(struct.unpack(f">{DIMENSION}f", vector)) for vector in vectors[-SEARCHES:])
    searches = [f"SELECT id FROM {{}} ORDER BY embedding ANN OF {literal} LIMIT 10" for literal in literals]
    email = "email = 'user70@example.org'"
    return [
        where("users", email),
        where("users", f"{email} AND active = true"),
        where("users", f"active = true AND {email}"),
        where("users", "joined >= 100 AND joined < 120 AND active = true"),
        where("users", "country = 7 AND tags CONTAINS 3", "country = 7 AND tags @> ARRAY[3]"),
        where("orders", "total >= 100 AND total < 121"),
        where("orders", "tenant = 3 AND total >= 100 AND total < 350"),
        where("users", "country = 7"),
        where("users", "active = true"),
        where("users", "score = 7"),
        case("`count(*)` of readings", "readings", "SELECT count(*) FROM {}"),
        case("`max` for each sensor", "readings", "SELECT sensor, max(temperature) FROM {} GROUP BY sensor"),
        case("`avg` of one sensor", "readings", "SELECT avg(temperature) FROM {} WHERE sensor = 7"),
        case("all readings", "readings", "SELECT sensor, at, temperature, humidity, state FROM {}"),
        case(
            "60 readings of a sensor", "readings", "SELECT at, state FROM {} WHERE sensor = 7 AND at >= 10 AND at < 70"
        ),
        case("newest 20 of an inbox", "inbox", "SELECT id, subject FROM {} WHERE box = 7 ORDER BY id DESC LIMIT 20"),
        case("head of a queue", "queue", "SELECT id FROM {} WHERE box = 0 ORDER BY id LIMIT 10"),
        case("a column beside a large map", "profiles", "SELECT name FROM {} WHERE id = 1"),
        case("a write beside it", "profiles", "UPDATE {} SET name = 'ann' WHERE id = 1"),
        Case("10 nearest vectors", "notes", searches, has_recall=True),
    ]
