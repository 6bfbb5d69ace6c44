"""Three nodes of accordd, and the Python driver with its defaults."""

import json
from collections.abc import Iterator
from contextlib import contextmanager

from cassandra.cluster import Cluster as Driver
from cassandra.concurrent import execute_concurrent_with_args

from tests.containers.network import Host, Network
from tests.launcher import Address, Cluster, Sandbox, replication
from tests.slow_disk import SlowDisk

from .load import COLD_KEYS, HOT_KEYS, Request
from .subject import NODES, Subject

# The cold rows exceed the memory for rows, so that reads reach the disk.
SETTINGS = '[rows]\nmemory_max = "16MiB"\n[metrics]\naddress = "0.0.0.0"\n[auth]\nallow_anonymous = true'
ROW_BYTES = 1000
ROWS_PER_BATCH = 100
# The driver sends unprepared statements to each node in turn.
STATEMENTS = {
    "hot": "BEGIN TRANSACTION UPDATE sick.hot SET n += 1 WHERE k = {}; COMMIT TRANSACTION",
    "read": "SELECT n FROM sick.cold WHERE k = {}",
    "write": "UPDATE sick.cold SET n = 1 WHERE k = {}",
}


def problems_of(cluster: Cluster) -> list[str]:
    """The problems that `accordd status` prints."""
    done = cluster.box.attempt("status", "--config=cluster.toml", "--json")
    return list(json.loads(done.stdout)["problems"]) if done.stdout else [done.stderr.strip()]


class OnHosts(Cluster):
    def __init__(self, box: Sandbox, hosts: dict[int, Host]) -> None:
        super().__init__(box)
        self.hosts = hosts

    def address(self, node: int) -> Address:
        return Address(self.hosts[node].address, 7000, 9042, 10042)


class Accordd(Subject):
    name = "accordd"

    def __init__(self, network: Network) -> None:
        super().__init__(network)
        self.cluster = OnHosts(self.box, self.hosts)
        self.running = self.cluster.running
        self.disks = {node: SlowDisk(self.box.dir / f"disk-{node}") for node in NODES}
        self.node_at = {host.address: node for node, host in self.hosts.items()}
        (self.box.dir / "cluster.toml").write_text(self.cluster.config_text(NODES, SETTINGS))
        self.box.run("keygen", "--config=cluster.toml")
        for node in NODES:
            self.serve(node)
        self.wait_healthy()
        with self.client():
            self.session.execute(f"CREATE KEYSPACE sick {replication(3)}")
            for table in ("hot", "cold"):
                columns = "k int PRIMARY KEY, n int, filler blob"
                self.session.execute(f"CREATE TABLE sick.{table} ({columns}) WITH transactional_mode = 'full'")
            for key in range(HOT_KEYS):
                self.session.execute(f"INSERT INTO sick.hot (k, n) VALUES ({key}, 0)")

    def load_cold_rows(self) -> None:
        with self.client():
            update = self.session.prepare("UPDATE sick.cold SET n = 0, filler = ? WHERE k IN ?")
            starts = range(0, COLD_KEYS, ROWS_PER_BATCH)
            batches = ((bytes(ROW_BYTES), range(start, start + ROWS_PER_BATCH)) for start in starts)
            execute_concurrent_with_args(self.session, update, batches, concurrency=2)

    def serve(self, node: int) -> None:
        command = (self.hosts[node].enter, self.box.binary, "serve", "--config=cluster.toml", f"--node={node}")
        log = self.cluster.log_file(node)
        self.running[node] = self.box.spawn(log, *command, program="nsenter", env=self.disks[node].env, append=True)

    def wait_healthy(self) -> None:
        self.cluster.start_nodes()
        self.cluster.wait_healthy()

    def by_rank(self) -> list[int]:
        return list(NODES)

    @contextmanager
    def client(self) -> Iterator[None]:
        with Driver(list(self.node_at)) as driver:
            self.session = driver.connect(wait_for_all_pools=True)
            yield

    def send(self, request: Request, node: int | None = None) -> None:
        host = self.session.cluster.metadata.get_host(self.hosts[node].address) if node else None
        future = self.session.execute_async(STATEMENTS[request.kind].format(request.key), host=host)

        def end(error: str | None) -> None:
            request.end(tuple(self.node_at[tried.address] for tried in future.attempted_hosts), error)

        future.add_callbacks(lambda _rows: end(None), lambda error: end(repr(error)))
