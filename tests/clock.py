"""A shifted system clock for the processes of a test. Linux only; needs a C compiler."""

import os
import struct
import subprocess
from pathlib import Path

SOURCE = Path(__file__).parent / "e2e/cluster/shifted_clock.c"


class Clock:
    """The clock of each process that has `env` in its environment. `file` holds its shift."""

    def __init__(self, file: Path, seconds: float = 0) -> None:
        library = file.with_name("shifted_clock.so")
        if not library.exists():
            subprocess.run(["cc", "-shared", "-fPIC", "-O2", "-o", library, SOURCE], check=True)
        self.file = file
        self.env = {"LD_PRELOAD": f"{library} {os.environ.get('LD_PRELOAD', '')}", "CLOCK_SHIFT_FILE": str(file)}
        file.touch()
        self.shift(seconds)

    def shift(self, seconds: float) -> None:
        """Sets the clock this far ahead of the machine's, also for running processes."""
        # Truncating the file would crash a process that has mapped it.
        with self.file.open("r+b") as file:
            file.write(struct.pack("q", round(seconds * 1e9)))
