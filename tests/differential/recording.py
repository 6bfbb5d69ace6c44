"""Records Cassandra's answers in a run, so that the run can be repeated without Cassandra.

Each generated table has its own list of answers, because the tables are tested concurrently. What the tester asks next
depends on what accordd has answered, so a recording fits only while the generator and the differences stay the same.
"""

import json
import lzma
import zlib
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from .outcome import Outcome, Spec
from .statement import Bound, Statement
from .wire import Connection, ServerError


class Reference(Protocol):
    """The source of Cassandra's answers: a `Connection`, a `Recorder` or a `Player`."""

    async def query(self, text: str, values: Sequence[Bound] = ()) -> Outcome: ...

    async def run(self, statement: Statement, table: str) -> Outcome: ...


class Answer(NamedTuple):
    # A checksum of the request, whose text the generator draws again.
    request: int
    outcome: Outcome
    # The protocol's error code, if `query` raised an error.
    error: int | None = None


# The answers by the number of the table.
Recording = dict[int, list[Answer]]


class NotRecorded(Exception):
    """The requests to Cassandra are not those of the recording."""


def query_checksum(keyspace: str, text: str, values: Sequence[Bound]) -> int:
    # Each run has a keyspace with a random name.
    return zlib.crc32(ascii((text.replace(keyspace, ""), list(values))).encode())


def statement_checksum(statement: Statement) -> int:
    return zlib.crc32(ascii((statement.template, statement.values, statement.prepared, statement.page_size)).encode())


class Recorder:
    """Passes one table's requests to Cassandra, and appends its answers to `answers`."""

    def __init__(self, cassandra: Connection, keyspace: str, answers: list[Answer]) -> None:
        self.cassandra = cassandra
        self.keyspace = keyspace
        self.answers = answers

    async def query(self, text: str, values: Sequence[Bound] = ()) -> Outcome:
        request = query_checksum(self.keyspace, text, values)
        try:
            outcome = await self.cassandra.query(text, values)
        except ServerError as error:
            self.answers.append(Answer(request, error.outcome, error.code))
            raise
        self.answers.append(Answer(request, outcome))
        return outcome

    async def run(self, statement: Statement, table: str) -> Outcome:
        outcome = await self.cassandra.run(statement, table)
        self.answers.append(Answer(statement_checksum(statement), outcome))
        return outcome


class Player:
    """Gives one table's recorded answers, in their order."""

    def __init__(self, keyspace: str, answers: Sequence[Answer]) -> None:
        self.keyspace = keyspace
        self.answers = iter(answers)

    def take(self, request: int, text: str) -> Outcome:
        answer = next(self.answers, None)
        if answer is None or answer.request != request:
            raise NotRecorded(f"the recording has no answer to {text}")
        if answer.error is not None:
            raise ServerError(answer.error, answer.outcome.message)
        return answer.outcome

    def finish(self) -> None:
        if left := sum(1 for _ in self.answers):
            raise NotRecorded(f"{left} recorded answers were not asked for")

    async def query(self, text: str, values: Sequence[Bound] = ()) -> Outcome:
        return self.take(query_checksum(self.keyspace, text, values), text)

    async def run(self, statement: Statement, table: str) -> Outcome:
        return self.take(statement_checksum(statement), statement.text(table))


def encode(answer: Answer) -> list[object]:
    outcome = answer.outcome
    rows = [[None if cell is None else cell.hex() for cell in row] for row in outcome.rows]
    fields = [outcome.kind, outcome.columns, rows, outcome.markers, outcome.message, outcome.has_exact_pages]
    return [answer.request, answer.error, *fields]


def decode(fields: list[Any]) -> Answer:
    request, error, kind, columns, rows, markers, message, has_exact_pages = fields
    outcome = Outcome(
        kind,
        tuple(Spec(*spec) for spec in columns),
        tuple(tuple(None if cell is None else bytes.fromhex(cell) for cell in row) for row in rows),
        tuple(Spec(*spec) for spec in markers),
        message,
        has_exact_pages,
    )
    return Answer(request, outcome, error)


def save(recording: Recording, path: Path) -> None:
    tables = {number: [encode(answer) for answer in recording[number]] for number in sorted(recording)}
    path.write_bytes(lzma.compress(json.dumps(tables, separators=(",", ":")).encode()))


def load(path: Path) -> Recording:
    tables = json.loads(lzma.decompress(path.read_bytes()))
    return {int(number): [decode(fields) for fields in answers] for number, answers in tables.items()}
