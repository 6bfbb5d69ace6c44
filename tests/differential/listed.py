"""Deliberate differences from Cassandra. docs/cql.md gives the reason for each, under the same name."""

from collections.abc import Callable

from .compare import Difference

RULES: dict[str, Callable[[Difference], bool]] = {}


def listed_as(difference: Difference) -> str | None:
    return next((name for name, matches in RULES.items() if matches(difference)), None)
