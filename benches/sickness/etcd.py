"""Three members of etcd with its default timers, and a client of its JSON gateway."""

import json
from base64 import b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPConnection, HTTPException
from itertools import cycle
from typing import Any

from tests.containers.network import Network
from tests.launcher import wait_until

from .load import RATE, Request
from .subject import NODES, Subject

CLIENT_PORT = 2379
PEER_PORT = 2380
# That of the Python driver for Cassandra.
TIMEOUT_S = 10


class Etcd(Subject):
    name = "etcd"

    def __init__(self, network: Network) -> None:
        super().__init__(network)
        self.turns = cycle(NODES)
        for node in NODES:
            self.serve(node)
        self.wait_healthy()

    def serve(self, node: int) -> None:
        url = f"http://{self.hosts[node].address}"
        members = ",".join(f"etcd-{it}=http://{host.address}:{PEER_PORT}" for it, host in self.hosts.items())
        options = [f"--name=etcd-{node}", f"--data-dir=etcd-{node}", f"--initial-cluster={members}"]
        options += [f"--{role}-peer-urls={url}:{PEER_PORT}" for role in ("listen", "initial-advertise")]
        options += [f"--{role}-client-urls={url}:{CLIENT_PORT}" for role in ("listen", "advertise")]
        command = (self.hosts[node].enter, "etcd", *options)
        self.running[node] = self.box.spawn(f"etcd-{node}.log", *command, program="nsenter", append=True)

    def call(self, node: int, method: str, timeout: float = TIMEOUT_S, **fields: str) -> Any:
        body = json.dumps({name: b64encode(value.encode()).decode() for name, value in fields.items()})
        with closing(HTTPConnection(self.hosts[node].address, CLIENT_PORT, timeout=timeout)) as connection:
            connection.request("POST", f"/v3/{method}", body)
            response = connection.getresponse()
            if response.status != 200:
                raise OSError(response.read().decode())
            return json.load(response)

    def wait_healthy(self) -> None:
        for node in NODES:
            wait_until(f"etcd {node} takes writes", partial(self.call, node, "kv/put", 0.5, key="probe", value="1"))

    def by_rank(self) -> list[int]:
        def is_follower(node: int) -> bool:
            status = self.call(node, "maintenance/status")
            return bool(status.get("leader") != status["header"]["member_id"])

        return sorted(NODES, key=is_follower)

    @contextmanager
    def client(self) -> Iterator[None]:
        with ThreadPoolExecutor(RATE * TIMEOUT_S) as self.pool:
            yield

    def send(self, request: Request, node: int | None = None) -> None:
        self.pool.submit(self.execute, request, node or next(self.turns))

    def execute(self, request: Request, node: int) -> None:
        # Like a driver, the client avoids a member that has exited.
        if node not in self.running:
            node = node % len(NODES) + 1
        key = f"{'hot' if request.kind == 'hot' else 'cold'}/{request.key}"
        try:
            if request.kind == "read":
                self.call(node, "kv/range", key=key)
            else:
                self.call(node, "kv/put", key=key, value="1")
            request.end((node,), None)
        except (OSError, HTTPException) as error:
            request.end((node,), repr(error))
