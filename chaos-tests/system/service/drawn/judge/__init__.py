"""The judge. It sees the machines, the clients, the operator's orders and the status, and never a drawn fault. Each service has its own.

Each file has the rule, the limits and the name of its twin in chaos-tests/deterministic/simulator/src/sim/sites/judge. Change both together.
The twin of `neighbours` is `Judges` in mod.rs there.
"""

from dataclasses import dataclass, replace

from ..draw import SitePlan, name_of
from ..parts import Service
from .history import Evidence, History
from .known import limit_of_product
from .neighbours import check_errors, loses_server
from .observation import Observation
from .power_off import PowerOffRule
from .service import ServiceRule
from .sharing import SharingRule
from .status import StatusRule
from .writes import check_writes

SERVED_FOR = 2_000
WATCHED_FOR = 20_000


@dataclass(frozen=True)
class Finding:
    rule: str
    what: str
    # Set if it is a known limit of the product.
    known: str | None = None

    def __str__(self) -> str:
        return f"{self.known + '; ' if self.known else ''}{self.rule}: {self.what}"


class Judges:
    def __init__(self, site: SitePlan) -> None:
        self._site = site
        self._judges = {it: Judge(site) for it in site.services}

    def take_promise(self) -> None:
        for judge in self._judges.values():
            judge.take_promise()

    def see(self, observations: dict[Service, Observation]) -> list[Finding]:
        by_service = {service: judge.see(observations[service]) for service, judge in self._judges.items()}
        # A machine may lose its power on the grounds of any one service.
        is_groundless = all(any(it.rule == "power-off" for it in found) for found in by_service.values())
        may_lose_power = {machine for judge in self._judges.values() for machine in judge.machines_with_grounds()}

        findings = []
        for service, judge in self._judges.items():
            now, upheld = observations[service], []
            for finding in by_service[service]:
                if finding.rule != "power-off" or is_groundless:
                    upheld.append(finding)
                elif loses_server(now):
                    upheld.append(replace(finding, rule="neighbours"))
            if what := check_errors(judge.evidence(now), may_lose_power):
                upheld.append(Finding("neighbours", what))

            prefix = f"{service.name}: " if self._site.has_neighbours else ""
            findings += [replace(it, what=prefix + it.what) for it in upheld]
        return findings

    def are_settled(self, observations: dict[Service, Observation]) -> bool:
        return all(judge.is_settled(observations[service]) for service, judge in self._judges.items())


class Judge:
    def __init__(self, site: SitePlan) -> None:
        self._site = site
        self._history = History(len(site.machines))
        self._is_promised = False
        self._sharing, self._power_off = SharingRule(), PowerOffRule(site.nodes)
        self._service, self._status = ServiceRule(), StatusRule()
        # The rules that the present outage has broken already.
        self._reported: set[str] = set()

    def take_promise(self) -> None:
        """From now on the client must be served whatever the spares are like, because the status has said `PROTECTED`."""
        self._is_promised = True

    def evidence(self, now: Observation) -> Evidence:
        return Evidence(self._site, now, self._history, self._is_promised)

    def machines_with_grounds(self) -> set[int]:
        """Those whose power-off would be in order for this service's sake."""
        return self._power_off.machines_with_grounds()

    def see(self, now: Observation) -> list[Finding]:
        self._history.add(now)
        evidence = self.evidence(now)

        of_safety = {"sharing": self._sharing.check(evidence), "writes": check_writes(now), "power-off": self._power_off.check(evidence)}
        findings = [Finding(rule, what) for rule, what in of_safety.items() if what]

        if now.server is not None:
            self._reported.clear()
        for rule, what in {"service": self._service.check(evidence), "status": self._status.check(evidence)}.items():
            if what and rule not in self._reported:
                self._reported.add(rule)
                findings.append(Finding(rule, f"{what}; {recent_defects(evidence)}", limit_of_product(rule, evidence)))
        return findings

    def is_settled(self, now: Observation) -> bool:
        """True if watching on would show nothing new, unless another fault comes."""
        began = self._history.outage_began
        if began is None:
            return now.at - self._history.served_since >= SERVED_FOR

        expects_nothing = now.at - max(self._service.last_due, began) >= WATCHED_FOR
        return expects_nothing or "service" in self._reported


def recent_defects(evidence: Evidence) -> str:
    defects = ", ".join(f"{defect} of {name_of(machine)}" for machine, defect, _ in evidence.history.of_outage())
    return f"the service belongs on {name_of(evidence.now.home)}; seen: [{defects}]"
