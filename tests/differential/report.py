"""Counts of a run."""

import re
from collections import Counter
from dataclasses import dataclass, field

from .compare import Difference, Step

NOT_RECORDED = "the run differs from the recording"


def gist(message: str) -> str:
    """The first words of an error message without names and values, to group similar errors."""
    return " ".join(re.findall(r"\b[A-Za-z]{3,}\b", re.sub(r"'.*'|<.*>|\bkey\b", "", message))[:5])


def signature(difference: Difference) -> str:
    """Differences with the same signature probably have the same cause."""
    reason = gist(difference.theirs.message or difference.ours.message)
    return f"{difference.aspect}: {reason or difference.cause.kind}"


@dataclass
class Report:
    kinds: Counter[str] = field(default_factory=Counter)
    checks: int = 0
    tables: int = 0
    equal: Counter[str] = field(default_factory=Counter)
    not_comparable: Counter[str] = field(default_factory=Counter)
    listed: Counter[str] = field(default_factory=Counter)
    unlisted: Counter[str] = field(default_factory=Counter)
    # The numbers of the tables with unlisted differences.
    differing_tables: set[int] = field(default_factory=set)

    def count(self, step: Step, *, equal: bool) -> None:
        if step.statement.kind == "check":
            self.checks += 1
            return
        self.kinds[step.statement.kind] += 1
        if equal:
            self.equal["no rows" if step.ours.kind == "rows" and not step.ours.rows else step.ours.kind] += 1

    def leave_recording(self, table: int, reason: str, last: Step | None) -> None:
        """The tester reacts to a new difference with requests that a recording lacks, so this counts as unlisted."""
        print(f"table {table}: {reason}")
        if last:
            print(f"  after {last.statement.text()}\n  accordd:   {last.ours}\n  Cassandra: {last.theirs}")
        self.unlisted[NOT_RECORDED] += 1
        self.differing_tables.add(table)

    def summary(self) -> str:
        return (
            f"{self.kinds.total()} statements and {self.checks} content checks on {self.tables} tables: "
            f"{self.not_comparable.total()} not comparable, {self.listed.total()} listed differences, "
            f"{self.unlisted.total()} unlisted differences"
        )

    def __str__(self) -> str:
        sections = {
            "Statements": self.kinds,
            "Equal outcomes": self.equal,
            "Not comparable (Cassandra failed)": self.not_comparable,
            "Listed differences": self.listed,
            "Unlisted differences": self.unlisted,
        }
        lines = []
        for title, counts in sections.items():
            if counts:
                lines += [title, *(f"{count:9} {name}" for name, count in counts.most_common())]
        return "\n".join([*lines, self.summary()])
