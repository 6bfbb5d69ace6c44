"""What a server answered to one statement."""

from dataclasses import dataclass, field
from typing import NamedTuple

Row = tuple[bytes | None, ...]

# Errors that judge the statement, by protocol code. Any other error is a failure of the server.
ERROR_CLASSES = {
    0x0100: "bad_credentials",
    0x1400: "function_failure",
    0x2000: "syntax",
    0x2100: "unauthorized",
    0x2200: "invalid",
    0x2300: "config",
    0x2400: "already_exists",
}


class Spec(NamedTuple):
    """A result column or bind marker."""

    name: str
    type: str


@dataclass(frozen=True, slots=True)
class Outcome:
    """`kind` is `rows`, `void`, `ok` (USE and schema changes), an error class, or `failure`."""

    kind: str
    columns: tuple[Spec, ...] = ()
    rows: tuple[Row, ...] = ()
    markers: tuple[Spec, ...] = ()
    message: str = ""
    # Whether every page but the last had the requested number of rows, and the last had no more.
    has_exact_pages: bool = True
    warnings: tuple[str, ...] = field(default=(), compare=False)

    @property
    def succeeded(self) -> bool:
        return self.kind in ("rows", "void", "ok")

    def __str__(self) -> str:
        parts = [self.kind, self.message]
        for label, specs in (("markers", self.markers), ("columns", self.columns)):
            if specs:
                parts.append(f"{label}({', '.join(' '.join(spec) for spec in specs)})")
        parts += [f"[{', '.join('null' if cell is None else '0x' + cell.hex() for cell in row)}]" for row in self.rows]
        return " ".join(filter(None, parts))
