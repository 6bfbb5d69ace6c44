"""Keeps a copy of SimpleBank's accounts in SQLite, from the feed. It may be killed and started again at any time.

The cursor is stored in the same SQLite transaction as the changes, so each of accordd's transactions is applied once.
The table `totals` lists every sum of the balances that the copy has had after one of them.
"""

import argparse
import json
import sqlite3
import sys
import time
from typing import Any

from cassandra import OperationTimedOut, Unavailable
from cassandra.cluster import Cluster, NoHostAvailable, Session
from cassandra.connection import ConnectionException

SCHEMA = """
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS accounts (id INTEGER, kind TEXT, balance INTEGER, PRIMARY KEY (id, kind));
CREATE TABLE IF NOT EXISTS progress (cursor TEXT, transactions INTEGER);
CREATE TABLE IF NOT EXISTS totals (total INTEGER PRIMARY KEY);
"""


def apply(copy: sqlite3.Connection, change: dict[str, Any]) -> int:
    """Returns by how much the sum of the balances has grown."""
    # A row image repeats what the changes before it have done.
    if change["op"] in ("create_table", "alter_table", "row"):
        return 0
    if change["op"] not in ("insert", "update"):
        sys.exit(f"SimpleBank makes no such change: {change}")
    key = (change["key"]["id"], change["key"]["kind"])
    (old,) = copy.execute("SELECT balance FROM accounts WHERE id = ? AND kind = ?", key).fetchone() or (0,)
    new: int = change["values"]["balance"]
    copy.execute("INSERT OR REPLACE INTO accounts VALUES (?, ?, ?)", (*key, new))
    return new - int(old)


def follow(session: Session, table: str, copy: sqlite3.Connection) -> None:
    """Applies events until the copy has caught up."""
    after, count = copy.execute("SELECT * FROM progress").fetchone() or ("snapshot", 0)
    (total,) = copy.execute("SELECT coalesce(sum(balance), 0) FROM accounts").fetchone()
    # The driver fetches the further pages as the loop needs them.
    for row in session.execute("SELECT event FROM accord.feed WHERE tables = %s AND after = %s", (table, after)):
        event = json.loads(row.event)
        total += sum(apply(copy, change) for change in event["changes"])
        # A snapshot has no cursor before its end, so it is one SQLite transaction.
        if "cursor" in event:
            count += bool(event["changes"])
            copy.execute("INSERT OR IGNORE INTO totals VALUES (?)", (total,))
            copy.execute(
                "REPLACE INTO progress (rowid, cursor, transactions) VALUES (1, ?, ?)", (event["cursor"], count)
            )
            if not event["changes"]:
                copy.commit()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file", help="the SQLite database")
    parser.add_argument("--host", default="127.0.0.1")
    parser.add_argument("--port", type=int, default=9042)
    parser.add_argument("--table", default="bank.accounts")
    args = parser.parse_args()
    copy = sqlite3.connect(args.file)
    copy.executescript(SCHEMA)
    session = Cluster([args.host], port=args.port).connect()
    while True:
        try:
            follow(session, args.table, copy)
        except (Unavailable, OperationTimedOut, NoHostAvailable, ConnectionException) as error:
            print(f"retrying: {error}", file=sys.stderr)
            copy.rollback()
            time.sleep(1)


if __name__ == "__main__":
    main()
