"""A consumer that applies the events of the feed as docs/reference/feed.md describes them, to one table.

The table has the partition key p and the clustering columns c (descending) and d.
"""

from typing import Any

Json = dict[str, Any]

STATIC = ()


def order(key: Json) -> tuple[Any, ...]:
    """The clustering values of a key or a bound, so that they sort as the rows do."""
    return tuple(-key[name] if name == "c" else key[name] for name in ("c", "d") if name in key)


def is_within(row: tuple[Any, ...], start: Json | None, end: Json | None) -> bool:
    for bound, is_start in ((start, True), (end, False)):
        if bound:
            limit = order(bound["key"])
            prefix = row[: len(limit)]
            if not (bound["inclusive"] if prefix == limit else (prefix > limit) == is_start):
                return False
    return True


class Copy:
    def __init__(self) -> None:
        # By partition and row, the cells: (column, element or None) -> (value, write time). "" is the row's own cell.
        self.rows: dict[tuple[int, tuple[Any, ...]], dict[tuple[str, Any], tuple[Any, int]]] = {}
        self.types: dict[str, str] = {}

    def apply(self, event: Json) -> None:
        for change in event["changes"]:
            if "columns" in change:
                self.types = {column["name"]: column["type"] for column in change["columns"]}
                if change["op"] in ("truncate", "drop_table"):
                    self.rows.clear()
            elif change["op"].startswith("delete"):
                self.delete(change)
            else:
                self.write(change, event.get("time", 0))

    def delete(self, change: Json) -> None:
        for (partition, row), cells in self.rows.items():
            is_hit = {
                "delete": row == order(change["key"]),
                "delete_partition": True,
                "delete_static": row == STATIC,
                "delete_range": row != STATIC and is_within(row, change.get("from"), change.get("to")),
            }[change["op"]]
            if is_hit and partition == change["key"]["p"]:
                for name in [name for name, (_, time) in cells.items() if time <= change.get("up_to_writetime", time)]:
                    del cells[name]

    def elements(self, column: str, value: Any, change: Json) -> list[tuple[Any, Any]]:
        kind = self.types[column].partition("<")[0]
        if kind == "list":
            return list(zip(change["positions"][column], value, strict=True))
        if kind == "set":
            return [(member, True) for member in value]
        if kind in ("map", "point"):
            return [(key, item) for key, item in value.items() if item is not None]
        return [(None, value)]

    def write(self, change: Json, time: int) -> None:
        cells = self.rows.setdefault((change["key"]["p"], order(change["key"])), {})
        if change["op"] == "insert":
            cells["", None] = (True, change.get("row_writetime", time))
        written = {}
        for column, value in change["values"].items():
            for name in [name for name in cells if name[0] == column]:
                del cells[name]
            written[column] = [] if value is None else self.elements(column, value, change)
        for column, edits in change.get("edits", {}).items():
            for key in edits["remove"]:
                cells.pop((column, key), None)
            written[column] = [(put, True) if self.types[column].startswith("set") else put for put in edits["put"]]
        for column, elements in written.items():
            times = change.get("writetime", {}).get(column)
            for index, (key, value) in enumerate(elements):
                cells[column, key] = (value, (times[index] if isinstance(times, list) else times) or time)

    def value(self, column: str, cells: dict[tuple[str, Any], tuple[Any, int]]) -> Any:
        elements = {key: value for (name, key), (value, _) in cells.items() if name == column}
        kind = self.types[column].partition("<")[0]
        if not elements or None in elements:
            return elements.get(None)
        if kind == "point":
            return {"x": None, "y": None, **elements}
        return {"list": [elements[key] for key in sorted(elements)], "set": sorted(elements)}.get(kind, elements)

    def select(self) -> list[Json]:
        """The rows as SELECT JSON * returns them, in no order."""
        found = []
        live = {key: cells for key, cells in self.rows.items() if any(name in (*self.types, "") for name, _ in cells)}
        for (partition, row), cells in live.items():
            if row != STATIC or not any(other == partition and key != STATIC for other, key in live):
                both = {**live.get((partition, STATIC), {}), **cells}
                key = {"p": partition, "c": -row[0] if row else None, "d": row[1] if row else None}
                found.append({column: self.value(column, both) for column in self.types} | key)
        return found
