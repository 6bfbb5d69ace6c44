"""Writes that take effect once, however often they are sent."""

import copy
import time
from typing import Any
from uuid import UUID, uuid4

from cassandra import CoordinationFailure, WriteTimeout
from cassandra.cluster import ResultSet, Session
from cassandra.policies import FallthroughRetryPolicy
from cassandra.protocol import IsBootstrappingErrorMessage, ServerError
from cassandra.query import PreparedStatement, SimpleStatement, Statement

from .interactive import COMMIT_RETRY_S, TRANSIENT, UnknownOutcomeError, back_off

RETRYABLE = (*TRANSIENT, CoordinationFailure, ServerError, WriteTimeout)


class _SkipUnreadyNodes(FallthroughRetryPolicy):  # type: ignore[misc]
    """A retry policy that tries the next node only if this one has not started the request."""

    def on_request_error(self, query: Any, consistency: Any, error: Exception, retry_num: int) -> tuple[int, None]:
        return (self.RETRY_NEXT_HOST if isinstance(error, IsBootstrappingErrorMessage) else self.RETHROW), None


def execute_once(
    session: Session,
    statement: str | Statement | PreparedStatement,
    values: Any = None,
    *,
    request_id: UUID | None = None,
) -> ResultSet:
    """Executes a write under a request id, and repeats it for up to 30 s after a timeout, an overload or a lost node.

    Raises UnknownOutcomeError if the write may have been applied. After any other error, this call has not applied it.
    The default id is a random one. Pass your own to be able to call again, within the nodes' `outcome_retention`.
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
    # A retry or a speculative execution by the driver would hide that an earlier attempt may have been applied.
    request.retry_policy = _SkipUnreadyNodes()
    request.is_idempotent = False
    deadline = time.monotonic() + COMMIT_RETRY_S
    failures = 0
    while True:
        try:
            return session.execute(request, values, custom_payload={"accord.request_id": request_id.bytes})
        except Exception as error:
            is_refused = not isinstance(error, RETRYABLE)
            if is_refused and failures == 0:
                raise
            failures += 1
            back_off(failures)
            if is_refused or time.monotonic() >= deadline:
                raise UnknownOutcomeError(f"request {request_id} may have been applied") from error
