"""The table and the plot of a comparison."""

from collections.abc import Callable, Sequence
from statistics import median

from benches import figures, markdown
from benches.figures import Bar, Panel

from .subject import Figures, Load, Subject

# For each load, the rounds of each subject.
Results = dict[Load, list[list[Figures]]]


def cell(rounds: list[Figures], first: list[Figures] | None = None) -> str:
    text = f"{median(it.per_second for it in rounds):,.0f}/s, p99 {median(it.p99_ms for it in rounds):.1f} ms"
    if failed := round(max(it.failed_percent for it in rounds), 2):
        text += f", up to {failed} % failed"
    if first and rounds is not first:
        ratios = [ours.per_second / max(theirs.per_second, 1) for ours, theirs in zip(first, rounds, strict=True)]
        text += f"; {markdown.ratio(ratios)}"
    return text


def table(subjects: Sequence[Subject], results: Results) -> str:
    rows = [[str(load), *(cell(rounds, each[0]) for rounds in each)] for load, each in results.items()]
    lines = [markdown.table(["Load", *(subject.name for subject in subjects)], rows)]
    lines += ["", "Bold figures are the first column's throughput divided by this one's, round by round.", ""]
    for index, subject in enumerate(subjects):
        shares = [it.busiest_thread for it in next(iter(results.values()))[index] if it.busiest_thread]
        busiest = (
            f" Under the first load, a node's busiest thread used {median(shares):.0%} of its CPU time."
            if shares
            else ""
        )
        lines.append(f"- {subject.name} {subject.conditions}.{busiest}")
    return "\n".join([*lines, "", cost_table(subjects, results)]) + "\n"


def cost_table(subjects: Sequence[Subject], results: Results) -> str:
    names = list(next(iter(results.values()))[0][0].costs)
    rows = []
    for load, each in results.items():
        for subject, rounds in zip(subjects, each, strict=True):
            if rounds[0].costs:
                costs = (median(it.costs[name] for it in rounds) for name in names)
                rows.append([f"{subject.name}: {load}", *(f"{cost:,.{2 * (cost < 50)}f}" for cost in costs)])
    return markdown.table(["Per transaction", *names], rows)


def plot(subjects: Sequence[Subject], results: Results) -> str:
    grid = []
    for load, each in results.items():
        rates = [median(it.per_second for it in rounds) for rounds in each]
        bars = [Bar(subjects[index].name, rate, f"{rate:,.0f}", index) for index, rate in enumerate(rates)]
        grid.append([Panel(str(load), bars)])
    return figures.bars("SimpleBank transactions per second; each load has its own scale", grid, has_one_scale=False)


def curve_table(subjects: Sequence[Subject], results: Results) -> str:
    """The first subject is accordd, and its costs show what more clients save."""
    names = ("CPU, µs", "messages", "members of its bundle")
    rows = []
    for load, each in results.items():
        costs = (median(it.costs[name] for it in each[0]) for name in names)
        cells = (cell(rounds, each[0]) for rounds in each)
        rows.append([f"{load.clients:,}", *cells, *(f"{cost:.{int(cost < 50)}f}" for cost in costs)])
    return markdown.table(["Clients of the mix", *(subject.name for subject in subjects), *names], rows) + "\n"


def curve_plot(subjects: Sequence[Subject], results: Results) -> str:
    def lines(figure: Callable[[Figures], float]) -> dict[str, list[float]]:
        return {
            subject.name: [median(map(figure, each[index])) for each in results.values()]
            for index, subject in enumerate(subjects)
        }

    panels = {"transactions per second": lines(lambda it: it.per_second), "p99, ms": lines(lambda it: it.p99_ms)}
    return figures.curves("The mix of SimpleBank", "clients", [load.clients for load in results], panels)
