"""Builds the image, and runs its unpacked file system with its own user, environment and commands. Needs root."""

import json
import os
import shlex
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from signal import SIGKILL, SIGTERM, Signals
from typing import NamedTuple

from ..launcher import ROOT, TIMEOUT_S, Sandbox, wait_until
from .network import Host, Network


class Mount(NamedTuple):
    source: Path
    target: str
    is_read_only: bool = False


class Image:
    def __init__(self, box: Sandbox) -> None:
        self.box = box
        self.root = box.dir / "root"
        self.root.mkdir()
        archive = box.run(box.binary, "image", program=str(ROOT / "packaging/build-image")).strip()
        box.run("-xf", archive, "-C", "image", program="tar")
        [manifest] = json.loads(box.read("image/manifest.json"))
        [self.name] = manifest["RepoTags"]
        self.config = json.loads(box.read(f"image/{manifest['Config']}"))["config"]
        for layer in manifest["Layers"]:
            box.run("--numeric-owner", "-xf", f"image/{layer}", "-C", self.root, program="tar")

    def volume(self, name: str, target: str, is_read_only: bool = False) -> Mount:
        """A named volume, which starts as a copy of the image's directory."""
        source = self.box.dir / f"volume-{name}"
        if not source.exists():
            self.box.run("-a", f"{self.root}{target}", source, program="cp")
        return Mount(source, target, is_read_only)


class Container:
    """A host with the DNS name `name`, whose root is the image, read-only."""

    def __init__(
        self, image: Image, network: Network, name: str, mounts: Sequence[Mount], env: Mapping[str, str]
    ) -> None:
        self.image = image
        self.name = name
        self.mounts = [*mounts, Mount(image.box.dir / "resolv.conf", "/etc/resolv.conf", True)]
        self.env = [*image.config["Env"], *(f"{key}={value}" for key, value in env.items())]
        self.log = f"node-{name}.log"
        self.host = Host(network)
        network.names[name] = [self.host.address]

    def _arguments(self, command: Sequence[str]) -> list[str]:
        """The arguments of `nsenter` that run `command` as process 1."""
        root = self.image.root
        steps: list[list[str | Path]] = [["hostname", self.name], ["mount", "-o", "bind,ro", root, root]]
        for source, target, is_read_only in [*self.mounts, Mount(Path("/dev/null"), "/dev/null")]:
            point = Path(f"{root}{target}")
            (point if source.is_dir() else point.parent).mkdir(parents=True, exist_ok=True)
            point.touch()
            steps.append(["mount", "-o", "bind,ro" if is_read_only else "bind", source, point])
        (root / "proc").mkdir(exist_ok=True)
        steps.append(["mount", "-t", "proc", "proc", root / "proc"])
        user, group = self.image.config["User"].split(":")
        confined = [
            f"--root={root}",
            f"--wd={self.image.config['WorkingDir']}",
            f"--setuid={user}",
            f"--setgid={group}",
        ]
        steps.append(["exec", "env", "-i", *self.env, "unshare", *confined, *command])
        script = " && ".join(shlex.join(map(str, step)) for step in steps)
        return [self.host.enter, "unshare", "--mount", "--uts", "--pid", "--fork", "sh", "-c", script]

    def run(self, *args: str) -> subprocess.CompletedProcess[str]:
        return self.image.box.attempt(*self._arguments([*self.image.config["Entrypoint"], *args]), program="nsenter")

    def start(self, args: Sequence[str] = ()) -> Container:
        command = [*self.image.config["Entrypoint"], *(args or self.image.config["Cmd"])]
        self.process = self.image.box.spawn(self.log, *self._arguments(command), program="nsenter", append=True)
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
        # A program that fails at once may be gone before the first poll.
        wait_until("the container has its process", lambda: self.process.poll() is not None or self._find(children))
        self.image.box.stack.callback(self.stop, SIGKILL)
        return self

    def _find(self, children: Path) -> bool:
        if text := children.read_text():
            self.pid = int(text)
        return bool(text)

    def check_health(self) -> int:
        """The exit code of the image's health check."""
        kind, *command = self.image.config["Healthcheck"]["Test"]
        assert kind == "CMD", "the image has no shell"
        return self.image.box.attempt(*self._arguments(command), program="nsenter").returncode

    def await_health(self) -> None:
        wait_until(f"{self.name} is healthy", lambda: self.process.poll() is not None or self.check_health() == 0)
        assert self.process.returncode is None, self.image.box.read(self.log)

    def stop(self, how: Signals = SIGTERM) -> int:
        if self.process.poll() is None:
            os.kill(self.pid, how)
        return self.process.wait(TIMEOUT_S)
