"""Interactive transactions and snapshots.

    def withdraw(txn: Transaction) -> None:
        balance = txn.execute("SELECT balance FROM bank.accounts WHERE id = 1").one().balance
        txn.execute("UPDATE bank.accounts SET balance = %s WHERE id = 1", [balance - 10])

    transact(session, withdraw)

Only the statements that go through `txn` belong to the transaction. They run without speculative execution.

    with read_only(session) as snapshot:
        total = snapshot.execute("SELECT sum(balance) FROM bank.accounts").one()[0]
"""

import copy
import re
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from cassandra.cluster import ResultSet, Session
from cassandra.query import SimpleStatement

from .errors import is_conflict
from .retries import TRANSIENT, Deadline, Failover, send_write

STATE = "accord.transaction"
SPACE_OR_COMMENT = r"\s|(--|//)[^\r\n]*[\r\n]|/\*([^*]|\*+[^*/])*\*+/"
ENDING = re.compile(rf"({SPACE_OR_COMMENT})*(COMMIT|ROLLBACK)\b", re.IGNORECASE)


def may_run_again(error: BaseException) -> bool:
    return is_conflict(error) or isinstance(error, TRANSIENT)


def without_speculation(statement: Any) -> Any:
    """The driver keeps the payload of whichever response came last, which need not be the one whose rows it returned.

    COMMIT would then check other rows than the body has seen. The driver speculates only on idempotent statements.
    """
    if getattr(statement, "is_idempotent", False):
        statement = copy.copy(statement)
        statement.is_idempotent = False
    return statement


class Transaction:
    """One attempt. After a failed statement it cannot commit."""

    def __init__(self, session: Session, attempt: int = 1, *, timeout_s: float | None = None) -> None:
        self.session = session
        self.deadline = Deadline(timeout_s)
        self.attempt = attempt
        self.state = b""
        self.failure: Exception | None = None
        self.lock = threading.Lock()
        self.execute("START TRANSACTION")

    def execute(self, statement: Any, values: Any = None) -> ResultSet:
        """Takes a text, a prepared statement or a batch. It refuses COMMIT and ROLLBACK."""
        with self.lock:
            if self.failure:
                raise self.failure
            try:
                unbound = getattr(statement, "prepared_statement", statement)
                if ENDING.match(str(getattr(unbound, "query_string", unbound))):
                    raise ValueError("the body cannot end its transaction; return to commit, or raise to roll back")
                result = self._send(without_speculation(statement), values, self._payload())
                state = (result.response_future.custom_payload or {}).get(STATE)
                if not state:
                    raise RuntimeError("the response has no state; a retry policy may have ignored an error")
            except Exception as error:
                self.failure = error
                raise
            self.state = state
            return result

    def _send(self, statement: Any, values: Any, payload: dict[str, bytes]) -> ResultSet:
        self.deadline.check()
        return self.deadline.result(self.session.execute_async(statement, values, custom_payload=payload))

    def _payload(self) -> dict[str, bytes]:
        # The nodes let a transaction go first that has lost several times.
        return {STATE: self.state, "accord.attempt": str(self.attempt).encode(), "accord.no_speculation": b"1"}

    def _end(self) -> Exception | None:
        with self.lock:
            failure = self.failure
            self.failure = RuntimeError("the transaction has ended")
            return failure

    def rollback(self) -> None:
        """Raises a conflict if the reads are no longer valid."""
        failure = self._end()
        if failure and may_run_again(failure):
            raise failure
        # Another policy might ignore an error, which would look like valid reads.
        rollback = SimpleStatement("ROLLBACK", retry_policy=Failover())
        self._send(rollback, None, self._payload() | {"accord.check_reads": b"1"})

    def commit(self) -> None:
        if failure := self._end():
            raise failure
        send_write(self.session, SimpleStatement("COMMIT"), None, self._payload(), self.deadline, "the transaction")


def transact[T](
    session: Session, body: Callable[[Transaction], T], attempts: int = 32, *, timeout_s: float | None = None
) -> T:
    """Runs `body` and commits, unless it raises. Runs it again after a conflict or a transient failure.

    `timeout_s` limits the whole call, but cannot interrupt the body's own code.
    """
    deadline = Deadline(timeout_s)
    attempt = 1
    while True:
        is_worth_repeating = may_run_again
        try:
            txn = Transaction(session, attempt, timeout_s=deadline.left_s())
            try:
                result = body(txn)
            except Exception:
                # The exception may come from rows that never existed together. A conflict then replaces it.
                txn.rollback()
                raise
            if not txn.failure:
                # COMMIT waits for the end of a transient failure by itself.
                is_worth_repeating = is_conflict
            txn.commit()
            return result
        except Exception as error:
            if attempt >= attempts or not is_worth_repeating(error) or not deadline.back_off(attempt):
                raise
        attempt += 1


class Snapshot:
    """A read-only transaction. Its statements may scan, have several pages, and be repeated after an error."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self.state = b""
        self.state = self.execute("START TRANSACTION READ ONLY").response_future.custom_payload[STATE]

    def execute(self, statement: Any, values: Any = None) -> ResultSet:
        result = self.session.execute(without_speculation(statement), values, custom_payload=self._payload())
        if not (result.response_future.custom_payload or {}).get(STATE):
            raise RuntimeError("the response has no state; a retry policy may have ignored an error")
        return result

    def _payload(self) -> dict[str, bytes]:
        return {STATE: self.state, "accord.no_speculation": b"1"}

    def close(self) -> None:
        # The reads are right in any case, and the snapshot expires by itself.
        with suppress(*TRANSIENT):
            self.session.execute("COMMIT", custom_payload=self._payload())


@contextmanager
def read_only(session: Session) -> Iterator[Snapshot]:
    """Opens a snapshot for the block. Fetch all pages inside it."""
    snapshot = Snapshot(session)
    try:
        yield snapshot
    finally:
        snapshot.close()
