"""An accordd cluster, from a binary or a commit."""

import os
import shutil
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from benches.usage import cpu_seconds, sleeps, thread_ticks
from tests.launcher import ROOT, Cluster, Sandbox

from .subject import CqlSubject, Figures, Load, run

COUNTERS = {
    "peer bytes": "accordd_link_sent_bytes_total",
    "messages": "accordd_link_sent_messages_total",
    "syncs": "accordd_journal_syncs_total",
    "bundles": "accordd_bundles_total",
    "bundled": "accordd_bundled_total",
    "transactions": "accordd_transactions_total",
}


def build(source: str) -> Path:
    """The file `source`, or else a build of that commit with whole-program optimisation, which is cached."""
    if Path(source).is_file():
        return Path(source).resolve()
    try:
        commit = run("git", "rev-parse", "--verify", "--end-of-options", f"{source}^{{commit}}", cwd=ROOT).strip()
    except RuntimeError:
        raise RuntimeError(f"'{source}' is neither a file nor a commit") from None
    cache = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "accordd" / "builds" / commit
    if not (cache / "accordd").exists():
        print(f"building {source}", flush=True)
        tree = cache / "source"
        tree.mkdir(parents=True, exist_ok=True)
        run("git", "archive", f"--output={cache / 'source.tar'}", commit, cwd=ROOT)
        run("tar", "-xf", "../source.tar", cwd=tree)
        # A commit without a dist profile has the same settings in its release profile.
        manifest = (tree / "Cargo.toml").read_text()
        profile = "dist" if "[profile.dist]" in manifest else "release"
        # Some variants of hardened tables need this feature.
        features = ["--features=bench"] if "\nbench = " in manifest else []
        options = [f"--profile={profile}", *features, "--locked", "--package=accordd", "--target-dir=target"]
        run("cargo", "build", *options, cwd=tree)
        (tree / f"target/{profile}/accordd").rename(cache / "accordd")
        shutil.rmtree(tree)
    return cache / "accordd"


def name_of(spec: str) -> str:
    return f"accordd {Path(spec).name}".replace("accordd accordd", "accordd").replace(",", ", ")


def start_cluster(stack: ExitStack, spec: str, port: int, nodes: int) -> Cluster:
    """`spec` has the form BUILD[,workers=N]."""
    source, _, workers = spec.partition(",workers=")
    ids = range(1, nodes + 1)
    cluster = Cluster(Sandbox(stack, build(source)), port)
    cluster.create(ids, f"[node]\nworkers = {int(workers)}" if workers else "")
    cluster.start_nodes(*ids)
    cluster.wait_healthy()
    return cluster


class Accordd(CqlSubject):
    def __init__(
        self, stack: ExitStack, spec: str, driver: Path, folder: Path, port: int, nodes: int, customers: int
    ) -> None:
        self.name = name_of(spec)
        self.conditions = "syncs its journal before it answers"
        if nodes > 1:
            self.conditions = "syncs the journal of a quorum before it answers; peer frames carry a MAC"
        self.cluster = start_cluster(stack, spec, port, nodes)
        super().__init__(driver, folder, [self.cluster.contact(node) for node in self.cluster.running], customers)

    def metrics(self, *prefixes: str) -> tuple[int, ...]:
        """For each prefix, the sum of the samples of all nodes that start with it."""
        lines = "".join(self.cluster.get(node, "/metrics") for node in self.cluster.running).splitlines()
        return tuple(sum(int(line.split()[-1]) for line in lines if line.startswith(it)) for it in prefixes)

    def thread_times(self) -> list[dict[str, int]]:
        """For each node, the CPU time of each thread in clock ticks."""
        return [thread_ticks(node.pid) for node in self.cluster.running.values()]

    def counts(self) -> dict[str, float]:
        counted = dict(zip(COUNTERS, self.metrics(*COUNTERS.values()), strict=True))
        return {"CPU, µs": cpu_seconds(self.cluster) * 1e6, "sleeps": sleeps(self.cluster), **counted}

    def measure(self, load: Load, seconds: int) -> Figures:
        before = self.thread_times()
        earlier = self.counts()
        figures = super().measure(load, seconds)
        spent = {name: count - earlier[name] for name, count in self.counts().items()}
        transactions = max(spent.pop("transactions"), 1)
        rounds = transactions - spent.pop("bundled") + spent.pop("bundles")
        costs = {name: count / transactions for name, count in spent.items()}
        costs["members of its bundle"] = transactions / max(rounds, 1)
        used = [
            [ticks - old.get(thread, 0) for thread, ticks in new.items()]
            for old, new in zip(before, self.thread_times(), strict=True)
        ]
        return replace(figures, costs=costs, busiest_thread=max(max(node) / max(sum(node), 1) for node in used))
