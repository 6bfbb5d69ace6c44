"""Tests the contents of the Debian package, without installing it."""

import filecmp
import os
import re
import shutil
import subprocess
import tomllib
import unittest
from pathlib import Path

from .support import OperationsTest

ROOT = Path(__file__).resolve().parents[2]
NOBODY = 65534
# Besides the man pages and the manual.
FILES = {
    "lib/systemd/system/accordd-backup.service",
    "lib/systemd/system/accordd.service",
    "usr/bin/accordd",
    "usr/share/accordd/alerts.yml",
    "usr/share/accordd/backup.env",
    "usr/share/accordd/dashboard.json",
    "usr/share/accordd/reference.toml",
    "usr/share/bash-completion/completions/accordd",
    "usr/share/doc/accordd/CHANGELOG.md",
    "usr/share/doc/accordd/CONTRIBUTING.md",
    "usr/share/doc/accordd/LICENSE",
    "usr/share/doc/accordd/SECURITY.md",
    "usr/share/doc/accordd/README.md",
    "usr/share/doc/accordd/copyright",
    "usr/share/fish/vendor_completions.d/accordd.fish",
    "usr/share/zsh/vendor-completions/_accordd",
}


def files(directory: Path) -> set[str]:
    return {str(path.relative_to(directory)) for path in directory.rglob("*") if path.is_file()}


def manual() -> set[str]:
    """The pages of the manual, and every file that their links lead to."""
    found: set[Path] = set()
    pending = [ROOT / "README.md", *(ROOT / "docs" / page for page in files(ROOT / "docs"))]
    while pending:
        file = pending.pop().resolve()
        if file not in found and file.suffix == ".md":
            pending += [file.parent / link for link in re.findall(r"]\(([^):#]+)[)#]", file.read_text())]
        found.add(file)
    return {f"usr/share/doc/accordd/{file.relative_to(ROOT)}" for file in found}


class AssetsTest(unittest.TestCase):
    def test_the_package_lists_every_file_that_its_manual_links_to(self) -> None:
        assets = tomllib.loads((ROOT / "Cargo.toml").read_text())["package"]["metadata"]["deb"]["assets"]
        listed = set()
        for source, folder, _ in assets:
            tree = source.removesuffix("/**/*")
            names = files(ROOT / tree) if tree != source else {Path(source).name}
            listed |= {folder + name for name in names} if folder.endswith("/") else {folder}
        self.assertEqual(manual() - listed, set(), "add these to the assets in Cargo.toml")
        documents = {name for name in listed if name.startswith("usr/share/doc/")}
        self.assertEqual(documents - manual() - FILES, set(), "no page links to these assets in Cargo.toml")


@unittest.skipUnless(shutil.which("dpkg-shlibdeps"), "needs dpkg-dev")
class PackageTest(OperationsTest):
    def test_the_package_has_a_working_program_a_unit_pages_and_completions(self) -> None:
        def output(*command: str | Path, user: int | None = None) -> str:
            return subprocess.check_output(command, text=True, cwd=self.box.dir, env=environment, user=user)

        environment = {**os.environ, "ACCORDD_BINARY": self.box.binary, "DEBEMAIL": "A Packager <a@example.org>"}
        package = output(ROOT / "packaging/build-deb", "out").strip()
        version = self.box.run("--version").split()[1]
        self.assertEqual(package, f"out/accordd_{version}_{output('dpkg', '--print-architecture').strip()}.deb")
        self.assertRegex(output("dpkg-deb", "--field", package, "Depends"), "adduser, libc6")
        fields = {"Package": "accordd", "Version": version, "Maintainer": environment["DEBEMAIL"]}
        for field, value in (fields | {"Section": "database", "Recommends": "ca-certificates"}).items():
            self.assertEqual(output("dpkg-deb", "--field", package, field).strip(), value)

        output("dpkg-deb", "--control", package, "control")
        for script in ("postinst", "prerm"):
            self.assertEqual(self.box.read(f"control/{script}"), (ROOT / "packaging/debian" / script).read_text())
            self.assertTrue(os.access(self.box.dir / "control" / script, os.X_OK), script)

        output("dpkg-deb", "--extract", package, "root")
        self.box.run("man-pages", "man")
        pages = {f"usr/share/man/man1/{page}.gz" for page in files(self.box.dir / "man")}
        self.assertEqual(files(self.box.dir / "root"), FILES | pages | manual())
        self.assertTrue(filecmp.cmp(self.box.binary, self.box.dir / "root/usr/bin/accordd", shallow=False))
        self.assertIn("common-licenses/Apache-2.0", self.box.read("root/usr/share/doc/accordd/copyright"))
        self.assertIn("ExecStart=/usr/bin/accordd serve", self.box.read("root/lib/systemd/system/accordd.service"))
        self.assertIn("pace", output("gzip", "-dc", "root/usr/share/man/man1/accordd-backup-create.1.gz"))
        complete = "COMP_WORDS=(accordd backup re); COMP_CWORD=2; _accordd accordd re backup; echo ${COMPREPLY[*]}"
        offered = output("bash", "-c", f". root/usr/share/bash-completion/completions/accordd; {complete}")
        self.assertCountEqual(offered.split(), ["restore", "retire"])

        self.box.dir.chmod(0o755)
        demo = output(
            "root/usr/bin/accordd",
            "demo",
            "--duration=1s",
            "--customers=20",
            user=NOBODY if os.geteuid() == 0 else None,
        )
        self.assertTrue(demo.endswith("no money was made or lost\n"), demo)
