"""One fault on the guide's site, and what the client has waited. It fails on two holders and on lost rows, whatever the product."""

import math
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from enum import Enum, auto
from itertools import pairwise
from typing import Protocol

from rig.checks import require
from rig.slow_bmc import PowerCut
from rig.wait import looks

from ..client import Client, Commit, query
from ..server import Server
from ..watcher import Watcher
from .site import GuideSite

# Twice the longest interval of Pacemaker's monitors.
LIMIT_SECONDS = 120
# The client's pause between two commits, and between two attempts to connect.
PAUSE_SECONDS = 0.05
# A longer time between two commits is a wait, even if the same postmaster makes both.
STALL_SECONDS = 1
# A second interruption or a power cut within this time after the recovery still counts.
AFTERMATH_SECONDS = 5


class Part(Enum):
    """What a product must look at to notice a fault."""

    NODE = auto()
    LINK = auto()
    SERVICE = auto()


class Product(Protocol):
    """A cluster that runs the database on the site, and what its operator does."""

    def poll_seconds(self, part: Part) -> float:
        """The longest interval at which it looks at that part."""

    def order_move(self, to: Server, ends_users: bool) -> None:
        """Orders a planned move, and does not wait for it. With `ends_users`, the operator allows it to end the volume's other users."""

    def readmit(self, server: Server) -> None:
        """What the operator must do once a server is repaired."""

    def has_spare(self, server: Server) -> bool: ...

    def report(self) -> str:
        """Its own account of what has happened."""


Step = Callable[["Play", Server], object]


@dataclass(frozen=True)
class Fault:
    """Each step gets the server that had the service before the fault."""

    name: str
    text: str
    part: Part
    inject: Step
    prepare: Step | None = None
    # After the recovery, waits for as long as the fault could still cost the server its power.
    follow: Step | None = None
    # With this, the fault happens twice, with this step in between. The second outage is the one that counts.
    between: Step | None = None
    needs_storage_paths: bool = False


@dataclass(frozen=True)
class Outage:
    victim: str
    # The Unix time of the fault.
    began: float
    # What the client has waited. Infinite if it was still waiting at the limit.
    seconds: float
    power_cuts: list[PowerCut]

    @property
    def has_ended(self) -> bool:
        return math.isfinite(self.seconds)


class Play(ExitStack):
    def __init__(self, site: GuideSite, product: Product, client: Client) -> None:
        super().__init__()
        self.site, self.product, self.client = site, product, client

    def measure(self, fault: Fault, limit_seconds: float = LIMIT_SECONDS, phase: float = 0) -> Outage:
        """`phase`, from 0 to 1, delays the fault by that share of the interval at which the product looks for it."""
        if fault.between:
            first = self._suffer(fault, limit_seconds, phase=0)
            if not first.has_ended:
                return first
            fault.between(self, self.site.servers[first.victim])

        return self._suffer(fault, limit_seconds, phase)

    def is_served(self) -> bool:
        return time.time() - self.client.commits[-1].at < AFTERMATH_SECONDS

    def _suffer(self, fault: Fault, limit_seconds: float, phase: float) -> Outage:
        victim = self.site.servers[self.client.next_commit().server]
        if fault.prepare:
            fault.prepare(self, victim)
        time.sleep(phase * self.product.poll_seconds(fault.part))

        # Each database has about a second of log to replay.
        query("checkpoint")
        before = self.client.keep_writing(1)[-1]
        require(before.server == victim.name, f"the service has left {victim.name} before the fault")

        began = time.time()
        fault.inject(self, victim)
        seconds = math.inf
        if self._recovers(before, began + limit_seconds):
            if fault.follow:
                fault.follow(self, victim)
            self.client.keep_writing(AFTERMATH_SECONDS)
            seconds = waited([it for it in self.client.commits[:] if it.row >= before.row])

        cuts = [cut for chassis in self.site.chassis.values() for cut in chassis.cuts if cut.asked >= began]
        return Outage(victim.name, began, seconds, cuts)

    def _recovers(self, before: Commit, deadline: float) -> bool:
        for _ in looks(deadline - time.time(), every=0.1):
            if not is_same_postmaster(before, self.client.commits[-1]):
                return True

        require(not self.is_served(), f"the fault has had no lasting effect: the same postmaster still commits on {before.server}")
        return False


def is_same_postmaster(one: Commit, other: Commit) -> bool:
    return (one.server, one.started) == (other.server, other.started)


def waited(commits: list[Commit]) -> float:
    """The sum of all interruptions, up to the first commit of the last postmaster."""
    total = stalls = 0.0
    for earlier, later in pairwise(commits):
        gap = later.at - earlier.at
        if not is_same_postmaster(earlier, later):
            total, stalls = total + stalls + gap, 0
        elif gap > STALL_SECONDS:
            stalls += gap

    return total


def new_client() -> Client:
    return Client(connect_seconds=PAUSE_SECONDS, pause_seconds=PAUSE_SECONDS)


@contextmanager
def playing(site: GuideSite, start: Callable[[GuideSite, Client], Product]) -> Iterator[Play]:
    """Starts the product. At the end there must never have been two holders, and no committed row may be lost.

    The product's report is saved beside the journals.
    """
    with closing(Watcher(site.servers.values())) as watcher, closing(new_client()) as client:
        watcher.start()
        with Play(site, start(site, client), client) as play:
            try:
                yield play
            finally:
                site.logs.mkdir(parents=True, exist_ok=True)
                (site.logs / "report.txt").write_text(play.product.report())

            if not play.is_served():
                site.salvage_database()
            watcher.check()
            client.check_rows()
