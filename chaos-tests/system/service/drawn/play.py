"""Plays one draw: in each tick it makes the faults of that moment true, and shows the judge what the machines and the clients see."""

import time
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from pathlib import Path

from rig.wait import looks

from .client import Client
from .cluster import DrawnCluster
from .draw import Draw, Fault, Kind, name_of
from .judge import Finding, Judges
from .judge.observation import Observation
from .observer import Observer
from .operator import Operator
from .parts import FIRST, Service
from .screen import Screen
from .site import DrawnSite
from .timeline import Timeline

TICK_SECONDS = 0.1
# A new site gets so long to call itself protected. Some never can, and are played all the same.
PROTECTION_SECONDS = 20
LAST_AUDIT_SECONDS = 20
# The site is watched at least this long after a fault has ended.
AFTER_END = 8_000
# A fault that never ends is watched for `gray_after` and this.
AFTER_LIMIT = 12_000
# No play goes on for longer after its faults. Above each limit of the judge.
SETTLING_MAX = 400_000

# A fault on one of the machines that it hits, or on the first service.
Hit = tuple[Kind, int | None]


@dataclass
class Outcome:
    timeline: Timeline = field(default_factory=Timeline)
    findings: list[Finding] = field(default_factory=list)
    has_tested_protection: bool = False
    # The longest time between two observations. It shows how busy the host was.
    step_max: int = 0

    def has_failed(self) -> bool:
        return any(it.known is None for it in self.findings)


def play(draw: Draw, usr: Path, work: Path, logs: Path, outcome: Outcome) -> None:
    """Fills `outcome` as it goes, so that an error of the rig loses nothing."""
    timeline = outcome.timeline
    with ExitStack() as stack:
        site = stack.enter_context(DrawnSite(draw.site, usr, work, logs, timeline))
        cluster = DrawnCluster(site)
        cluster.set_up()
        stack.callback(save_status_and_events, cluster, logs)

        clients = [stack.enter_context(closing(Client(it))) for it in draw.site.services]
        for client in clients:
            client.wait_for_commit()
        screen = stack.enter_context(closing(Screen(cluster, draw.site.services, timeline)))
        for _ in looks(PROTECTION_SECONDS, every=1):
            screen.refresh_status()
            if screen.status.is_protected:
                break

        operator = stack.enter_context(closing(Operator(site, cluster, screen, timeline)))
        Player(draw, site, clients, screen, operator, outcome).run()


def save_status_and_events(cluster: DrawnCluster, logs: Path) -> None:
    """For a person. The judge never reads them."""
    for command in ("status", "events"):
        ended = cluster.hactl(command)
        (logs / f"{command}.txt").write_text(ended.stdout + ended.stderr)


class Player:
    def __init__(self, draw: Draw, site: DrawnSite, clients: list[Client], screen: Screen, operator: Operator, outcome: Outcome) -> None:
        self._site, self._clients, self._screen, self._operator = site, clients, screen, operator
        self._outcome, self._timeline = outcome, outcome.timeline
        self._observer = Observer(site, clients, screen, operator, self._timeline)
        self._judges = Judges(draw.site)
        self._faults, self._tests_protection = list(draw.faults), draw.tests_protection
        self._present: set[Hit] = set()
        self._last_tick = -1

        def watched_until(fault: Fault) -> int:
            if fault.ends_ms is None:
                return fault.begins_ms + draw.site.policy.gray_after + AFTER_LIMIT
            return fault.ends_ms + AFTER_END

        self._watched_until = max(map(watched_until, draw.faults), default=AFTER_END)

    def run(self) -> None:
        self._timeline.start()
        self._screen.start()

        observations = self._tick()
        while not self._outcome.has_failed():
            if self._is_settled(observations) and not self._test_protection(observations[FIRST]):
                break
            time.sleep(TICK_SECONDS)
            observations = self._tick()

        if not self._outcome.has_failed():
            self._compare_rows([it for it in self._clients if observations[it.service].server is not None])

    def _tick(self) -> dict[Service, Observation]:
        for error in (self._screen.error, self._operator.error, *(it.error for it in self._site.machines), *(it.error for it in self._clients)):
            if error:
                raise error

        now = self._timeline.now()
        self._follow_draw(now)
        step, self._last_tick = now - self._last_tick, now
        self._outcome.step_max = max(self._outcome.step_max, step)

        observations = self._observer.observe(now, step)
        for finding in self._judges.see(observations):
            self._outcome.findings.append(finding)
            self._timeline.note(str(finding))
        return observations

    def _compare_rows(self, clients: list[Client]) -> None:
        """The ticks go on meanwhile, because a fault may still flap."""
        for client in clients:
            client.audit_again()

        for _ in looks(LAST_AUDIT_SECONDS, every=TICK_SECONDS):
            clients = [it for it in clients if not it.is_audited()]
            self._tick()
            if not clients or self._outcome.has_failed():
                return
        for client in clients:
            self._timeline.note_not_played(f"the last comparison of the rows of {client.service.name}", "the database does not answer")

    def _follow_draw(self, now: int) -> None:
        present = {(it.kind, machine) for it in self._faults for machine in it.machines if it.is_present(machine, self._last_tick, now)}
        if present == self._present:
            return

        for number, machine in enumerate(self._site.machines):
            machine.set_faults(frozenset(kind for kind, hit in present if hit == number))

        for hits, verb, tell in ((self._present - present, "ends", self._operator.end), (present - self._present, "begins", self._operator.begin)):
            for kind, hit in sorted(hits, key=str):
                self._timeline.note(f"{kind} {verb}" + ("" if hit is None else f" on {name_of(hit)}"))
                tell(kind, None if hit is None else self._site.machines[hit])

        self._site.set_uplink(is_down=any(kind is Kind.UPLINK_DOWN for kind, _ in present))
        self._present = present

    def _is_settled(self, observations: dict[Service, Observation]) -> bool:
        at = observations[FIRST].at
        is_moving = self._screen.has_running_plan and all(it.server is not None for it in observations.values())
        waits_for_move = is_moving and at < self._watched_until + AFTER_LIMIT

        is_quiet = at >= self._watched_until and self._judges.are_settled(observations) and not waits_for_move
        return is_quiet or at >= self._watched_until + SETTLING_MAX

    def _test_protection(self, now: Observation) -> bool:
        """Takes `PROTECTED` at its word, once. True if it has."""
        is_wanted, self._tests_protection = self._tests_protection, False
        if not is_wanted or not now.status.is_protected or now.server is None:
            return False

        self._faults.append(Fault(Kind.HANG, [now.home], begins_ms=now.at + 1, lasts_ms=None))
        # The clients take a moment to notice.
        self._watched_until = now.at + AFTER_END
        self._judges.take_promise()
        self._outcome.has_tested_protection = True
        return True
