"""A slow or hung disk, or a hung worker, for the processes of a test. Linux only; needs a C compiler."""

import os
import struct
import subprocess
from pathlib import Path

SOURCE = Path(__file__).with_suffix(".c")
HUNG_S = 1e6


class SlowDisk:
    """The disk of each process that has `env` in its environment. `file` holds its delays."""

    def __init__(self, file: Path) -> None:
        library = file.with_name("slow_disk.so")
        if not library.exists():
            subprocess.run(["cc", "-shared", "-fPIC", "-O2", "-o", library, SOURCE], check=True)
        self.file = file
        self.env = {"LD_PRELOAD": f"{library} {os.environ.get('LD_PRELOAD', '')}", "SLOW_DISK_FILE": str(file)}
        file.touch()
        self.delay()

    def delay(self, sync_s: float = 0, read_s: float = 0, hung_worker: int = 0, miss_s: float = 0) -> None:
        """Sets the delays, also for the calls that are waiting. Without arguments, it heals the process.

        `hung_worker` is the number of a worker after the first. `miss_s` delays only the reads that miss the page
        cache, and also limits those to 125 MB/s.
        """
        # Truncating the file would crash a process that has mapped it.
        with self.file.open("r+b") as file:
            sync_us, read_us, miss_us = (round(seconds * 1e6) for seconds in (sync_s, read_s, miss_s))
            file.write(struct.pack("6q", sync_us, read_us, 0, hung_worker, miss_us, 0))

    def delayed_calls(self) -> int:
        """The calls that were delayed since the last `delay`."""
        return int(struct.unpack("6q", self.file.read_bytes())[2])
