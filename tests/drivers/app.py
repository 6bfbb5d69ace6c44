"""Uses each part of the installed Python package. Started by packages.py with HOST, PORT and an account's id."""

import sys
import uuid

from cassandra.cluster import Cluster

import accordd


def main(host: str, port: str, account: str) -> None:
    get = f"SELECT balance FROM bank.accounts WHERE id = {account}"
    put = f"UPDATE bank.accounts SET balance = %s WHERE id = {account}"
    print("version:", accordd.__version__)
    with Cluster([host], port=int(port), connect_timeout=60, control_connection_timeout=60) as cluster:
        session = cluster.connect()
        feed = accordd.Feed(session, "bank.accounts", "now")
        next(feed)
        request_id = uuid.uuid4()
        for _ in range(2):
            result = accordd.execute_once(session, put + " IF balance = null", [10], request_id=request_id)
            print("applied:", str(result.was_applied).lower())
        with accordd.read_only(session) as snapshot:
            accordd.transact(session, lambda txn: txn.execute(put, [txn.execute(get).one().balance + 1]))
            print("snapshot:", snapshot.execute(get).one().balance)
        while '"balance":11' not in next(feed).json:
            pass
        print("feed: 11")


if __name__ == "__main__":
    main(*sys.argv[1:])
