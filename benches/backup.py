"""Measures what a backup costs: SimpleBank's throughput during it, and the memory of the command and of a node.

Usage: python3 -m benches.backup BINARY [--customers N] [--rounds N] [--pace PERCENT]
"""

import argparse
import re
import shutil
import statistics
import time
from contextlib import ExitStack, suppress

from benches import markdown
from benches.usage import kibibytes
from tests.operations.support import Nodes, Sandbox


def applied(nodes: Nodes) -> int:
    texts = (nodes.get(node, "/metrics") for node in nodes.ids)
    return sum(int(count) for text in texts for count in re.findall(r'_total{outcome="applied".* (\d+)', text))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--customers", type=int, default=200_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--pace", type=int, default=25)
    args = parser.parse_args()
    with ExitStack() as stack:
        box = Sandbox(stack, args.binary)
        nodes = Nodes(box, "cluster", 3, '[rows]\nmemory_max = "128MiB"').start()
        bank = (*nodes.contacts(), f"--customers={args.customers}", "--timeout=60s")
        box.run("workload", "simplebank", "init", *bank)
        box.spawn("load.log", "workload", "simplebank", "run", *bank, "--duration=2h", "--clients=64")
        time.sleep(20)
        ratios = []
        print(markdown.head("Backup", "The mix during it", "After it", "Memory of the command", "Growth of a node"))
        for _ in range(args.rounds):
            began, first, peak, resident = time.monotonic(), applied(nodes), 0.0, []
            creating = box.spawn("create.log", *nodes.backup("create", "backup", f"--pace={args.pace}"))
            while creating.poll() is None:
                resident.append(nodes.metric(1, "accordd_memory_bytes") / 2**20)
                with suppress(OSError, IndexError):
                    peak = kibibytes(creating.pid, "VmHWM") / 1024
                time.sleep(0.25)
            if creating.returncode != 0:
                raise RuntimeError(box.read("create.log"))
            seconds, second = time.monotonic() - began, applied(nodes)
            time.sleep(seconds)
            during, after = (second - first) / seconds, (applied(nodes) - second) / seconds
            ratios.append(during / after)
            memory = (f"{peak:.0f} MiB", f"{max(resident) - resident[0]:.0f} MiB")
            print(markdown.row(f"{seconds:.0f} s", f"{during:,.0f}/s", f"{after:,.0f}/s", *memory), flush=True)
            shutil.rmtree(box.dir / "backup")
        print(box.read("create.log"))
        print(f"median ratio {statistics.median(ratios):.2f}, from {min(ratios):.2f} to {max(ratios):.2f}")


if __name__ == "__main__":
    main()
