"""Builds a helper package, installs it outside the checkout, and runs an application with it against a node."""

import argparse
import os
import shutil
import sys
import tomllib
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from nodes import ROOT
from run import SETTINGS

from tests.launcher import HOST, Cluster, Sandbox, replication

HERE = Path(__file__).resolve().parent
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
SCHEMA = f"""CREATE KEYSPACE bank {replication(1)};
    CREATE TABLE bank.accounts (id int PRIMARY KEY, balance int) WITH cdc = true"""
OUTPUT = f"version: {VERSION}\napplied: true\napplied: true\nsnapshot: 10\nfeed: 11\n"
# Go takes no file URL, so git maps a reserved host name to one. Git may use no network.
GIT_CONFIG = """
[user]
name = Test
email = test@example.org
[url "{folder}/"]
insteadOf = https://git.example/
[protocol]
allow = never
[protocol "file"]
allow = always
"""

# The command of the application, after each way of installing the package.
Installs = Iterator[list[str]]


def run(box: Sandbox, program: str | Path, *arguments: str | Path) -> str:
    return box.run(*arguments, program=str(program)).strip()


def build(box: Sandbox, language: str) -> None:
    run(box, ROOT / "helpers/build", ".", language)


def publish(box: Sandbox) -> str:
    """Commits the helpers to a new repository, with the tags of a release, and returns its URL."""
    repository = box.dir / "accordd.git"
    shutil.copytree(ROOT / "helpers", repository / "helpers", ignore=shutil.ignore_patterns("target", "__pycache__"))
    box.env["GIT_CONFIG_GLOBAL"] = str(box.dir / "gitconfig")
    (box.dir / "gitconfig").write_text(GIT_CONFIG.format(folder=box.dir.as_uri()))
    for command in ("init", "add .", "commit -m Release", f"tag v{VERSION}", f"tag helpers/go/v{VERSION}"):
        run(box, "git", "-C", repository, *command.split())
    return repository.as_uri()


def python(box: Sandbox) -> Installs:
    build(box, "python")
    shutil.copy(HERE / "app.py", box.dir)
    run(box, sys.executable, "-m", "venv", "--without-pip", "venv")
    interpreter = str(box.dir / "venv/bin/python")
    pip = (sys.executable, "-m", "pip", "--python", interpreter, "--disable-pip-version-check")
    from_git = f"git+{publish(box)}@v{VERSION}#subdirectory=helpers/python"
    for source in (f"accordd-{VERSION}-py3-none-any.whl", from_git):
        run(box, *pip, "install", "--no-compile", source)
        assert list(box.dir.glob("venv/lib/*/site-packages/accordd/py.typed")), "the package is not marked as typed"
        yield [interpreter, "-I", "app.py"]
        run(box, *pip, "uninstall", "--yes", "accordd")


def java_app(*jars: str | Path) -> list[str]:
    classpath = os.pathsep.join(map(str, jars))
    return ["java", "-XX:TieredStopAtLevel=1", "-cp", classpath, str(HERE / "java/app/App.java")]


def java(box: Sandbox) -> Installs:
    build(box, "java")
    yield java_app(f"accordd-{VERSION}.jar", ROOT / "examples/java/target/dependency/*")


def maven(box: Sandbox) -> Installs:
    """Uses a new local repository, so that the user's stays as it is. Maven then downloads its plugins again."""
    build(box, "java")
    mvn = ("mvn", "--quiet", "--batch-mode", f"-Dmaven.repo.local={box.dir / 'repository'}")
    run(box, *mvn, "install:install-file", f"-Dfile=accordd-{VERSION}.jar", f"-DpomFile=accordd-{VERSION}.pom")
    shutil.copy(HERE / "java/app/pom.xml", box.dir)
    run(box, *mvn, f"-Daccordd.version={VERSION}", "dependency:copy-dependencies")
    yield java_app("target/dependency/*")


def go(box: Sandbox) -> Installs:
    build(box, "go")
    run(box, "tar", "-xzf", f"accordd-{VERSION}-go.tar.gz")
    publish(box)
    # The user's module cache would keep this run's module for its version, so it only serves the dependencies.
    downloads = Path(run(box, "go", "env", "GOMODCACHE"), "cache/download").as_uri()
    box.env |= {
        "GOPROXY": f"{downloads},{run(box, 'go', 'env', 'GOPROXY')}",
        "GOMODCACHE": str(box.dir / "modules"),
        "GOPRIVATE": "git.example",
        "GOFLAGS": f"{run(box, 'go', 'env', 'GOFLAGS')} -modcacherw",
    }
    for name, source in [
        ("from-archive", f"../accordd-{VERSION}-go"),
        ("from-git", f"git.example/accordd.git/helpers/go@v{VERSION}"),
    ]:
        shutil.copytree(HERE / "go/app", box.dir / name)
        # With the checksums of the dependencies, Go needs no checksum database.
        shutil.copy(ROOT / "helpers/go/go.sum", box.dir / name)
        for command in ("mod init app", f"mod edit -replace accordd={source}", "mod tidy", "build -buildvcs=false"):
            run(box, "go", "-C", name, *command.split())
        yield [str(box.dir / name / "app")]


INSTALLERS = {installer.__name__: installer for installer in (python, java, maven, go)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="path to accordd")
    parser.add_argument("installer", choices=INSTALLERS)
    arguments = parser.parse_args()
    with ExitStack() as stack:
        box = Sandbox(stack, arguments.binary, timeout=600)
        box.env["ACCORDD_PYTHON"] = sys.executable
        node = Cluster(box)
        node.create([1], SETTINGS)
        node.start_nodes(1)
        node.wait_healthy()
        box.run("cql", *node.contacts(), stdin=SCHEMA)
        for account, (program, *options) in enumerate(INSTALLERS[arguments.installer](box)):
            output = box.run(*options, HOST, str(node.client_port(1)), str(account), program=program)
            assert output == OUTPUT, f"{program} printed {output!r}"
            print("passed:", program)


if __name__ == "__main__":
    main()
