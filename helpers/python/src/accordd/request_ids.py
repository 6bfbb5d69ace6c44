"""Writes that take effect once, however often they are sent."""

import copy
from typing import Any
from uuid import UUID, uuid4

from cassandra.cluster import ResultSet, Session
from cassandra.query import PreparedStatement, SimpleStatement, Statement

from .retries import Deadline, send_write


def execute_once(
    session: Session,
    statement: str | Statement | PreparedStatement,
    values: Any = None,
    *,
    request_id: UUID | None = None,
    timeout_s: float | None = None,
) -> ResultSet:
    """Executes a write under a request id, and repeats it for up to 30 s after a timeout, an overload or a lost node.

    Raises UnknownOutcomeError if the write may have been applied. After any other error, this call has not applied it.
    The default id is a random one. Pass your own to be able to call again, within the nodes' `outcome_retention`.
    `timeout_s` limits the whole call.
    """
    if request_id is None:
        request_id = uuid4()
    if not isinstance(request_id, UUID):
        raise TypeError(f"request_id must be a uuid.UUID, got {type(request_id).__name__}")
    request: Statement
    if isinstance(statement, str):
        request = SimpleStatement(statement)
    elif isinstance(statement, PreparedStatement):
        request = statement.bind(values)
    elif isinstance(statement, Statement):
        request = copy.copy(statement)
    else:
        raise TypeError(f"statement must be a text or a statement of the driver, got {type(statement).__name__}")
    payload = {"accord.request_id": request_id.bytes}
    return send_write(session, request, values, payload, Deadline(timeout_s), f"request {request_id}")
