"""Makes the calls of test_outcomes.py with the Python package."""

import sys

from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, Session
from cassandra.policies import DCAwareRoundRobinPolicy

import accordd

HOUR_S = 3600


def call(session: Session, kind: str, timeout_s: float, text: str) -> str:
    try:
        if kind == "once":
            accordd.execute_once(session, text, timeout_s=timeout_s)
        elif kind == "transact":
            accordd.transact(session, lambda txn: txn.execute(text), timeout_s=timeout_s)
        else:
            next(accordd.Feed(session, text, "now", retry_s=timeout_s))
    except accordd.UnknownOutcomeError as error:
        return f"unknown {error.__cause__!r}"
    except Exception as error:
        if accordd.is_duplicate(error):
            return "duplicate"
        return "check" if accordd.is_failed_check(error) else f"failed {error!r}"
    return "ok"


def main(host: str, port: str, role: str, password: str) -> None:
    profile = ExecutionProfile(DCAwareRoundRobinPolicy("east", used_hosts_per_remote_dc=1), request_timeout=HOUR_S)
    with Cluster(
        [host],
        port=int(port),
        auth_provider=PlainTextAuthProvider(role, password),
        execution_profiles={EXEC_PROFILE_DEFAULT: profile},
        connect_timeout=HOUR_S,
        control_connection_timeout=HOUR_S,
    ) as cluster:
        session = cluster.connect(wait_for_all_pools=True)
        for line in sys.stdin:
            kind, timeout_ms, text = line.rstrip("\n").split("\t")
            print(call(session, kind, int(timeout_ms) / 1000, text), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
