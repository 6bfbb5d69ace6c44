"""What the comparison needs of a database, and the part that all CQL databases share."""

import json
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.launcher import output_of

SHARES = {"balance": 60, "payment": 25, "transfer": 10, "audit": 4, "payroll": 1}
INITIAL_BALANCE = 1000
WARMUP_S = 1
# The numbers of clients of `--curve`.
CURVE = (1, 4, 16, 32, 128, 256, 1024)


@dataclass(frozen=True)
class Load:
    # "mix" or a key of SHARES.
    kind: str
    clients: int
    # The Zipf exponent of the choice of customers.
    theta: float = 0

    def __str__(self) -> str:
        return f"{self.kind}, {self.clients} client{'s' * (self.clients > 1)}" + f", Zipf {self.theta:g}" * (
            self.theta > 0
        )


@dataclass(frozen=True)
class Figures:
    per_second: float
    p99_ms: float
    failed_percent: float
    # The share of a node's CPU time that its busiest thread used. Only measured for accordd.
    busiest_thread: float | None = None
    # What all nodes together have spent on one transaction, by name. Only measured for accordd.
    costs: dict[str, float] = field(default_factory=dict)


class Subject(ABC):
    """A running cluster with loaded accounts."""

    name: str
    # What an acknowledged write survives, and how the load is sent.
    conditions: str

    @abstractmethod
    def measure(self, load: Load, seconds: int) -> Figures: ...

    @abstractmethod
    def check(self) -> None:
        """Raises an error unless the balances are right."""


def run(*command: str | Path, cwd: Path, user: str | None = None) -> str:
    return output_of(subprocess.run(command, capture_output=True, text=True, cwd=cwd, user=user))


class CqlSubject(Subject):
    """A database that `accordd workload` drives, with every node as a contact."""

    def __init__(self, driver: Path, folder: Path, contacts: Sequence[str], customers: int) -> None:
        self.driver, self.folder, self.runs = driver, folder, 0
        # Every driver attaches timestamps, and the replicas of accordd check the writes that have one.
        self.options = ["--timestamps", *(f"--contact={contact}" for contact in contacts)]
        self.options += [f"--rf={len(contacts)}", f"--customers={customers}", f"--initial-balance={INITIAL_BALANCE}"]
        self.load_seconds = float(json.loads(self.bank("init"))["total_s"])

    def bank(self, *args: str, with_ledger: bool = True) -> str:
        options = [*self.options, "--format=json"] + ["--ledger=ledger"] * with_ledger
        return run(self.driver, "workload", "simplebank", *args, *options, cwd=self.folder)

    def measure(self, load: Load, seconds: int) -> Figures:
        self.runs += 1
        options = [f"--clients={load.clients}", f"--warmup={WARMUP_S}s", f"--duration={seconds}s"]
        options += [f"--seed={self.runs}", f"--theta={load.theta}"] + [f"--type={load.kind}"] * (load.kind != "mix")
        totals = json.loads(self.bank("run", *options))["totals"]
        return Figures(totals["tps"], totals["st"]["p99"], totals["failed_percent"])

    def check(self) -> None:
        self.bank("check")
