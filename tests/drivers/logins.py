"""Runs one driver's login tests against three nodes, without TLS and with it. Run ./install first.

The tests log in as `app`, which may only read shop.stock. They receive ACCORDD_HOST, ACCORDD_PORT and APP_PASSWORD.
With TLS they also receive APP_CA, and APP_CERT and APP_KEY if the nodes require a client certificate.
"""

import argparse
import os
import subprocess
import sys

from nodes import HOSTS, ROOT, Security, three_nodes
from run import JUNIT, SETTINGS, SUITE_TIMEOUT_S

PASSWORD = "correct horse é"
ROLE = f"CREATE ROLE app WITH LOGIN = true AND PASSWORD = '{PASSWORD}'; GRANT SELECT ON shop.stock TO app;"
COMMANDS = {
    "python": [[sys.executable, "tests/drivers/test_logins.py", "-v"]],
    "java": [[*JUNIT, "drivers.LoginTest"]],
    "gocql": [[f"tests/drivers/go/{version}.test", "-test.v", "-test.run=Login"] for version in ("v1", "v2")],
    "node": [["node", "tests/drivers/node/login.test.mjs"]],
}


def run(binary: str, driver: str, security: Security) -> None:
    print(f"{driver}: {security.name}", flush=True)
    with three_nodes(binary, security, SETTINGS) as nodes:
        nodes.cql((ROOT / "tests/drivers/fixture.cql").read_text() + ROLE)
        environment = {"ACCORDD_HOST": HOSTS[0], "ACCORDD_PORT": str(nodes.port), "APP_PASSWORD": PASSWORD}
        environment |= {f"APP_{name.upper()}": str(path) for name, path in nodes.tls_files.items()}
        for command in COMMANDS[driver]:
            subprocess.run(command, cwd=ROOT, env=os.environ | environment, check=True, timeout=SUITE_TIMEOUT_S)
        nodes.shut_down(*nodes.running)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="path to accordd")
    parser.add_argument("driver", choices=COMMANDS, help="python includes cqlsh")
    arguments = parser.parse_args()
    run(arguments.binary, arguments.driver, Security.LOGINS)
    run(arguments.binary, arguments.driver, Security.TLS)
    if arguments.driver == "python":
        run(arguments.binary, arguments.driver, Security.CLIENT_CERTIFICATES)


if __name__ == "__main__":
    main()
