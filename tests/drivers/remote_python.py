"""Sends the requests of remote.py with the Python driver."""

import os
import sys
from functools import cache, partial

from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile
from cassandra.policies import ConstantSpeculativeExecutionPolicy
from cassandra.query import SimpleStatement


def answer(number: str, result: object) -> None:
    error = repr(result) if isinstance(result, Exception) else ""
    os.write(sys.stdout.fileno(), f"{number}\t{error}\n".encode())


def main(host: str, port: str, delay_ms: str) -> None:
    speculation = ConstantSpeculativeExecutionPolicy(int(delay_ms) / 1000, 2)
    profiles = {EXEC_PROFILE_DEFAULT: ExecutionProfile(speculative_execution_policy=speculation, request_timeout=180)}
    with Cluster(
        [host], port=int(port), execution_profiles=profiles, connect_timeout=180, control_connection_timeout=180
    ) as cluster:
        session = cluster.connect("k", wait_for_all_pools=True)
        prepare = cache(session.prepare)
        for line in sys.stdin:
            number, timeout_ms, idempotent, text, *values = line.rstrip("\n").split("\t")
            statement = prepare(text).bind(list(map(int, values))) if values else SimpleStatement(text)
            statement.is_idempotent = idempotent == "true"
            future = session.execute_async(statement, timeout=int(timeout_ms) / 1000)
            future.add_callbacks(partial(answer, number), partial(answer, number))


if __name__ == "__main__":
    main(*sys.argv[1:])
