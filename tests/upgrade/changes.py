"""Tables with a feed, and the events of `accordd feed`."""

import json
from typing import Any

from cassandra.cluster import ResultSet, Session
from cassandra.query import SimpleStatement

from .cluster import Cluster
from .dataset import DAY, create_keyspace
from .rows import Snapshot, as_text

Event = dict[str, Any]

ROWS = "SELECT g, c, s, v, e, l, writetime(v) FROM {}"


def create(session: Session, keyspace: str, factor: int, options: str = "WITH cdc = true") -> None:
    create_keyspace(session, keyspace, factor)
    columns = "g int, c int, s int STATIC, v text, e set<int>, l list<int>, PRIMARY KEY (g, c)"
    session.execute(f"CREATE TABLE {keyspace}.t ({columns}) {options}")


def write(session: Session, table: str, g: int) -> int:
    """Makes every kind of change to generation `g`, and returns the number of transactions."""
    statements = [f"INSERT INTO {table} (g, c, s, v, e, l) VALUES ({g}, {c}, 1, 'v', {{1}}, [1])" for c in range(4)]
    statements += [
        f"UPDATE {table} USING TTL {DAY} SET e = e + {{2}}, l = l + [2] WHERE g = {g} AND c = 1",
        f"DELETE FROM {table} WHERE g = {g} AND c = 0",
        f"DELETE FROM {table} USING TIMESTAMP 5 WHERE g = {g} AND c > 2",
        f"BEGIN TRANSACTION UPDATE {table} SET s += 1 WHERE g = {g};"
        f" INSERT INTO {table} (g, c) VALUES ({g + 100}, 0); COMMIT TRANSACTION",
        f"DELETE FROM {table} WHERE g = {g + 100}",
    ]
    for statement in statements:
        session.execute(statement)
    return len(statements)


def snapshot(session: Session, table: str) -> Snapshot:
    return {ROWS: as_text(session.execute(ROWS.format(table)))}


def feed_arguments(cluster: Cluster, table: str, start: str) -> list[str]:
    return ["feed", table, f"--from={start}", "--until=now", *cluster.contacts()]


def read(cluster: Cluster, program: str, table: str, start: str) -> list[Event]:
    """The events after `start`, with the heartbeats."""
    return [json.loads(line) for line in cluster.output(program, *feed_arguments(cluster, table, start)).splitlines()]


def query(session: Session, table: str, start: str, paging_state: bytes | None = None) -> ResultSet:
    """The events as a driver gets them, in small pages."""
    text = f"SELECT event FROM accord.feed WHERE tables = '{table}' AND after = '{start}'"
    return session.execute(SimpleStatement(text, fetch_size=3), paging_state=paging_state)


def transactions(events: list[Event]) -> list[Event]:
    return [event for event in events if not event.get("heartbeat")]


def refusal(cluster: Cluster, program: str, table: str, start: str) -> str:
    """The error message, or an empty one if the feed can be read from `start`."""
    done = cluster.run(program, *feed_arguments(cluster, table, start))
    return done.stderr if done.returncode != 0 else ""
