"""Saves the directory of a stopped cluster as a fixture, and opens it again at the same address and time.

NAME.tar.xz has the directory. NAME.json has the address, the time and the settings, and what the tests expect.
"""

import json
import shutil
import socket
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from .cluster import Cluster, Settings, output, released_cluster, stopped_cluster
from .release import OLD, RELEASE

COMMITTED = Path(__file__).parent / "fixtures" / RELEASE

# Every TTL, grant, identity and certificate from then has expired. A test that misses the shifted clock somewhere
# therefore fails at once, and not years after it was written.
RECORDING_SHIFT = datetime(2015, 1, 1, tzinfo=UTC).timestamp() - time.time()
# A journal reserves clock values up to 2 s ahead.
DOWNTIME = 5

KEYS_NOTICE = "All keys, certificates and passwords in this archive are public test data. Never use them elsewhere.\n"

# Writes a fixture, usually with its own name, into a folder.
Recorder = Callable[[Path], None]
Expected = dict[str, Any]


def recording(
    count: int = 3, is_secure: bool = False, settings: Settings | None = None, data_centres: Sequence[str] = ()
) -> AbstractContextManager[Cluster]:
    return released_cluster(count, is_secure, settings, RECORDING_SHIFT, data_centres)


def save(cluster: Cluster, path: Path, expected: Expected) -> None:
    assert not cluster.running, "the nodes must be stopped"
    with tempfile.TemporaryDirectory() as staging:
        # Journal segments are mostly zeros. As holes, those cost no time in a test.
        output("cp", "--archive", "--sparse=always", f"{cluster.directory}/.", staging)
        for log in Path(staging).glob("*.log"):
            log.unlink()
        Path(staging, "TEST-KEYS-ONLY.txt").write_text(KEYS_NOTICE)
        assert_anonymous(Path(staging), cluster)
        anonymous = ("--owner=0", "--group=0", "--numeric-owner", "--mtime=@0", "--sort=name")
        archive = f"--file={path.absolute()}.tar.xz"
        output("tar", "--create", "--sparse", "--use-compress-program=xz -9", *anonymous, archive, "-C", staging, ".")
    description = {
        "host": cluster.host,
        "stopped": datetime.fromtimestamp(cluster.now(), UTC).isoformat(),
        "nodes": cluster.nodes,
        "data centres": cluster.data_centres,
        "settings": cluster.settings,
        "expected": expected,
    }
    Path(f"{path}.json").write_text(json.dumps(description, indent=1, ensure_ascii=False) + "\n", encoding="utf-8")


def assert_anonymous(directory: Path, cluster: Cluster) -> None:
    """No file names the recording machine or a path on it."""
    # A short host name could occur by chance, or as a word.
    names = [name for name in (cluster.directory.name, OLD, socket.gethostname()) if len(name) > len("localhost")]
    for file in directory.rglob("*"):
        contents = file.read_bytes() if file.is_file() else b""
        for name in names:
            assert name.encode() not in contents, f"{file} contains {name}"


@contextmanager
def recorded(recorder: Recorder) -> Iterator[Path]:
    """The folder with the recorder's fixture: a new one if the released build is at hand, or else the committed one."""
    if not OLD:
        yield COMMITTED
        return
    with tempfile.TemporaryDirectory(prefix="accordd-fixture-") as folder:
        recorder(Path(folder))
        yield Path(folder)


@contextmanager
def unpacked(path: Path) -> Iterator[tuple[Cluster, Expected]]:
    """The stopped cluster of a fixture, a few seconds after it was saved."""
    description = json.loads(Path(f"{path}.json").read_text(encoding="utf-8"))
    shift = datetime.fromisoformat(description["stopped"]).timestamp() + DOWNTIME - time.time()
    sites = description.get("data centres", ())
    with stopped_cluster(description["nodes"], description["settings"], shift, description["host"], sites) as cluster:
        shutil.unpack_archive(f"{path}.tar.xz", cluster.directory)
        yield cluster, description["expected"]


@contextmanager
def opened(recorder: Recorder) -> Iterator[tuple[Cluster, Expected]]:
    with recorded(recorder) as folder, unpacked(folder / recorder.__name__) as fixture:
        yield fixture
