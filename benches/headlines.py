"""Derives the README's figures from the tables of the performance page."""

import re

from benches import markdown

# In a cell of another database: accordd's throughput divided by that database's.
RATIO = re.compile(r"\*\*([\d.]+)\*\*")


def comparison(results: str) -> str:
    """The first table, without its latencies and ratios."""
    return re.sub(r"/s, p99 [\d.]+ ms|; \*\*[^|]*\)", "", results.split("\n\n")[0])


def losses(simplebank: str, tpcc: str) -> str:
    loads = markdown.parse(simplebank).get("Load", {})
    for title, rows in markdown.parse(tpcc).items():
        loads[f"TPC-C (not audited), {title.partition(';')[0]}"] = rows["tpmC"]
    lost = []
    for load, cells in loads.items():
        for database, cell in cells.items():
            if (ratio := RATIO.search(cell)) and float(ratio[1]) < 1:
                lost.append([load, database, ratio[1]])
    return markdown.table(["accordd is slower at", "than", "Ratio of the throughputs"], lost) if lost else ""


def curve(results: str) -> str:
    rows = markdown.parse(results)["Clients of the mix"]
    clients = ("4", "16", "32")
    database = next(name for name, cell in rows["16"].items() if RATIO.search(cell))
    *first, last = (RATIO.findall(rows[count][database])[0] for count in clients)
    return (
        f"**Few clients.** With {', '.join(clients[:-1])} and {clients[-1]} clients, the mix has "
        f"{', '.join(first)} and {last} times the throughput of {database} with as many connections."
    )


def queries(results: str) -> str:
    rows = list(markdown.parse(results)["CPU time in ms"].values())
    _, own, *others = rows[0]

    def ms(cell: str) -> float:
        return float(cell.partition(" ")[0].replace(",", ""))

    def rounded(ratio: float) -> str:
        """The cells have few digits."""
        return f"{float(f'{ratio:.2g}'):g}"

    lines = []
    for other in others:
        ratios = [ms(cells[own]) / ms(cells[other]) for cells in rows if cells[other]]
        lost = sum(ratio > 1 for ratio in ratios)
        lines.append(
            f"Against {other}, accordd takes {rounded(min(ratios))} to {rounded(max(ratios))} times the CPU time, "
            f"and loses {lost} of {len(ratios)} queries."
        )
    return "**Queries.** " + "\n  ".join(lines)


def memory(results: str) -> str:
    ((size, rows),) = markdown.parse(results).items()
    _, database = rows["read, real disk"]

    def ratios(load: str) -> str:
        return " and ".join(RATIO.findall(rows[f"{load}, {disk} disk"][database])[0] for disk in ("real", "slow"))

    return (
        f"**More data than memory.** With {size}, reads have {ratios('read')} times the throughput of {database} "
        f"on the real disk and a slow one, and updates {ratios('update')}."
    )


def bulk(results: str) -> str:
    (rows,) = markdown.parse(results).values()
    ratios = [float(cells["Ratio"]) for cells in rows.values()]
    return (
        f"**Bulk work.** Loads, exports, backups, jobs and builds take {min(ratios):g} to {max(ratios):g} times as "
        f"long as in PostgreSQL, and accordd loses {sum(ratio > 1 for ratio in ratios)} of {len(ratios)}."
    )


def regions(results: str) -> str:
    rows = markdown.parse(results)["Round trips"]

    def span(statement: str) -> str:
        trips = sorted(float(part) for cell in rows[statement].values() for part in cell.split("/"))
        return f"{trips[0]:.2f}" if trips[0] == trips[-1] else f"{trips[0]:.2f} to {trips[-1]:.2f}"

    return (
        f"**Three regions.** A write takes {span('write')} round trips to the nearest majority, "
        f"a strict read {span('strict read')}, and a local read {span('local read')}."
    )


def scaling(results: str) -> str:
    rows = markdown.parse(results)["Of linear"]
    six, twelve = (rows[f"{size} nodes, mix"]["peak"].partition(" (")[0] for size in (6, 12))
    return (
        f"**Scaling out.** At the peak of the mix, six nodes reach {six} of linear scaling from three, "
        f"and twelve reach {twelve}."
    )


def sick_node(results: str) -> str:
    faults = markdown.parse(results)["Fault"].values()

    def column(name: str) -> list[float]:
        return [float(cells[name]) for cells in faults if cells[name]]

    return (
        f"**A sick node.** In {len(faults)} kinds of fault, {sum(column('Failed')):.0f} requests to healthy nodes "
        f"failed, and a key stalled for at most {max(column('Stall, s')):.2f} s.\n"
        f"  With a sick leader, etcd stalled for up to {max(column('etcd: stall, s')):.2f} s."
    )


def stability(results: str) -> str:
    change = markdown.parse(results)["In turns"]["Transfers per second"]["Change"]
    return f"**Stability.** After 30 minutes at full load, the throughput differs by {change} from a fresh cluster's."


def summary(results: dict[str, str]) -> str:
    """`results` has the tables of each section. A section without any has no headline."""
    sentences = {
        "curve": curve,
        "queries": queries,
        "memory": memory,
        "bulk": bulk,
        "regions": regions,
        "scale-out": scaling,
        "sick-node": sick_node,
        "stability": stability,
    }
    points = [f"- {sentence(results[name])}" for name, sentence in sentences.items() if results.get(name)]
    parts = [comparison(results["compare"]), losses(results["compare"], results["tpcc"]), "\n".join(points)]
    return "\n\n".join(part for part in parts if part)
