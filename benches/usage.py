"""The CPU time and memory of processes, from /proc. Unlike a metrics request, reading them costs a node nothing."""

import os
import re
from contextlib import suppress
from pathlib import Path

from tests.launcher import Cluster


def cpu_ticks(task: Path) -> int:
    """The user and system time of a process or thread, given its folder in /proc; 0 if it has ended."""
    try:
        fields = (task / "stat").read_text().rpartition(")")[2].split()
    except OSError:
        return 0
    return int(fields[11]) + int(fields[12])


def thread_ticks(pid: int) -> dict[str, int]:
    return {task.name: cpu_ticks(task) for task in Path(f"/proc/{pid}/task").iterdir()}


def cpu_seconds(cluster: Cluster) -> float:
    """The CPU time of all running nodes so far."""
    return sum(cpu_ticks(Path(f"/proc/{node.pid}")) for node in cluster.running.values()) / os.sysconf("SC_CLK_TCK")


def sleeps(cluster: Cluster) -> int:
    """The voluntary context switches of the nodes' present threads."""
    count = 0
    for node in cluster.running.values():
        for task in Path(f"/proc/{node.pid}/task").iterdir():
            with suppress(OSError):
                count += int(re.findall(r"\nvoluntary_ctxt_switches:\s+(\d+)", (task / "status").read_text())[0])
    return count


def kibibytes(pid: int, field: str) -> int:
    """The resident memory is the field VmRSS, and its peak is VmHWM."""
    return int(re.findall(rf"{field}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[0])
