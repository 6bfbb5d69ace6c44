"""Runs one fault under load, after a healthy phase that is its control."""

import re
import sys
import time
from collections import Counter
from contextlib import nullcontext
from dataclasses import dataclass
from threading import Event

from tests.launcher import Cluster

from .accordd import Accordd, problems_of
from .faults import Fault, Stage
from .load import Request, in_background, longest_stall_s, percentile_ms, steady_load
from .subject import NODES, Subject

WARMUP_S = 0.5
# The p99 leaves out the start of a fault.
ONSET_S = 2
DIAGNOSIS_S = 15
# The load goes on after the fault, because a node that returns can stall the others too.
RETURN_S = 1


@dataclass(frozen=True)
class Figures:
    failed_at_healthy: int
    failed: int
    stall_s: float
    hot_median_ms: float
    p99_ms: float


@dataclass(frozen=True)
class Trial:
    healthy: Figures
    sick: Figures
    # After how many seconds `status` named the node and a true reason, and its words.
    diagnosis: tuple[float, str] | None


class StatusWatch:
    """Runs `accordd status` once a second."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.seen: list[tuple[float, str]] = []

    def run(self, stop: Event) -> None:
        while not stop.wait(1):
            problems = problems_of(self.cluster)
            self.seen += [(time.monotonic(), problem) for problem in problems]

    def first(self, pattern: str, since: float) -> tuple[float, str] | None:
        in_time = ((at - since, text) for at, text in self.seen if since <= at <= since + DIAGNOSIS_S)
        return next((problem for problem in in_time if re.search(pattern, problem[1])), None)


def figures_of(stage: Stage, requests: list[Request], phase: list[Request], steady: list[Request]) -> Figures:
    """Counts failures and stalls in `phase`, and latencies in its part `steady`."""
    at_healthy = [request for request in phase if stage.avoids_sick_nodes(request)]
    return Figures(
        failed_at_healthy=sum(request.error is not None for request in at_healthy),
        failed=sum(request.error is not None for request in phase),
        stall_s=longest_stall_s([request for request in at_healthy if len(request.nodes) <= 1], requests),
        hot_median_ms=percentile_ms([request for request in steady if request.kind == "hot"], 0.5),
        p99_ms=percentile_ms(steady, 0.99),
    )


def run_trial(subject: Subject, fault: Fault, seconds: int, is_verbose: bool) -> Trial:
    subject.wait_healthy()
    stage = Stage(subject)
    watch = StatusWatch(subject.cluster) if isinstance(subject, Accordd) else None
    watching = in_background(watch.run) if watch else nullcontext()
    diagnosis = None
    with subject.client(), steady_load(subject.send, fault.title) as requests, watching:
        time.sleep(WARMUP_S + seconds / 2)
        began = time.monotonic()
        with fault.inject(stage):
            time.sleep(max(began + seconds - time.monotonic(), 0))
            while watch and fault.diagnosis:
                diagnosis = watch.first(fault.diagnosis, began)
                if diagnosis or time.monotonic() > began + DIAGNOSIS_S:
                    break
                time.sleep(0.1)
            healed = time.monotonic()
        time.sleep(RETURN_S)
    if is_verbose:
        print(f"\n{subject.name}: {fault.title}, for {healed - began:.1f} s", file=sys.stderr)
        print_details(requests, watch.seen if watch else [], began)
    before = [it for it in requests if it.began >= requests[0].began + WARMUP_S and it.ended < began]
    if not any(request.kind == "hot" and request.error is None for request in before):
        raise RuntimeError(f"{subject.name} served no hot key before the fault; see --verbose")
    during = [request for request in requests if request.ended >= began]
    steady = [request for request in during if began + ONSET_S <= request.began < healed]
    return Trial(figures_of(stage, requests, before, before), figures_of(stage, requests, during, steady), diagnosis)


def print_details(requests: list[Request], problems: list[tuple[float, str]], began: float) -> None:
    lines = ["second: median/maximum in ms of the hot writes and of the others, by the node that was tried first"]
    for second in sorted({(request.began - began) // 1 for request in requests}):
        line = f"{second:3.0f}"
        for node in NODES:
            sent = [it for it in requests if (it.began - began) // 1 == second and it.nodes[:1] == (node,)]
            line += " |"
            for is_hot in (True, False):
                part = [request for request in sent if (request.kind == "hot") == is_hot]
                line += f"{percentile_ms(part, 0.5):6.0f}/{percentile_ms(part, 0.999):<5.0f}" if part else " " * 12
        lines.append(line)
    errors = Counter((it.nodes, re.sub(r"\w*\d\w*", "N", it.error)[:250]) for it in requests if it.error)
    lines += [f"{count} failed at nodes {nodes}: {error}" for (nodes, error), count in errors.most_common(10)]
    distinct = {re.sub(r"(?<!node )\b[\d.]+", "N", text): (at, text) for at, text in reversed(problems)}
    lines += [f"status at {at - began:.1f} s: {text}" for at, text in sorted(distinct.values())]
    print("\n".join(lines), file=sys.stderr)
