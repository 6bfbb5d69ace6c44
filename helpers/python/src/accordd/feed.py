"""Follows the committed changes of tables that have `cdc = true`."""

import json
from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

from cassandra.cluster import Session
from cassandra.query import SimpleStatement

from .retries import TRANSIENT, Deadline, Failover

QUERY = "SELECT cursor, event FROM accord.feed WHERE tables = %s AND after = %s"


@dataclass(frozen=True)
class FeedEvent:
    """A transaction, a heartbeat, or a part of a snapshot."""

    cursor: str | None
    """Where to resume. Store it with the effects of the event. In a snapshot, only the last event has one."""
    json: str
    """The whole event as one JSON object."""

    def changes(self) -> list[dict[str, Any]]:
        """Parses the changes. A number with a fraction or an exponent becomes a Decimal, so that no digit is lost."""
        changes: list[dict[str, Any]] = json.loads(self.json, parse_float=Decimal)["changes"]
        return changes


class Feed(Iterator[FeedEvent]):
    """An endless iterator of events in serial order, without gaps or repeats. It is for one thread.

    `tables` is a list such as "bank.accounts, shop", and `after` is "oldest", "now", "snapshot" or a cursor.
    The first `next` contacts the cluster. It retries transient errors for `retry_s` seconds, and then raises the last.
    After an error, another `next` continues from the same place.
    """

    def __init__(self, session: Session, tables: str, after: str = "oldest", *, retry_s: float = 30) -> None:
        if not isinstance(tables, str):
            raise TypeError(f"tables must be a text such as 'bank.accounts, shop', got {type(tables).__name__}")
        if not isinstance(after, str):
            raise TypeError(f"after must be 'oldest', 'now', 'snapshot' or a cursor, got {type(after).__name__}")
        if not retry_s >= 0:
            raise ValueError(f"retry_s must be 0 or more, got {retry_s}")
        self._session = session
        self._tables = tables
        self._after = after
        self._retry_s = retry_s
        self._paging_state: bytes | None = None
        self._ready: deque[FeedEvent] = deque()

    def __next__(self) -> FeedEvent:
        """Waits for the next event. A heartbeat comes about once a second."""
        while not self._ready:
            self._fetch_with_retries()
        return self._ready.popleft()

    def _fetch_with_retries(self) -> None:
        deadline = Deadline(self._retry_s)
        failures = 0
        while True:
            try:
                self._fetch()
                return
            except TRANSIENT:
                failures += 1
                if not deadline.back_off(failures):
                    raise

    def _fetch(self) -> None:
        # Another policy might ignore an error, which would look like the last page and restart a snapshot.
        query = SimpleStatement(QUERY, retry_policy=Failover())
        page = self._session.execute(query, (self._tables, self._after), paging_state=self._paging_state)
        for row in page.current_rows:
            cursor, text = (row["cursor"], row["event"]) if isinstance(row, Mapping) else row
            # A node repeats the cursor in a heartbeat if the feed has not advanced.
            if cursor != self._after:
                self._ready.append(FeedEvent(cursor, text))
                self._after = cursor or self._after
        self._paging_state = page.paging_state
