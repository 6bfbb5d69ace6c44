"""Nodes that know each other only by DNS name, while their addresses change."""

from functools import partial

from cassandra.cluster import Session

from ..launcher import Address, Cluster, Sandbox, wait_until
from ..operations.support import OperationsTest
from .clients import Rows, connect, endpoints
from .network import Host, Network, isolated

NODES = (1, 2, 3)
LISTEN = (
    '[auth]\nallow_anonymous = true\n[metrics]\naddress = "0.0.0.0"\n'
    '[client_port]\nlisten = "0.0.0.0:9042"\n[peer_port]\nlisten = "0.0.0.0:7000"'
)


class NamedNodes(Cluster):
    def __init__(self, box: Sandbox, write_timeout: str) -> None:
        """Starts the nodes. Their names do not resolve yet."""
        super().__init__(box, 7000)
        self.network = Network(box)
        self.hosts = {node: Host(self.network) for node in NODES}
        (box.dir / "cluster.toml").write_text(self.config_text(NODES, f'{LISTEN}\nwrite_timeout = "{write_timeout}"'))
        box.run("keygen", "--config=cluster.toml")
        for node in NODES:
            self.start(node)

    def address(self, node: int) -> Address:
        return Address(self.hosts[node].address, 7000, 9042, 10042)

    def entry(self, node: int) -> str:
        return f'[[cluster.nodes]]\nid = {node}\npeer_addr = "node-{node}.test:7000"\n'

    def start(self, node: int) -> None:
        command = (self.hosts[node].enter, self.box.binary, "serve", "--config=cluster.toml", f"--node={node}")
        self.running[node] = self.box.spawn(self.log_file(node), *command, program="nsenter", append=True)

    def register(self) -> None:
        self.network.names.update({f"node-{node}.test": [host.address] for node, host in self.hosts.items()})

    def await_driver(self, session: Session) -> Session:
        wanted = {self.contact(node) for node in NODES}
        wait_until(f"the driver is connected to {wanted}", lambda: endpoints(session) == wanted)
        return session

    def session(self, node: int) -> Session:
        self.start_nodes()
        return self.await_driver(connect(self.box, self.hosts[node].address))


class AddressTest(OperationsTest):
    @isolated
    def test_nodes_wait_for_their_names_and_each_returns_at_a_new_address(self) -> None:
        # No timeout ends the connections to an old address.
        nodes = NamedNodes(self.box, write_timeout="1h")
        for node in NODES:
            self.box.await_output(nodes.running[node], nodes.log_file(node), "cannot resolve the client address")
        health = ("health", f"--address={nodes.hosts[1].address}:10042")
        wait_until("node 1 answers", lambda: "no answer" not in self.box.attempt(*health).stderr)
        self.assert_fails(1, "not ready: .*admit", *health)
        nodes.register()
        rows = Rows(nodes.session(1))
        self.assertEqual(self.box.run(*health), "ready\n")

        for node in NODES:
            # This driver must hear of the new address from another node.
            session = nodes.session(node % 3 + 1)
            nodes.hosts[node].unplug()
            nodes.kill(node)
            nodes.hosts[node] = Host(nodes.network)
            nodes.start(node)
            nodes.register()
            nodes.start_nodes()
            rows.add_and_check(nodes.await_driver(session))

    @isolated
    def test_nodes_swap_addresses_and_a_running_node_is_renumbered(self) -> None:
        nodes = NamedNodes(self.box, write_timeout="3s")
        nodes.register()
        rows = Rows(nodes.session(1))

        # At first each name leads to the wrong node, and one of them to the dialler itself.
        nodes.kill(*NODES)
        nodes.hosts = {node: nodes.hosts[node % 3 + 1] for node in NODES}
        for node in NODES:
            nodes.start(node)
        for node in NODES:
            self.box.await_output(nodes.running[node], nodes.log_file(node), " refused: ")
        nodes.register()
        rows.add_and_check(nodes.session(1))

        def links_to_node_3(node: int) -> int:
            return nodes.log(node).count("link up peer=3")

        before = {node: links_to_node_3(node) for node in (1, 2)}
        nodes.hosts[3].unplug()
        nodes.hosts[3].plug()
        # The dead address stays first in the record.
        nodes.network.names["node-3.test"].append(nodes.hosts[3].address)
        for node in before:
            nodes.wait_for_node(node, "finds node 3", partial(lambda of: links_to_node_3(of) > before[of], node))
        nodes.register()
        rows.add_and_check(nodes.session(1))
