"""An Apache Cassandra cluster with Accord tables."""

import time
from contextlib import ExitStack
from pathlib import Path

from tests.launcher import ROOT, claim

from .subject import CqlSubject, Load, run

TOOL = ROOT / "tests/tools/cassandra"
# The nodes listen on 127.0.NET.1 and up.
NET = 29
SLICE_S = 60
# The JVMs are warm once so many slices are no faster than this factor times the best one before them.
FLAT_SLICES, FLAT_FACTOR = 4, 1.05
# On two cores the JVMs need about so many slices. Before that, a slow phase of the machine can look like a flat rate.
SLICES_MIN = 20
# A few queued methods remain at any time.
COMPILER_QUEUE_MAX = 10


class Cassandra(CqlSubject):
    name = "Cassandra 6.0-alpha2"

    def __init__(self, stack: ExitStack, driver: Path, folder: Path, nodes: int, customers: int, minutes: int) -> None:
        hosts = [f"127.0.{NET}.{node}" for node in range(1, nodes + 1)]
        contacts = [f"{host}:{claim(9042, host)}" for host in hosts]
        stack.callback(lambda: run(TOOL, "down", folder, cwd=folder))
        run(TOOL, "up", folder, str(NET), str(nodes), cwd=folder)
        super().__init__(driver, folder, contacts, customers)
        began, is_warm = time.monotonic(), self.warm_up(minutes)
        state = "until throughput was flat and the compiler idle" if is_warm else "and was **not yet warm**"
        self.conditions = (
            "syncs its journal periodically, after it has answered, which favours it; it is built for large servers; "
            f"it ran the mix for {(time.monotonic() - began) / 60:.0f} minutes first, {state}"
        )

    def queued_methods(self) -> int:
        pids = (file.read_text().strip() for file in self.folder.glob("*.pid"))
        return max(run("jcmd", pid, "Compiler.queue", cwd=self.folder).count("::") for pid in pids)

    def warm_up(self, minutes: int) -> bool:
        rates = list[float]()
        while len(rates) < minutes:
            # Few clients leave the compiler more CPU time.
            rates.append(self.measure(Load("mix", 16), SLICE_S).per_second)
            queued = self.queued_methods()
            print(f"warming Cassandra: {rates[-1]:.0f}/s, {queued} methods to compile", flush=True)
            earlier, last = rates[:-FLAT_SLICES], rates[-FLAT_SLICES:]
            if len(rates) >= SLICES_MIN and max(last) <= FLAT_FACTOR * max(earlier) and queued <= COMPILER_QUEUE_MAX:
                return True
        return False
