"""What the judge remembers of earlier observations."""

import math
from dataclasses import dataclass

from ..draw import Policy, SitePlan
from .observation import Defect, Observation

# How long the manual lets a node take to return from an outage that it shared.
RETURN_TIME = 30_000
# A defect that returns within this time has not ended: it flaps.
GAP_MAX = 10_000


@dataclass(frozen=True)
class Episode:
    """The time in which something was present, with short gaps."""

    began: int
    last_seen: int
    # How often it has appeared.
    onsets: int
    present_for: int


def extended(earlier: Episode | None, now: Observation) -> Episode:
    """The episode after one more observation in which it is present."""
    if earlier is None or now.at - earlier.last_seen > GAP_MAX:
        return Episode(now.at, now.at, 1, now.step)

    has_returned = now.at - earlier.last_seen > now.step
    return Episode(earlier.began, now.at, earlier.onsets + has_returned, earlier.present_for + now.step)


def has_lasted(episode: Episode | None, at: int, length: int) -> bool:
    """True if it is present, and began at least so long ago."""
    return episode is not None and episode.last_seen == at and at - episode.began >= length


@dataclass(frozen=True)
class Absence:
    """An unbroken time in which a machine was silent, or the members had no quorum."""

    began: int
    ended: int | None = None


def followed(absence: Absence | None, is_absent: bool, at: int) -> Absence | None:
    if absence is not None and absence.ended is None:
        return absence if is_absent else Absence(absence.began, at)
    return Absence(at) if is_absent else absence


class History:
    def __init__(self, machines: int) -> None:
        self.episodes: dict[tuple[int, Defect], Episode] = {}
        # The newest of each machine. That of a cold spare does not count.
        self.silences: list[Absence | None] = [None] * machines
        self.lost_quorum: Absence | None = None
        # Since when the client is not served.
        self.outage_began: int | None = None
        self.served_since = 0
        # An operator has had the service shut down in the present outage.
        self.has_shutdown = False
        # The machines that were off on purpose when the client was last served.
        self.cold: set[int] = set()

    def add(self, now: Observation) -> None:
        for number, machine in enumerate(now.machines):
            for defect in machine.defects:
                is_intended = defect is Defect.OFF and machine.standing.is_cold
                if not is_intended:
                    self.episodes[number, defect] = extended(self.episodes.get((number, defect)), now)
            self.silences[number] = followed(self.silences[number], machine.is_silent() and not machine.standing.is_cold, now.at)
        self.lost_quorum = followed(self.lost_quorum, not now.has_quorum, now.at)

        self.has_shutdown = now.server is None and (self.has_shutdown or now.orders.is_shut_down)
        if now.server is not None:
            if self.outage_began is not None:
                self.outage_began, self.served_since = None, now.at
            self.cold = {number for number, it in enumerate(now.machines) if it.standing.is_cold}
        elif self.outage_began is None:
            self.outage_began = now.at

    def since(self, at: int) -> list[tuple[int, Defect, Episode]]:
        """The defects that were present at some time since `at`."""
        return [(machine, defect, it) for (machine, defect), it in sorted(self.episodes.items()) if it.last_seen >= at]

    def of_outage(self) -> list[tuple[int, Defect, Episode]]:
        """Those of the present outage, and of the moments before it."""
        return [] if self.outage_began is None else self.since(self.outage_began - GAP_MAX)

    def quorum_age(self, at: int) -> float:
        """For how long the members have had their quorum."""
        if self.lost_quorum is None:
            return math.inf
        return 0 if self.lost_quorum.ended is None else at - self.lost_quorum.ended


@dataclass(frozen=True)
class Evidence:
    """All that a rule may look at."""

    site: SitePlan
    now: Observation
    history: History
    # The active node was made to hang because the status said `PROTECTED`.
    is_promised: bool

    @property
    def policy(self) -> Policy:
        return self.site.policy
