"""Follows docs/operate/migrating.md: an application writes to Cassandra, then to both clusters, then to accordd."""

import asyncio
import itertools
import time
from collections import Counter
from collections.abc import Sequence
from random import Random

from ..differential.outcome import Outcome
from ..differential.wire import CASSANDRA_LOGIN, Connection, Login, ServerError
from ..operations.support import TIMEOUT_S

SCHEMA = [
    "CREATE TYPE shop.address (street text, zip int)",
    """CREATE TABLE shop.orders (customer int, id int, vip text STATIC, status text, note text, tags set<text>,
       prices map<int, int>, ship address, PRIMARY KEY (customer, id)) WITH CLUSTERING ORDER BY (id DESC)""",
    "CREATE INDEX ON shop.orders (status)",
    "CREATE TABLE shop.sessions (id int PRIMARY KEY, data text) WITH default_time_to_live = 86400",
    "CREATE TABLE shop.readings (id int PRIMARY KEY, value int)",
    "CREATE TABLE shop.accounts (id int PRIMARY KEY, balance int, version int)",
    "CREATE TABLE shop.trails (id int PRIMARY KEY, steps list<int>)",
    "CREATE TABLE shop.visits (id int PRIMARY KEY, n counter)",
    "CREATE ROLE clerks",
    "CREATE ROLE app WITH LOGIN = true AND PASSWORD = 'pass word'",
    "GRANT clerks TO app",
    "GRANT SELECT, MODIFY ON KEYSPACE shop TO clerks",
]
LOGIN = Login("app", "pass word")

# Everything that the application can see, with the write times.
DUMPS = [
    """SELECT customer, id, vip, status, note, tags, prices, ship, writetime(vip), writetime(status), writetime(note),
       writetime(tags), writetime(prices), writetime(ship.street), writetime(ship.zip) FROM shop.orders""",
    "SELECT id, data, writetime(data) FROM shop.sessions",
    "SELECT id, value, writetime(value) FROM shop.readings",
    "SELECT id, balance, version, writetime(balance), writetime(version) FROM shop.accounts",
    "SELECT id, steps, writetime(steps) FROM shop.trails",
    "SELECT id, n FROM shop.visits",
]

ORDER = "customer = {key} AND id = {small}"
# These can be repeated. Each has the same timestamp on both clusters.
WRITES = [
    *["INSERT INTO shop.orders (customer, id, status, tags) VALUES ({key}, {small}, 'new', {{'a'}}) USING {at}"] * 4,
    "UPDATE shop.orders USING {at} SET status = 'paid', prices[{small}] = {n}, ship.zip = {n} WHERE " + ORDER,
    "UPDATE shop.orders USING {at} SET status = 'sent', tags = tags + {{'t{small}'}}, ship.street = '' WHERE " + ORDER,
    "UPDATE shop.orders USING {at} SET status = 'held', tags = tags - {{'a'}}, note = null WHERE " + ORDER,
    "UPDATE shop.orders USING {at} AND TTL 90000 SET status = 'late', note = '{n}', prices[9] = 1 WHERE " + ORDER,
    "UPDATE shop.orders USING {at} SET vip = '{n}' WHERE customer = {key}",
    "DELETE FROM shop.orders USING {at} WHERE " + ORDER,
    "DELETE FROM shop.orders USING {at} WHERE customer = {key} AND id > {small}",
    "DELETE FROM shop.orders USING {at} WHERE customer = {key}",
    "INSERT INTO shop.sessions (id, data) VALUES ({key}, '{n}') USING {at}",
    "INSERT INTO shop.sessions (id, data) VALUES ({key}, '{n}') USING {at} AND TTL 0",
    "INSERT INTO shop.sessions (id, data) VALUES ({key}, '{n}') USING {at} AND TTL 2",
    "UPDATE shop.readings USING {at} SET value = {n} WHERE id = {key}",
    "DELETE value FROM shop.readings USING {at} WHERE id = {key}",
]
# A second attempt at these would count twice.
EDITS = [
    "UPDATE shop.trails USING {at} SET steps = steps + [{small}, {n}] WHERE id = {key}",
    "UPDATE shop.trails USING {at} SET steps = [{n}] + steps WHERE id = {key}",
    "UPDATE shop.trails USING {at} SET steps = steps - [{small}] WHERE id = {key}",
    "UPDATE shop.visits SET n = n + {small} WHERE id = {key}",
]
KEYS = 200


