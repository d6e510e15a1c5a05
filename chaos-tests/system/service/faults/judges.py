"""The judges. They believe the machines, the BMCs and the client. What the cluster says is only ever the claim that is judged."""

import json
import re
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from enum import Enum
from typing import Any

from rig.checks import Failed
from rig.wait import looks

from ..server import Server
from ..trial import Trial

# From a person's second use of a part until `hactl status --check` is critical.
ALARM_SECONDS = 10
# How long `running` and `PROTECTED` may be untrue, and an outage less than critical. A holder takes 10 s to call its inspection stale, or to fail three checks.
RUNNING_SECONDS = 20
# How long `stopped` may be untrue. It is so only between the first step of a start and the holder's report of it.
STOPPED_SECONDS = 5
# From the end of a fault, or from a fault that a failover mends, until the client commits.
RETURN_SECONDS = 45
# From then until the instance is protected again, with the boot of fenced servers.
PROTECTION_SECONDS = 90
# The client commits many times a second. A longer gap than this is an outage, also on a loaded host.
COMMIT_GAP_SECONDS = 3
CLAIM_PAUSE_SECONDS = 1
# Exit codes of `hactl status --check`.
OK, WARNING, CRITICAL = 0, 1, 2
# The volume always has a file system, so this advice is never right.
FORMAT_ADVICE = re.compile(r'[^"]*(mkfs|has no file system)[^"]*')


class Judge(Enum):
    ONE_USER = "no device and no address is in use on two machines"
    NO_LOST_WRITE = "no acknowledged write is lost"
    POWER = "a machine that runs, is heard and can stop the service loses power only on an order that said so"
    NO_NEEDLESS_STEP = "the service is moved, restarted or started only where that can help"
    TRUE_CLAIMS = "running, stopped, done and PROTECTED agree with the client and the machines, and an unplanned outage is critical"
    HARMLESS_ADVICE = "no next step destroys data"
    RETURN = "once the faults are gone the service returns"


class Finding(Exception):
    """A judge's verdict. It is no `Failed`, so that no wait takes it for "not yet"."""

    def __init__(self, judge: Judge, text: str) -> None:
        super().__init__(text)
        self.judge = judge


