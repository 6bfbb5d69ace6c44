"""Transfers money between two accounts exactly once. Usage: transfer.py [HOST:PORT]

When a connection breaks, the driver resends the request to another node, although the first node
may have committed it. This example is safe because every attempt carries the same request id:
accordd applies the first attempt and returns its result to the others.
"""

import sys
import time
import uuid

from cassandra import OperationTimedOut, RequestExecutionException
from cassandra.cluster import Cluster, NoHostAvailable, Session
from cassandra.query import BoundStatement

TRANSFER = """
    BEGIN TRANSACTION
      LET payer = (SELECT balance FROM example.accounts WHERE id = ?);
      LET payee = (SELECT balance FROM example.accounts WHERE id = ?);
      IF payer.balance >= ? AND payee.balance IS NOT NULL THEN
        UPDATE example.accounts SET balance -= ? WHERE id = ?;
        UPDATE example.accounts SET balance += ? WHERE id = ?;
      END IF
    COMMIT TRANSACTION"""
# All attempts must end within 10 minutes, after which the request id expires.
ATTEMPTS = 5


def execute_once(session: Session, statement: BoundStatement, request_id: uuid.UUID) -> None:
    for attempt in range(1, ATTEMPTS + 1):
        try:
            session.execute(statement, custom_payload={"accord.request_id": request_id.bytes}, timeout=15)
            return
        except NoHostAvailable, OperationTimedOut, RequestExecutionException:
            if attempt == ATTEMPTS:
                raise
            time.sleep(attempt)


def main(contact: str = "127.0.0.1:9042") -> None:
    host, port = contact.rsplit(":", 1)
    with Cluster([host], port=int(port)) as cluster:
        session = cluster.connect()
        # IF NOT EXISTS makes the setup statements safe to resend.
        session.execute(
            "CREATE KEYSPACE IF NOT EXISTS example"
            " WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}"
        )
        session.execute("CREATE TABLE IF NOT EXISTS example.accounts (id uuid PRIMARY KEY, balance bigint)")
        payer, payee, amount = uuid.uuid4(), uuid.uuid4(), 10
        for account in (payer, payee):
            session.execute("INSERT INTO example.accounts (id, balance) VALUES (%s, 100) IF NOT EXISTS", [account])

        transfer = session.prepare(TRANSFER).bind([payer, payee, amount, amount, payer, amount, payee])
        request_id = uuid.uuid4()
        execute_once(session, transfer, request_id)
        execute_once(session, transfer, request_id)  # A duplicate changes nothing.

        for account in (payer, payee):
            row = session.execute("SELECT balance FROM example.accounts WHERE id = %s", [account]).one()
            print("balance:", row.balance)


if __name__ == "__main__":
    main(*sys.argv[1:])
