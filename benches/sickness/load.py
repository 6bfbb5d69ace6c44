"""A steady load that does not wait for answers, and the figures of a part of it."""

import math
import random
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import pairwise
from threading import Event
from typing import Literal

from tests.launcher import wait_until

RATE = 200
HOT_KEYS = 3
COLD_KEYS = 30_000
Kind = Literal["hot", "read", "write"]
SHARES: dict[Kind, int] = {"hot": 30, "read": 35, "write": 35}


@dataclass
class Request:
    kind: Kind
    key: int
    # When it was due, so that a late client hides no latency.
    began: float
    ended: float = math.inf
    # The nodes that the client has tried.
    nodes: tuple[int, ...] = ()
    error: str | None = None

    def end(self, nodes: tuple[int, ...], error: str | None) -> None:
        self.nodes = nodes
        self.error = error
        self.ended = time.monotonic()


@contextmanager
def in_background(work: Callable[[Event], None]) -> Iterator[None]:
    """Runs `work` in a thread. At the end, sets its event, waits for it and raises its error."""
    stop = Event()
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(work, stop)
        try:
            yield
        finally:
            stop.set()
        running.result()


@contextmanager
def steady_load(send: Callable[[Request], None], seed: str) -> Iterator[list[Request]]:
    """Yields the list of requests, all of which have ended after the block."""
    requests: list[Request] = []
    rng = random.Random(seed)

    def generate(stop: Event) -> None:
        due = time.monotonic()
        while not stop.wait(due - time.monotonic()):
            kind = rng.choices(list(SHARES), list(SHARES.values()))[0]
            requests.append(Request(kind, rng.randrange(HOT_KEYS if kind == "hot" else COLD_KEYS), due))
            send(requests[-1])
            due += 1 / RATE

    with in_background(generate):
        yield requests
    wait_until("all requests have ended", lambda: all(request.ended < math.inf for request in requests))


def percentile_ms(requests: list[Request], share: float) -> float:
    """A failed request counts with the time that it took."""
    latencies = sorted(request.ended - request.began for request in requests)
    return 1000 * latencies[int(share * len(latencies))]


def longest_stall_s(waiting: list[Request], requests: list[Request]) -> float:
    """The longest time for which a write of `waiting` was sent and no write to its hot key succeeded."""
    longest = 0.0
    for key in range(HOT_KEYS):
        successes = sorted(it.ended for it in requests if (it.kind, it.key, it.error) == ("hot", key, None))
        for request in waiting:
            if (request.kind, request.key) == ("hot", key):
                during = [at for at in successes if request.began < at < request.ended]
                last = request.ended
                if request.error and not during:
                    # The key is still stalled after a quick refusal.
                    last = next((at for at in successes if at > last), last)
                times = [request.began, *during, last]
                longest = max(longest, *(later - earlier for earlier, later in pairwise(times)))
    return longest
