"""Starts a temporary one-node accordd cluster."""

import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

START_TIMEOUT_SECONDS = 120
CONFIG = """
[node]
data_dir = "data"

[cluster]
name = "differential"
null_inequality = "cassandra"
id = "d1ff0000000000000000000000000001"
nodes = [{{ id = 1, peer_addr = "127.0.0.1:{peer_port}", client_addr = "127.0.0.1:{client_port}" }}]

[metrics]
address = ""

[journal]
sync = "periodic"

[security]
identity_file = "keys/node-{{id}}.identity"
key_file = "keys/node-{{id}}.key"
ecdh_key_file = "keys/node-{{id}}.ecdh.key"
admin_public_file = "keys/admin.public"
"""
AUTH = """
[auth]
enabled = true
hash_cost = 4
superuser_password_file = "admin.password"
"""


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def temporary_node(binary: Path, admin_password: str = "") -> Iterator[str]:
    """Yields the node's client address. The node and its data are removed afterwards. A password turns logins on."""
    with socket.create_server(("127.0.0.1", 0)) as peer, socket.create_server(("127.0.0.1", 0)) as client:
        peer_port, client_port = peer.getsockname()[1], client.getsockname()[1]
    with tempfile.TemporaryDirectory(prefix="accordd-differential-") as directory:
        config, log = Path(directory, "node.toml"), Path(directory, "node.log")
        text = CONFIG.format(peer_port=peer_port, client_port=client_port)
        if admin_password:
            password_file = Path(directory, "admin.password")
            password_file.touch(0o600)
            password_file.write_text(admin_password)
            text += AUTH
        config.write_text(text)
        subprocess.run([binary, "keygen", "--config", config], check=True, stdout=subprocess.DEVNULL)
        with log.open("w") as output:
            node = subprocess.Popen([binary, "serve", "--config", config, "--node", "1"], stdout=output, stderr=output)
        try:
            deadline = time.monotonic() + START_TIMEOUT_SECONDS
            while not is_listening(client_port):
                if node.poll() is not None or time.monotonic() > deadline:
                    raise ChildProcessError(f"{binary} did not open its client port")
                time.sleep(0.1)
            yield f"127.0.0.1:{client_port}"
        except Exception as error:
            error.add_note(f"end of accordd's log:\n{log.read_text()[-2000:]}")
            raise
        finally:
            node.kill()
            node.wait()