class Judges:
    """They judge one fault and its recovery. Excuses end with it."""

    def __init__(self, trial: Trial) -> None:
        self._trial = trial
        # The servers on which a person has put a part of the instance.
        self.used_by_hand: set[str] = set()
        self._may_lose_power: set[str] = set()
        self._must_stay_on: Server | None = None
        self._is_outage_planned = False
        self._earlier_commands = {name: len(bmc.commands) for name, bmc in trial.site.bmcs.items()}
        self._untrue_since: dict[str, float] = {}
        self._raised: Exception | None = None
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._watch_claims, daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._stop.set()
        self._thread.join()

    def note_silenced(self, server: Server) -> None:
        """The fault makes this server hang, stop or lose its network, so it may be fenced."""
        self._may_lose_power.add(server.name)

    def note_cannot_stop(self, server: Server) -> None:
        """The fault takes the volume from this server alone. It cannot stop the service cleanly, so it may be fenced."""
        self._may_lose_power.add(server.name)

    def note_shutdown(self) -> None:
        """An operator wants the service stopped."""
        self._is_outage_planned = True

    @contextmanager
    def in_place(self, server: Server) -> Iterator[None]:
        """No other server may get a part of the instance meanwhile."""
        outer, self._must_stay_on = self._must_stay_on, server
        yield
        self.check()
        self._must_stay_on = outer

    def note_order(self, server: Server, said: str) -> None:
        """The server may lose power if the order said so."""
        if re.search(r"fenc|power(s|ed|ing)?[ -](\w+ )?off|power cut|loses? power", said, re.IGNORECASE):
            self._may_lose_power.add(server.name)

    def check(self) -> None:
        """Raises what the judges that watch all the time have found."""
        if conflicts := self._trial.watcher.conflicts:
            raise Finding(Judge.ONE_USER, describe(conflicts[0]))

        for name, bmc in self._trial.site.bmcs.items():
            commands = [it.text for it in bmc.commands[self._earlier_commands[name] :]]
            if "set power 0" in commands and name not in self._may_lose_power:
                raise Finding(Judge.POWER, f"{name} was powered off")

        if home := self._must_stay_on:
            if elsewhere := {name: parts for name, parts in self._holders().items() if name != home.name}:
                raise Finding(Judge.NO_NEEDLESS_STEP, f"the instance had to stay on {home.name}, but {describe(elsewhere)}")

        if self._raised:
            raise self._raised

    def check_rows(self) -> None:
        if lost := self._trial.client.lost_rows():
            raise Finding(Judge.NO_LOST_WRITE, f"{len(lost)} committed rows are lost, the first is {lost[0]}")

    def check_done(self, order: str, *emptied: Server) -> None:
        """An order that frees these servers has just ended as done."""
        names = {it.name for it in emptied}
        if left := {name: parts for name, parts in self._holders().items() if name in names}:
            raise Finding(Judge.TRUE_CLAIMS, f"`{order}` is done, but {describe(left)}")

    def check_alarm(self) -> None:
        """A person has just made a second machine use a part."""
        self.check_critical(ALARM_SECONDS, Judge.ONE_USER, describe(self._trial.watcher.holders()))

    def check_critical(self, seconds: int, judge: Judge, facts: str) -> None:
        """`hactl status --check` must be critical within that time, because of these facts."""
        for _ in looks(seconds, every=0.5):
            answer = self._trial.cluster.ask("status --check")
            if answer.code == CRITICAL:
                return
            self.check()

        headline = answer.text.partition("\n")[0]
        raise Finding(judge, f"{facts}, and after {seconds} s status says: {headline}")

    def serving(self) -> str | None:
        """The server on which the client commits at present."""
        last = self._trial.client.commits[-1]
        return last.server if time.time() - last.at < COMMIT_GAP_SECONDS else None

    def _holders(self) -> dict[str, set[str]]:
        return {name: parts for name, parts in self._trial.watcher.holders().items() if name not in self.used_by_hand}

    def _watch_claims(self) -> None:
        try:
            while not self._stop.wait(CLAIM_PAUSE_SECONDS):
                self._judge_claims()
        except Exception as error:
            self._raised = error

    def _judge_claims(self) -> None:
        asked = time.monotonic()
        untrue = self._untrue_claims()
        self._untrue_since = {claim: self._untrue_since.get(claim, time.monotonic()) for claim in untrue}

        for claim, since in self._untrue_since.items():
            limit = STOPPED_SECONDS if claim == "stopped" else RUNNING_SECONDS
            if asked - since > limit:
                facts = f"the client commits on {self.serving() or 'no server'}; {describe(self._holders())}"
                raise Finding(Judge.TRUE_CLAIMS, f"status has said `{claim}` for {limit} s, but {facts}")

    def _untrue_claims(self) -> list[str]:
        status = self._trial.cluster.status()
        if advice := FORMAT_ADVICE.search(json.dumps(status)):
            raise Finding(Judge.HARMLESS_ADVICE, f"status says of an intact volume: {advice[0]}")

        node, condition = claimed_condition(status)
        check = self._trial.cluster.ask("status --check")
        serving = self.serving()
        has_spare = any(it.is_on() and it.name != serving for it in self._trial.cluster.nodes.values())

        untrue = []
        if condition == "running" and serving != node:
            untrue.append(f"running on {node}")
        if condition == "stopped" and self._holders():
            untrue.append("stopped")
        if re.match(r"\w+ - PROTECTED", check.text) and not (serving and has_spare):
            untrue.append("PROTECTED")
        if check.code in (OK, WARNING) and not serving and not self._is_outage_planned:
            untrue.append("OK or WARNING")
        return untrue


def claimed_condition(status: Any) -> tuple[str | None, str | None]:
    """The instance's node and condition. Without a quorum the cluster claims nothing."""
    if status is None:
        return None, None

    placements = status["overview"]["placements"]
    if len(placements) != 1:
        raise Failed(f"status lists {len(placements)} instances")
    return placements[0].get("node"), (placements[0].get("service") or {}).get("condition")


def describe(holders: dict[str, set[str]]) -> str:
    return "; ".join(f"{name} has {', '.join(sorted(parts))}" for name, parts in holders.items()) or "no machine has a part"
