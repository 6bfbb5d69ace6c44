"""Sends a request again, and keeps track of whether it may have been applied."""

import math
import random
import threading
import time
from typing import Any

from cassandra import (
    CoordinationFailure,
    FunctionFailure,
    OperationTimedOut,
    ReadTimeout,
    RequestValidationException,
    Unavailable,
    WriteTimeout,
    protocol,
)
from cassandra.cluster import NoHostAvailable, ResponseFuture, ResultSet, Session
from cassandra.connection import ConnectionException
from cassandra.policies import FallthroughRetryPolicy
from cassandra.protocol import IsBootstrappingErrorMessage, OverloadedErrorMessage, ServerError
from cassandra.query import Statement

from .errors import UnknownOutcomeError, is_conflict

# It must stay well below the nodes' outcome_retention, after which a write would execute again.
RESEND_S = 30
# The node has not applied the request, which may succeed later or on another node.
DECLINED = (IsBootstrappingErrorMessage, OverloadedErrorMessage, Unavailable)
# The request was not applied, and would fail again.
REFUSED = (FunctionFailure, RequestValidationException, protocol.RequestValidationException, protocol.ProtocolException)
TRANSIENT = (*DECLINED, ConnectionException, NoHostAvailable, OperationTimedOut, ReadTimeout)
RESENT = (*TRANSIENT, CoordinationFailure, ServerError, WriteTimeout)


class Failover(FallthroughRetryPolicy):  # type: ignore[misc]
    """The retry policy of one request that is safe to repeat. It tries each node that the driver offers.

    The session's policy might ignore an error, or hide that a node may have applied the request.
    """

    may_be_applied = False

    def on_unavailable(self, *args: Any, **kwargs: Any) -> tuple[int, None]:
        return self.RETRY_NEXT_HOST, None

    def on_request_error(self, query: Any, consistency: Any, error: Exception, retry_num: int) -> tuple[int, None]:
        self.may_be_applied |= not isinstance(error, DECLINED)
        return self.RETRY_NEXT_HOST, None


class Deadline:
    """The end of a call, `timeout_s` seconds from now. With None, the call has no end."""

    def __init__(self, timeout_s: float | None) -> None:
        if timeout_s is not None and not timeout_s >= 0:
            raise ValueError(f"a timeout must be 0 s or more, got {timeout_s}")
        self._end = time.monotonic() + (math.inf if timeout_s is None else timeout_s)

    def left_s(self) -> float:
        return max(0, self._end - time.monotonic())

    def check(self) -> None:
        if not self.left_s():
            raise OperationTimedOut("the deadline has passed")

    def result(self, future: ResponseFuture) -> ResultSet:
        """Waits until the driver's own timeout or this deadline, whichever comes first."""
        done = threading.Event()
        future.add_callbacks(lambda _: done.set(), lambda _: done.set())
        if not done.wait(min(self.left_s(), threading.TIMEOUT_MAX)):
            raise OperationTimedOut("the deadline has passed")
        return future.result()

    def back_off(self, failures: int) -> bool:
        """Pauses for up to about a second. Returns False at once if no time would be left after that."""
        pause_s = random.uniform(0, 2 ** min(failures, 10) / 1000)
        if pause_s >= self.left_s():
            return False
        time.sleep(pause_s)
        return True


def send_write(
    session: Session, write: Statement, values: Any, payload: dict[str, bytes], deadline: Deadline, name: str
) -> ResultSet:
    """Sends a write whose payload has an id, until its outcome is known or the time is up. It changes `write`."""
    write.retry_policy = policy = Failover()
    # The driver would not report the errors of a speculative execution.
    write.is_idempotent = False
    deadline.check()
    resends = Deadline(min(deadline.left_s(), RESEND_S))
    failures = 0
    while True:
        future = None
        try:
            future = session.execute_async(write, values, custom_payload=payload)
            return deadline.result(future)
        except Exception as error:
            # Of the refusals, only a conflict is stored under the id, and so also holds for the earlier attempts.
            if is_conflict(error):
                raise
            # The policy has seen the errors that NoHostAvailable lists, apart from those of unsent requests.
            if future is not None and not isinstance(error, (*REFUSED, NoHostAvailable)):
                policy.may_be_applied = True
            failures += 1
            if isinstance(error, RESENT) and resends.back_off(failures):
                continue
            if policy.may_be_applied:
                raise UnknownOutcomeError(f"{name} may have been applied") from error
            raise
