"""The tables and the figure."""

from collections.abc import Iterator

from benches import figures, markdown
from benches.figures import Bar, Panel

from .faults import FAULTS
from .strain import STRAINS, Outcome
from .trial import DIAGNOSIS_S, ONSET_S, Trial

# By the name of the fault.
Trials = dict[str, Trial]

TRIAL_HEAD = markdown.head(
    "Fault",
    "Database",
    "Failed at healthy nodes",
    "Failed in all",
    "Longest stall, s",
    "Median of hot keys, ms",
    "p99, ms",
    "`status`",
)
STRAIN_HEAD = markdown.head("No fault", "Load", "Transactions", "Recoveries", "Alarms of `status`")


def diagnosis_cell(name: str, trial: Trial) -> str:
    if trial.diagnosis:
        return f"after {trial.diagnosis[0]:.0f} s"
    return "not named" if FAULTS[name].diagnosis else ""


def trial_row(name: str, database: str, trial: Trial) -> str:
    """The figures of the healthy phase are in brackets."""
    formats = {"failed_at_healthy": "d", "failed": "d", "stall_s": ".2f", "hot_median_ms": ".1f", "p99_ms": ".0f"}
    cells = [f"{getattr(trial.sick, it):{form}} ({getattr(trial.healthy, it):{form}})" for it, form in formats.items()]
    diagnosis = diagnosis_cell(name, trial) if database == "accordd" else ""
    return markdown.row(FAULTS[name].title, database, *cells, diagnosis)


def brief_table(ours: Trials, etcd: Trials) -> str:
    """One row for each fault. The failures and stalls are those at healthy nodes."""

    def cells(trial: Trial | None) -> list[str]:
        if trial is None:
            return [""] * 3
        return [str(trial.sick.failed_at_healthy), f"{trial.sick.stall_s:.2f}", f"{trial.sick.p99_ms:,.0f}"]

    names = ["Failed", "Stall, s", "p99, ms"]
    rows = [
        [FAULTS[name].title, *cells(trial), diagnosis_cell(name, trial), *cells(etcd.get(name))]
        for name, trial in ours.items()
    ]
    return markdown.table(["Fault", *names, "`status`", *(f"etcd: {name.lower()}" for name in names)], rows)


def strain_row(name: str, outcome: Outcome) -> str:
    alarms = f"{len(outcome.alarms)}, first: {outcome.alarms[0]}" if outcome.alarms else "0"
    return markdown.row(STRAINS[name][0], outcome.load, f"{outcome.transactions:,}", outcome.recoveries, alarms)


def targets(ours: Trials, etcd: Trials) -> Iterator[tuple[str, str, str, bool]]:
    """For each target whose faults have run: the worst result, the target, and whether it is met."""
    frozen = ours.keys() & etcd.keys() & {"freeze"}
    cuts = {name: it for name, it in ours.items() if name.startswith("cut")}
    disks = {name: it for name, it in ours.items() if FAULTS[name].is_of_disk}
    limits: list[tuple[str, dict[str, float], float]] = [
        ("Failed requests through healthy nodes", {name: it.sick.failed_at_healthy for name, it in ours.items()}, 0),
        ("Longest stall of a hot key, s", {name: it.sick.stall_s for name, it in ours.items()}, 0.4),
        (
            "Stall with a frozen node, against etcd's with a frozen leader",
            {name: ours[name].sick.stall_s / etcd[name].sick.stall_s for name in frozen},
            1 / 3,
        ),
        (
            "Median on hot keys with one link cut, against healthy",
            {name: it.sick.hot_median_ms / it.healthy.hot_median_ms for name, it in cuts.items()},
            5,
        ),
        (
            f"p99 through all nodes with one slow or hung disk, after {ONSET_S} s, against healthy",
            {name: it.sick.p99_ms / it.healthy.p99_ms for name, it in disks.items()},
            5,
        ),
    ]
    for title, values, limit in limits:
        if values:
            worst, name = max((value, name) for name, value in values.items())
            yield title, f"{round(worst, 2):g} ({name})" if worst else "0", f"{limit:.2g}", worst <= limit
    if named := [it.diagnosis is not None for name, it in ours.items() if FAULTS[name].diagnosis]:
        title = f"Lasting faults for which `status` names the node and a true reason within {DIAGNOSIS_S} s"
        yield title, f"{sum(named)} of {len(named)}", "all", all(named)


def target_table(ours: Trials, etcd: Trials) -> str:
    rows = [(*cells, "yes" if is_met else "**no**") for *cells, is_met in targets(ours, etcd)]
    return markdown.table(["accordd", "Worst result", "Target", "Met"], rows)


def plot(results: dict[str, Trials]) -> str:
    """A bar for each fault and database, all to one scale."""
    bars = []
    for name in results["accordd"]:
        for series, (database, trials) in enumerate(results.items()):
            if trial := trials.get(name):
                sick, healthy = trial.sick.stall_s, trial.healthy.stall_s
                title = FAULTS[name].title if series == 0 else ""
                bars.append(Bar(title, sick, f"{database} {sick:.2f} s", series, [healthy]))
    note = "The mark is the longest stall before the fault. In etcd, node 1 leads."
    return figures.bars(note, [[Panel("Longest stall of a hot key for the clients of healthy nodes", bars)]])
