"""The faults. Each is a context that makes a node or a link sick, and heals it at the end."""

import math
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial
from signal import SIGCONT, SIGKILL, SIGSTOP, SIGTERM
from threading import Event

from tests.slow_disk import HUNG_S

from .accordd import Accordd
from .load import HOT_KEYS, Request, in_background
from .subject import WITH_DATA, Subject

# The time for a coordinator to send its PreAccepts. It counts towards the stall.
SETUP_S = 0.03
# Drivers reconnect after one to three seconds.
RESTART_PAUSE_S = 3


class Stage:
    """The cluster during one fault, which strikes the first of `nodes`."""

    def __init__(self, subject: Subject) -> None:
        self.subject = subject
        self.nodes = subject.by_rank()
        self.victim, *peers = self.nodes
        self.inbound = [(peer, self.victim) for peer in peers]
        self.outbound = [(self.victim, peer) for peer in peers]
        # From when and until when each node counts as sick.
        self.sick = {self.victim: (0.0, math.inf)}

    def avoids_sick_nodes(self, request: Request) -> bool:
        """Whether the request failed or succeeded at a healthy node, after any retries."""
        periods = (self.sick[node] for node in request.nodes[-1:] if node in self.sick)
        return not any(began <= request.ended and request.began <= ended for began, ended in periods)

    def strand_transactions(self) -> None:
        """Makes the victim begin a write to each hot key, whose votes it does not get."""
        self.subject.drop_packets(self.inbound, WITH_DATA)
        for key in range(HOT_KEYS):
            self.subject.send(Request("hot", key, time.monotonic()), self.victim)
        time.sleep(SETUP_S)


@contextmanager
def freeze(stage: Stage) -> Iterator[None]:
    stage.strand_transactions()
    stage.subject.running[stage.victim].send_signal(SIGSTOP)
    stage.subject.drop_packets([])
    yield
    stage.subject.running[stage.victim].send_signal(SIGCONT)


@contextmanager
def kill(stage: Stage) -> Iterator[None]:
    stage.strand_transactions()
    stage.subject.stop(stage.victim, SIGKILL)
    stage.subject.drop_packets([])
    yield
    stage.subject.serve(stage.victim)


@contextmanager
def dropping(stage: Stage, directions: list[tuple[int, int]], which: str = "") -> Iterator[None]:
    stage.subject.drop_packets(directions, which)
    yield
    stage.subject.drop_packets([])


def deaf(stage: Stage) -> AbstractContextManager[None]:
    return dropping(stage, stage.inbound, WITH_DATA)


def mute(stage: Stage) -> AbstractContextManager[None]:
    return dropping(stage, stage.outbound, WITH_DATA)


def loss(stage: Stage) -> AbstractContextManager[None]:
    return dropping(stage, stage.inbound + stage.outbound, "numgen random mod 100 < 5")


def cut(stage: Stage, rank: int = 0) -> AbstractContextManager[None]:
    # Both ends still reach a quorum, so no request is excused.
    stage.sick = {}
    one, other = stage.nodes[rank : rank + 2]
    return dropping(stage, [(one, other), (other, one)])


def flap(stage: Stage) -> AbstractContextManager[None]:
    def repeat(stop: Event) -> None:
        while not stop.is_set():
            with cut(stage):
                stop.wait(1)
            stop.wait(1)

    return in_background(repeat)


def stutter(stage: Stage) -> AbstractContextManager[None]:
    def repeat(stop: Event) -> None:
        while not stop.is_set():
            stage.subject.running[stage.victim].send_signal(SIGSTOP)
            stop.wait(0.4)
            stage.subject.running[stage.victim].send_signal(SIGCONT)
            stop.wait(0.1)

    return in_background(repeat)


@contextmanager
def slow_disk(stage: Stage, sync_s: float = 0, read_s: float = 0) -> Iterator[None]:
    assert isinstance(stage.subject, Accordd)
    disk = stage.subject.disks[stage.victim]
    disk.delay(sync_s, read_s)
    yield
    if disk.delayed_calls() == 0:
        raise RuntimeError("the slow disk has delayed no call; the program must be linked dynamically")
    disk.delay()


@contextmanager
def rolling_restart(stage: Stage) -> Iterator[None]:
    for node in stage.nodes:
        began = time.monotonic()
        stage.subject.stop(node, SIGTERM)
        stage.sick[node] = (began, time.monotonic())
        stage.subject.serve(node)
        stage.subject.wait_healthy()
        time.sleep(RESTART_PAUSE_S)
    yield


@dataclass(frozen=True)
class Fault:
    title: str
    inject: Callable[[Stage], AbstractContextManager[None]]
    # Matches a problem of `status` that names the node and a true reason. None if the fault does not last.
    diagnosis: str | None
    # etcd bypasses the C library, so its disk cannot be slowed in the same way.
    is_of_disk: bool = False


def link(one: str, other: str) -> str:
    trouble = "(has no link to|does not answer|has a link that repeatedly stalls.* as seen by)"
    return f"node {one} {trouble} node {other}|node {other} {trouble} node {one}"


DOWN = "node 1 (is down|does not answer)"
# A node that is not ready speaks of itself as "this node".
VICTIM = "node 1 (is not ready: this node )?"
CUT_OFF = f"{VICTIM}(does not answer|cannot exchange messages)"
DEAF = f"{CUT_OFF}|{VICTIM}sends messages but does not receive"
SYNCS = f"{VICTIM}(syncs its disk much more slowly|has a disk that does not finish a sync)"
READS = f"{VICTIM}reads its disk much more slowly"
FAULTS = {
    "freeze": Fault("A node freezes", freeze, DOWN),
    "deaf": Fault("A node cannot receive", deaf, DEAF),
    "mute": Fault("A node cannot send", mute, CUT_OFF),
    "cut": Fault("The link 1-2 is cut", cut, link("1", "2")),
    "cut-2-3": Fault("The link 2-3 is cut", partial(cut, rank=1), link("2", "3")),
    "flap": Fault("The link 1-2 flaps", flap, link("1", "2")),
    "hung-sync": Fault("fsync hangs", partial(slow_disk, sync_s=HUNG_S), SYNCS, is_of_disk=True),
    "slow-sync": Fault("fsync takes 200 ms", partial(slow_disk, sync_s=0.2), SYNCS, is_of_disk=True),
    "slow-read": Fault("Disk reads take 100 ms", partial(slow_disk, read_s=0.1), READS, is_of_disk=True),
    "stutter": Fault("A node is stopped 80 % of the time", stutter, f"{VICTIM}pauses repeatedly"),
    "loss": Fault("A node loses 5 % of its packets", loss, f"{VICTIM}has a link that .*loses packets"),
    "kill": Fault("A node is killed", kill, DOWN),
    "restart": Fault("Rolling restart", rolling_restart, None),
}
