"""Tests the contents of the Debian package, without installing it."""

import os
import shutil
import subprocess
import unittest
from pathlib import Path

from .support import OperationsTest

ROOT = Path(__file__).resolve().parents[2]
NOBODY = 65534


@unittest.skipUnless(shutil.which("dpkg-shlibdeps"), "needs dpkg-dev")
class PackageTest(OperationsTest):
    def test_the_package_has_a_working_program_a_unit_pages_and_completions(self) -> None:
        def output(*command: str | Path, user: int | None = None) -> str:
            return subprocess.check_output(command, text=True, cwd=self.box.dir, env=environment, user=user)

        environment = {**os.environ, "ACCORDD_BINARY": self.box.binary}
        package = output(ROOT / "packaging/build-deb", "out").strip()
        self.assertRegex(output("dpkg-deb", "--field", package, "Depends"), "adduser, libc6")
        output("dpkg-deb", "--extract", package, "root")
        self.assertIn("ExecStart=/usr/bin/accordd serve", self.box.read("root/lib/systemd/system/accordd.service"))
        self.assertIn("pace", output("gzip", "-dc", "root/usr/share/man/man1/accordd-backup-create.1.gz"))
        complete = "COMP_WORDS=(accordd backup re); COMP_CWORD=2; _accordd accordd re backup; echo ${COMPREPLY[*]}"
        self.assertEqual(
            output("bash", "-c", f". root/usr/share/bash-completion/completions/accordd; {complete}"), "restore\n"
        )

        self.box.dir.chmod(0o755)
        demo = output(
            "root/usr/bin/accordd",
            "demo",
            "--duration=1s",
            "--customers=20",
            user=NOBODY if os.geteuid() == 0 else None,
        )
        self.assertTrue(demo.endswith("no money was made or lost\n"), demo)
