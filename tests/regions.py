"""Nodes in the regions `a`, `b` and `c`, as processes behind the links of `accordd dev`."""

import re
from collections.abc import Iterable, Mapping

from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, Session
from cassandra.policies import FallthroughRetryPolicy, HostFilterPolicy, RoundRobinPolicy

from . import launcher
from .launcher import HOST, TIMEOUT_S, wait_until

REGIONS = ("a", "b", "c")


class Regions(launcher.Cluster):
    """`round_trips` has the milliseconds by pair of regions, such as `a:b`. Region `a` has the lowest ids."""

    def __init__(self, box: launcher.Sandbox, sizes: Iterable[int], round_trips: Mapping[str, int]) -> None:
        super().__init__(box, box.reserve_ports(offsets=(-2000, -1000, 0, 1000)) - 2000)
        self.factors = dict(zip(REGIONS, sizes, strict=True))
        self.regions = dict(enumerate((name for name, size in self.factors.items() for _ in range(size)), start=1))
        self.ids = range(1, len(self.regions) + 1)
        self.round_trips = round_trips
        self.envs: dict[int, dict[str, str]] = {}
        regions = ",".join(f"{name}={size}" for name, size in self.factors.items())
        delays = (f"--round-trip={pair}={time}ms" for pair, time in round_trips.items())
        options = (f"--port={self.port}", f"--regions={regions}", *delays, "--links-only")
        box.await_output(box.spawn("dev.log", "dev", *options), "dev.log", "ready; press Ctrl-C to stop\n")

    def address(self, node: int) -> launcher.Address:
        port = self.port + node - 1
        return launcher.Address(HOST, port + 2000, port, port + 1000)

    def config_file(self, node: int) -> str:
        return f"accordd-dev/node-{node}.toml"

    def nodes_in(self, region: str) -> list[int]:
        return [node for node, own in self.regions.items() if own == region]

    def round_trip(self, one: int, other: int) -> int:
        return self.round_trips.get(":".join(sorted([self.regions[one], self.regions[other]])), 0)

    def replication(self) -> str:
        """The option of a keyspace with a replica on every node."""
        return f"WITH replication = { {'class': 'NetworkTopologyStrategy', **self.factors} }"

    def start(self) -> None:
        for node in set(self.ids) - set(self.running):
            self.serve(node, env=self.envs.get(node))
        self.start_nodes()
        self.wait_healthy()

    def by_peer(self, node: int, name: str) -> dict[int, int]:
        found = re.findall(rf'(?m)^{name}{{peer="(\d+)"}} (\d+)$', self.get(node, "/metrics"))
        return {int(peer): int(value) for peer, value in found}

    def await_distances(self) -> None:
        def are_known(node: int) -> bool:
            distances = self.by_peer(node, "accordd_peer_distance_microseconds")
            return all((time > 0) == (self.round_trip(node, peer) > 0) for peer, time in distances.items())

        wait_until("the nodes know their distances", lambda: all(map(are_known, self.ids)))

    def bytes_between_regions(self) -> int:
        sent = {node: self.by_peer(node, "accordd_link_sent_bytes_total") for node in self.ids}
        return sum(count for node in sent for peer, count in sent[node].items() if self.round_trip(node, peer))

    def paths(self, node: int) -> dict[str, int]:
        """The transactions that `node` has applied, by path."""
        found = re.findall(
            r'accordd_transactions_total{outcome="applied",path="(\w+)"} (\d+)', self.get(node, "/metrics")
        )
        return {path: int(count) for path, count in found}

    def connect(self, node: int) -> Session:
        """A session that sends each request once, and only to `node`."""
        port = self.client_port(node)
        only = HostFilterPolicy(RoundRobinPolicy(), lambda host: host.endpoint.port == port)
        profile = ExecutionProfile(only, FallthroughRetryPolicy(), request_timeout=TIMEOUT_S)
        driver = Cluster(
            [(HOST, port)],
            protocol_version=5,
            execution_profiles={EXEC_PROFILE_DEFAULT: profile},
            connect_timeout=TIMEOUT_S,
            control_connection_timeout=TIMEOUT_S,
            schema_metadata_enabled=False,
        )
        self.box.stack.callback(driver.shutdown)
        return driver.connect(wait_for_all_pools=True)
