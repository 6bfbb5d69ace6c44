"""Logs in with the Python driver and with cqlsh. Started by logins.py."""

import os
import ssl
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from cassandra import AuthenticationFailed, Unauthorized
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import Cluster, NoHostAvailable, Session

HOST, PORT, PASSWORD = (os.environ[name] for name in ("ACCORDD_HOST", "ACCORDD_PORT", "APP_PASSWORD"))
CA, CERT, KEY = (os.environ.get(name, "") for name in ("APP_CA", "APP_CERT", "APP_KEY"))
READ = "SELECT units FROM shop.stock WHERE id = 1"
WRITE = "DELETE FROM shop.stock WHERE id = 1"


class PythonDriver(unittest.TestCase):
    def connect(self, login: PlainTextAuthProvider | None, protocol_version: int = 5) -> Session:
        context = ssl.create_default_context(cafile=CA) if CA else None
        if context and CERT:
            context.load_cert_chain(CERT, KEY)
        cluster = Cluster(
            [HOST], port=int(PORT), auth_provider=login, ssl_context=context, protocol_version=protocol_version
        )
        self.addCleanup(cluster.shutdown)
        return cluster.connect(wait_for_all_pools=True)

    def test_every_node_applies_the_permissions_of_the_role(self) -> None:
        for version in (4, 5):
            session = self.connect(PlainTextAuthProvider("app", PASSWORD), version)
            self.assertIn("stock", session.cluster.metadata.keyspaces["shop"].tables)
            read, write = session.prepare(READ), session.prepare(WRITE)
            hosts = session.cluster.metadata.all_hosts()
            for host in hosts:
                with self.assertRaises(Unauthorized):
                    session.execute(write, host=host)
            self.assertEqual([session.execute(read, host=host).one().units for host in hosts], [1000] * 3)

    def test_wrong_or_missing_credentials_are_refused(self) -> None:
        for login in (PlainTextAuthProvider("app", "wrong"), PlainTextAuthProvider("missing", PASSWORD), None):
            with self.assertRaises(NoHostAvailable) as raised:
                self.connect(login)
            self.assertEqual([type(error) for error in raised.exception.errors.values()], [AuthenticationFailed])


class Cqlsh(unittest.TestCase):
    def cqlsh(self, password: str, script: str) -> subprocess.CompletedProcess[str]:
        settings = Path(self.enterContext(tempfile.TemporaryDirectory()), "cqlshrc")
        settings.write_text(f"[ssl]\ncertfile = {CA}\n" + (f"usercert = {CERT}\nuserkey = {KEY}\n" if CERT else ""))
        program = os.environ.get("ACCORDD_CQLSH", str(Path(sys.executable).with_name("cqlsh")))
        options = ["--cqlshrc", str(settings), "-u", "app", "-p", password, *(["--ssl"] if CA else [])]
        return subprocess.run([program, *options, "-e", script, HOST, PORT], capture_output=True, text=True)

    def test_the_permissions_of_the_role_apply(self) -> None:
        result = self.cqlsh(PASSWORD, f"{READ}; LIST ROLES; LIST ALL PERMISSIONS OF app; {WRITE};")
        self.assertIn("Unauthorized", result.stderr)
        for row in ("\n1000\n", "app|False|True|{}|ALL", "app|app|<tableshop.stock>|SELECT"):
            self.assertIn(row, result.stdout.replace(" ", ""))

    def test_a_wrong_password_is_refused(self) -> None:
        result = self.cqlsh("wrong", READ)
        self.assertNotEqual(result.returncode, 0)
        self.assertIn("Bad credentials", result.stderr)


if __name__ == "__main__":
    unittest.main()
