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
    sentences = {"scale-out": scaling, "sick-node": sick_node, "stability": stability}
    points = [f"- {sentence(results[name])}" for name, sentence in sentences.items() if results.get(name)]
    parts = [comparison(results["compare"]), losses(results["compare"], results["tpcc"]), "\n".join(points)]
    return "\n\n".join(part for part in parts if part)
