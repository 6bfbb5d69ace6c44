"""Hosts in network namespaces, on a bridge with a DNS server. Nothing in it has a route to the machine's network."""

import os
import select
import socket
import struct
import subprocess
import sys
import threading
import unittest
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import wraps
from ipaddress import ip_address
from itertools import count
from socketserver import BaseRequestHandler, BaseServer, ThreadingTCPServer, UDPServer

from ..launcher import HOST, ROOT, Sandbox

# The test's own address, and that of the DNS server.
GATEWAY = "192.0.2.1"
IPV6_PREFIX = "2001:db8::"
OUTER_NAMESPACE = "ACCORDD_OUTER_NAMESPACE"


def is_isolated() -> bool:
    return os.environ.get(OUTER_NAMESPACE) not in (None, os.readlink("/proc/self/ns/net"))


def isolated[Case: unittest.TestCase](test: Callable[[Case], None]) -> Callable[[Case], None]:
    """Runs a test in a new process, which has a network and mounts of its own."""

    @wraps(test)
    def run(case: Case) -> None:
        if is_isolated():
            test(case)
            return
        as_root = [] if os.geteuid() == 0 else ["--map-root-user"]
        command = ["unshare", "--net", "--mount", *as_root, sys.executable, "-m", "unittest", case.id()]
        env = os.environ | {OUTER_NAMESPACE: os.readlink("/proc/self/ns/net")}
        case.assertEqual(subprocess.run(command, cwd=ROOT, env=env).returncode, 0, "it failed in its namespace")

    return run


def dns_answer(query: bytes, names: dict[str, list[str]]) -> bytes:
    labels = []
    at = 12
    while length := query[at]:
        labels.append(query[at + 1 : at + 1 + length].decode())
        at += 1 + length
    known = names.get(".".join(labels))
    kind = int.from_bytes(query[at + 1 : at + 3])
    # The types A and AAAA.
    version = {1: 4, 28: 6}.get(kind)
    addresses = [address.packed for address in map(ip_address, known or []) if address.version == version]
    no_error, no_such_name = 0x8580, 0x8583
    header = query[:2] + struct.pack("!5H", no_error if known else no_such_name, 1, len(addresses), 0, 0)
    # Each record points to the question's name, and has its type, class IN and a TTL of zero.
    records = [struct.pack("!3HIH", 0xC00C, kind, 1, 0, len(address)) + address for address in addresses]
    return header + query[12 : at + 5] + b"".join(records)


class Network:
    """`names` holds the DNS records. With `is_ipv6`, the hosts are known by their IPv6 addresses."""

    def __init__(self, box: Sandbox, is_ipv6: bool = False) -> None:
        assert is_isolated(), "mark the test as @isolated"
        self.box = box
        self.names: dict[str, list[str]] = {}
        self.is_ipv6 = is_ipv6
        self.gateway = f"{IPV6_PREFIX}1" if is_ipv6 else GATEWAY
        self.numbers = count(10)
        self.ip("link set lo up", "link add hub address 02:00:00:00:00:01 type bridge", "link set hub up")
        self.ip(f"address add {GATEWAY}/24 dev hub")
        if is_ipv6:
            self.ip(f"address add {self.gateway}/64 dev hub nodad")
        for name, text in {"resolv.conf": f"nameserver {GATEWAY}\n", "nsswitch.conf": "hosts: files dns\n"}.items():
            (box.dir / name).write_text(text)
            box.run("--bind", name, f"/etc/{name}", program="mount")
        names = self.names

        class Resolver(BaseRequestHandler):
            def handle(self) -> None:
                query, server = self.request
                server.sendto(dns_answer(query, names), self.client_address)

        serve(box.stack, UDPServer((GATEWAY, 53), Resolver))

    def ip(self, *commands: str) -> None:
        self.box.run("-batch", "-", program="ip", stdin="\n".join(commands))

    def publish(self, port: int, name: str, target_port: int) -> None:
        """Forwards a port of the loopback address to a host, as a container runtime does."""

        class Forwarder(BaseRequestHandler):
            def handle(self) -> None:
                with suppress(OSError), socket.create_connection((name, target_port)) as target:
                    other = {self.request: target, target: self.request}
                    while True:
                        for source in select.select(list(other), [], [])[0]:
                            if not (data := source.recv(1 << 16)):
                                return
                            other[source].sendall(data)

        server = ThreadingTCPServer((HOST, port), Forwarder)
        server.daemon_threads = True
        serve(self.box.stack, server)


def serve(stack: ExitStack, server: BaseServer) -> None:
    stack.enter_context(server)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stack.callback(server.shutdown)


class Host:
    """A network namespace on the bridge. `nsenter` with the option `enter` runs a program in it."""

    def __init__(self, network: Network) -> None:
        self.network = network
        holder = network.box.pipe("--net", "sh", "-c", "echo created && exec sleep infinity", program="unshare")
        assert holder.stdout and holder.stdout.readline() == "created\n"
        self.pid = holder.pid
        self.enter = f"--net=/proc/{holder.pid}/ns/net"
        self.plug()

    def plug(self) -> None:
        """Connects the host, with an address that no host has had."""
        number = next(self.network.numbers)
        self.address = f"192.0.2.{number}"
        self.cable = f"veth{number}"
        self.network.ip(f"link add {self.cable} up master hub type veth peer name eth0 netns {self.pid}")
        commands = f"link set lo up\naddress add {self.address}/24 dev eth0\nlink set eth0 up"
        if self.network.is_ipv6:
            self.address = f"{IPV6_PREFIX}{number}"
            commands += f"\naddress add {self.address}/64 dev eth0 nodad"
        self.network.box.run(self.enter, "ip", "-batch", "-", program="nsenter", stdin=commands)

    def unplug(self) -> None:
        """The address vanishes, and no connection to it is closed."""
        self.network.ip(f"link delete {self.cable}")
