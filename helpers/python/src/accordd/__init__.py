"""Interactive transactions, snapshots, request ids and the feed of accordd, for the Cassandra driver."""

from .errors import UnknownOutcomeError, is_conflict, is_duplicate, is_failed_check, is_snapshot_lost
from .feed import Feed, FeedEvent
from .interactive import Snapshot, Transaction, read_only, transact
from .request_ids import execute_once

__version__ = "0.7.0"

__all__ = [
    "Feed",
    "FeedEvent",
    "Snapshot",
    "Transaction",
    "UnknownOutcomeError",
    "execute_once",
    "is_conflict",
    "is_duplicate",
    "is_failed_check",
    "is_snapshot_lost",
    "read_only",
    "transact",
]
