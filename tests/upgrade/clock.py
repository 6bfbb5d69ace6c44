"""A shifted system clock for the nodes and commands of one cluster. Linux only; needs a C compiler."""

import os
import struct
import subprocess
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

SOURCE = Path(__file__).parents[1] / "e2e/cluster/shifted_clock.c"


class Clock:
    """Is `shift` seconds ahead of the machine's clock. A process that starts with `environment` gets this time."""

    def __init__(self, stack: ExitStack, shift: float) -> None:
        self.shift = shift
        self.environment = dict(os.environ)
        if shift == 0:
            return
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-clock-")))
        library = directory / "shifted_clock.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-O2", "-o", library, SOURCE], check=True)
        (directory / "shift").write_bytes(struct.pack("q", round(shift * 1e9)))
        self.environment["LD_PRELOAD"] = f"{library} {os.environ.get('LD_PRELOAD', '')}"
        self.environment["CLOCK_SHIFT_FILE"] = str(directory / "shift")

    def now(self) -> float:
        return time.time() + self.shift

    def microseconds(self) -> int:
        return round(self.now() * 1e6)
