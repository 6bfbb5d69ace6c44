"""Tells the errors apart on which a program acts."""

from cassandra import InvalidRequest


class UnknownOutcomeError(Exception):
    """The write may have been applied. After any other error it has not."""


def is_conflict(error: BaseException) -> bool:
    """Whether another transaction has changed what this one had read."""
    return _reason(error).startswith("transaction conflict:")


def is_duplicate(error: BaseException) -> bool:
    """Whether another row has the value in a unique index."""
    return _reason(error).startswith("duplicate value in unique index")


def is_failed_check(error: BaseException) -> bool:
    """Whether the CHECK of a column has refused the write."""
    return _reason(error).startswith("column ") and ", because of CHECK " in _reason(error)


def is_snapshot_lost(error: BaseException) -> bool:
    """Whether a snapshot cannot go on, so that its reads must start again."""
    return _reason(error).startswith("snapshot lost:")


def _reason(error: BaseException) -> str:
    """The node's message, if it has refused a request as invalid."""
    return str(error).partition('message="')[2] if isinstance(error, InvalidRequest) else ""