def number(value: bytes | None) -> int:
    assert value is not None
    return int.from_bytes(value, "big", signed=True)


class Link:
    """A connection that moves to the next node after a failure."""

    def __init__(self, contacts: Sequence[str], login: Login = CASSANDRA_LOGIN) -> None:
        self.contacts, self.login = itertools.cycle(contacts), login
        self.connection: Connection | None = None

    async def attempt(self, text: str) -> Outcome | None:
        """Returns None if the outcome is unknown."""
        try:
            self.connection = self.connection or await Connection.open(next(self.contacts), self.login)
            return await self.connection.query(text)
        except ServerError as error:
            if error.outcome.kind != "failure":
                raise
        except OSError, asyncio.IncompleteReadError:
            pass
        self.close()
        return None

    async def run(self, *texts: str) -> Outcome:
        """Repeats each statement until it succeeds, and returns the outcome of the last."""
        outcome = None
        for text in texts:
            deadline = time.monotonic() + TIMEOUT_S
            while (outcome := await self.attempt(text)) is None:
                assert time.monotonic() < deadline, f"no node answers {text}"
        assert outcome
        return outcome

    def close(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None


class Application:
    """One client. `primary` decides conditions and gets each write first."""

    def __init__(self, primary: Link) -> None:
        self.primary = primary
        self.mirror: Link | None = None
        self.rng = Random(1)
        self.done: Counter[str] = Counter()
        self.is_stopping = False

    async def run(self) -> None:
        while not self.is_stopping:
            await self.step()
        self.is_stopping = False

    async def step(self) -> None:
        kind = self.rng.choices(["write", "edit", "condition"], [6, 2, 1])[0]
        key = self.rng.randrange(KEYS)
        if kind == "condition":
            kind = await self.condition(key % 20)
        else:
            template = self.rng.choice(WRITES if kind == "write" else EDITS)
            at = f"TIMESTAMP {time.time_ns() // 1000}"
            text = template.format(key=key, small=self.rng.randrange(6), n=self.rng.randrange(1000), at=at)
            for link in filter(None, [self.primary, self.mirror]):
                await (link.run(text) if kind == "write" else link.attempt(text))
        self.done[kind] += 1

    async def condition(self, key: int) -> str:
        """Changes an account with IF, and repeats the result on the mirror with the write time that it got."""
        read = f"SELECT balance, version, writetime(version) FROM shop.accounts WHERE id = {key}"
        insert = "INSERT INTO shop.accounts (id, balance, version) VALUES ({}, {}, {})"
        rows = (await self.primary.run(read)).rows
        balance, version, written = map(number, rows[0]) if rows else (0, 0, 0)
        # Some conditions fail, as they would if another client had been faster.
        stale = self.rng.random() < 0.2
        test = f"WHERE id = {key} IF version = {version - stale}"
        is_deletion = bool(rows) and self.rng.random() < 0.2
        if not rows:
            text = insert.format(key, 100, 1) + " IF NOT EXISTS"
        elif is_deletion:
            text = f"DELETE FROM shop.accounts {test}"
        else:
            text = f"UPDATE shop.accounts SET balance = {balance + 1}, version = {version + 1} {test}"
        is_applied = (await self.primary.run(text)).rows[0][0] == b"\1"
        assert is_applied == (not rows or not stale), text
        if is_applied and self.mirror and is_deletion:
            await self.mirror.run(f"DELETE FROM shop.accounts USING TIMESTAMP {written} WHERE id = {key}")
        elif is_applied and self.mirror:
            balance, version, written = map(number, (await self.primary.run(read)).rows[0])
            await self.mirror.run(f"{insert.format(key, balance, version)} USING TIMESTAMP {written}")
        return "applied" if is_applied else "not applied"
