"""Checks roles and permissions against expected results. Given both servers, also compares them on drawn statements.

Exit code: 0 if all checks pass, 1 otherwise.
"""

import argparse
import asyncio
import secrets
import sys
from contextlib import AsyncExitStack
from pathlib import Path

from ..node import temporary_node
from ..wire import CASSANDRA_LOGIN, Login, address
from .drawn import compare_sequence
from .matrix import check_matrix
from .scripts import check_scripts
from .server import open_server


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 -m tests.differential.permissions", description=__doc__)
    add = parser.add_argument
    add("--binary", type=Path, help="accordd executable to start as a temporary node")
    add("--cassandra", type=address, help="HOST[:PORT] of a disposable Cassandra node, started with LOGINS=true")
    add("--seed", type=int, default=1, help="determines the drawn statements (default: %(default)s)")
    add("--sequences", type=int, default=20, help="sequences of drawn statements (default: %(default)s)")
    args = parser.parse_args()
    if not (args.binary or args.cassandra):
        parser.error("give --binary, --cassandra or both")
    return args


async def main(args: argparse.Namespace) -> int:
    async with AsyncExitStack() as stack:
        servers = []
        if args.binary:
            login = Login("admin", secrets.token_hex())
            contact = stack.enter_context(temporary_node(args.binary.resolve(), login.password))
            servers.append(await stack.enter_async_context(open_server("accordd", contact, login)))
        if args.cassandra:
            servers.append(await stack.enter_async_context(open_server("cassandra", args.cassandra, CASSANDRA_LOGIN)))
        for server in servers:
            await check_scripts(server)
            await check_matrix(server)
        if args.binary and args.cassandra:
            for number in range(args.sequences):
                await compare_sequence(servers[0], servers[1], f"{args.seed}/{number}")
    for server in servers:
        parts = ", ".join(f"{count} {part}" for part, count in server.checks.items())
        print(f"{server.name}: {server.checks.total()} checks ({parts}), {server.failures} failed")
    return int(any(server.failures for server in servers))


if __name__ == "__main__":
    sys.exit(asyncio.run(main(parse_arguments())))
