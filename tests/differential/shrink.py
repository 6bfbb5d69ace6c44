"""Reduces a difference to few and short statements."""

from collections.abc import Awaitable, Callable, Sequence
from itertools import islice

from .compare import Difference
from .statement import Statement

# Runs statements on an empty table and returns the first unlisted difference.
Replay = Callable[[Sequence[Statement]], Awaitable[Difference | None]]


class Shrinker:
    """Keeps each simplification after which the last statement still differs in the same aspect."""

    def __init__(self, difference: Difference, replay: Replay, replays_max: int) -> None:
        self.best = difference
        self.replay = replay
        self.replays_left = replays_max

    @property
    def statements(self) -> list[Statement]:
        return [step.statement for step in self.best.steps]

    async def shrink(self) -> Difference:
        *earlier, last = self.best.steps
        writes = [step.statement for step in earlier if step.theirs.succeeded and not step.statement.is_read]
        for kept in ([], writes[-1:], writes):
            if await self.attempt([*kept, last.statement]):
                break
        previous = None
        while self.best is not previous:
            previous = self.best
            await self.remove_statements()
            for index in reversed(range(len(self.best.steps))):
                await self.simplify_statement(index)
        return self.best

    async def attempt(self, statements: Sequence[Statement]) -> bool:
        if not self.replays_left:
            return False
        self.replays_left -= 1
        found = await self.replay(statements)
        if not found or found.aspect != self.best.aspect or len(found.steps) != len(statements):
            return False
        self.best = found
        return True

    async def remove_statements(self) -> None:
        size = len(self.best.steps) // 2
        while size:
            start = 0
            while start < len(self.best.steps) - 1:
                *earlier, last = self.statements
                if not await self.attempt([*earlier[:start], *earlier[start + size :], last]):
                    start += size
            size //= 2

    async def simplify_statement(self, index: int) -> None:
        rejected = 0
        while self.replays_left and (simpler := next(islice(self.statements[index].simpler(), rejected, None), None)):
            statements = self.statements
            statements[index] = simpler
            if not await self.attempt(statements):
                rejected += 1
