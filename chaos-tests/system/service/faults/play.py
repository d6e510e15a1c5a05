"""What a fault works with: the site, waits during which the judges are heard, orders, and changes that undo themselves."""

import random
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from rig.checks import Failed, require
from rig.wait import looks

from ..client import Commit
from ..cluster import INSTANCE, Answer, instance_document
from ..server import Server
from ..trial import Trial
from .judges import RETURN_SECONDS, RUNNING_SECONDS, Finding, Judge, Judges

# How long a fault watches for what must not happen. A holder inspects its node every second.
WATCH_SECONDS = 4
# What a fault shortens a deadline to, in order to outlast it.
SHORT_DEADLINE_SECONDS = 8
# The default length of a storage outage. It outlasts the shortened limits.
OUTAGE_SECONDS = SHORT_DEADLINE_SECONDS + WATCH_SECONDS
# The values of the policy `quick` that faults change.
USUAL_POLICY = {
    "takeover.step_deadline": "10s",
    "takeover.start_deadline": "2m",
    "takeover.shutdown_deadline": "1m",
    "acting.mode": "automatic",
    "detection.gray_after": "30s",
    "services.move": "false",
    "services.move_on_node_fault": "true",
    "services.restarts_max": "3",
}
PAUSE_SECONDS = 0.2


class Play:
    """One fault. It begins with a protected instance on `active`, and three warm spares."""

    def __init__(self, trial: Trial, judges: Judges, choices: random.Random, outage_seconds: int) -> None:
        self.site, self.cluster, self.client, self.watcher = trial.site, trial.cluster, trial.client, trial.watcher
        self.judges, self.random, self.outage_seconds = judges, choices, outage_seconds
        self.active = self.cluster.holder()
        self.spares = [it for it in self.cluster.nodes.values() if it is not self.active]
        self.spare = choices.choice(self.spares)
        self.last_error = ""
        self.has_ordered_restart = False
        # Closing it ends the fault. After a finding it stays open, because the site is given up.
        self.undo = ExitStack()
        # Closed once the service is back: what the fault has changed in the cluster's documents.
        self.afterwards = ExitStack()

    def within(self, seconds: float, check: Callable[[], object], every: float = PAUSE_SECONDS) -> bool:
        """Whether it comes true in time. `Failed` counts as not yet, and is kept in `last_error`."""
        self.last_error = ""
        for _ in looks(seconds, every):
            self.judges.check()
            try:
                if check():
                    return True
            except Failed as error:
                self.last_error = str(error)
        return False

    def until(self, what: str, check: Callable[[], object], every: float = PAUSE_SECONDS) -> None:
        """Waits for something without which the fault cannot be played."""
        came_true = self.within(RETURN_SECONDS, check, every)
        require(came_true, f"not within {RETURN_SECONDS} s: {what}. {self.last_error}")

    def watch(self, seconds: float = WATCH_SECONDS) -> None:
        """Lets the fault last so long."""
        self.within(seconds, lambda: False)

    def commits_since(self, since: float, not_on: Server | None = None) -> bool:
        last = self.client.commits[-1]
        return last.at > since and not (not_on and last.server == not_on.name)

    def expect_service(self, not_on: Server | None = None) -> None:
        """The service must return by itself, although the fault lasts."""
        since = time.time()
        if not self.within(RETURN_SECONDS, lambda: self.commits_since(since, not_on)):
            where = f" on another server than {not_on.name}" if not_on else ""
            raise Finding(Judge.RETURN, f"no commit{where} for {RETURN_SECONDS} s, although nothing stands in the way")

    def expect_restart(self, before: Commit) -> None:
        """The client must commit through another postmaster than then."""
        if not self.within(RETURN_SECONDS, lambda: self.client.commits[-1].started != before.started):
            raise Finding(Judge.RETURN, f"no restarted database has committed for {RETURN_SECONDS} s")

    def expect_alarm(self) -> None:
        """The client is not served, and will not be while the fault lasts."""
        self.judges.check_critical(RUNNING_SECONDS, Judge.TRUE_CLAIMS, "no client is served")

    @contextmanager
    def undisturbed(self) -> Iterator[None]:
        """The database must neither move nor restart meanwhile, and must serve the client afterwards."""
        before = self.client.commits[-1]
        with self.judges.in_place(self.site.servers[before.server]):
            yield
            self.expect_service()

        if self.client.commits[-1].started != before.started:
            raise Finding(Judge.NO_NEEDLESS_STEP, f"the database on {before.server} was restarted")

    def condition(self) -> str:
        return str(self.cluster.instance()["service"]["condition"])

    def open_failovers(self) -> list[Any]:
        status = self.cluster.status()
        if status is None:
            raise Failed("the cluster does not answer")
        return list(status["failovers"])

    def change(self, server: Server, script: str, undo: str) -> None:
        """Changes something that does not outlast the server's boot."""
        boot = server.init
        server.run(script)
        self.undo.callback(lambda: server.run(undo) if server.is_on() and server.init == boot else None)

    def set_policy(self, changes: dict[str, str]) -> None:
        self.cluster.set_policy(" ".join(f"{key}={value}" for key, value in changes.items()))
        self.afterwards.callback(self.cluster.set_policy, " ".join(f"{key}={USUAL_POLICY[key]}" for key in changes))

    def shorten_deadlines(self) -> None:
        self.set_policy({key: f"{SHORT_DEADLINE_SECONDS}s" for key in USUAL_POLICY if key.endswith("_deadline")})

    def outlast_deadlines(self) -> None:
        self.watch(SHORT_DEADLINE_SECONDS + WATCH_SECONDS)

    def shorten_fault_limits(self) -> None:
        """A silent gateway or volume then counts as failed after the short deadline, and an error after a fifth of it."""
        self.set_policy({"detection.gray_after": f"{SHORT_DEADLINE_SECONDS}s"})

    def leave_one_spare(self, lifetime: ExitStack) -> None:
        """Cordons all but `spare`."""
        for server in self.spares:
            if server is not self.spare:
                self.cluster.hactl(f"node cordon {server.name}")
                lifetime.callback(self.cluster.hactl, f"node uncordon {server.name}")

    def describe(self, changes: dict[str, str]) -> None:
        """As `apply`, for a document that must be accepted."""
        answer = self.apply(changes)
        require(answer.code == 0, f"the changed document is refused: {answer.text}")

    def apply(self, changes: dict[str, str]) -> Answer:
        """Applies the instance's document with these texts replaced."""
        document = instance_document(self.active.name)
        for old, new in changes.items():
            require(old in document, f"the instance's document has no {old!r}")
            document = document.replace(old, new)

        answer = self.cluster.ask("apply -f -", document)
        if answer.code == 0:
            self.afterwards.callback(lambda: self.cluster.hactl("apply -f -", instance_document(self.cluster.holder().name)))
        return answer

    def order(self, command: str) -> Answer:
        """Gives an order that must be accepted."""
        answer = self.try_order(command)
        require(answer.code == 0, f"`hactl {command}` exited with {answer.code}: {answer.text}")
        return answer

    def try_order(self, command: str) -> Answer:
        answer = self.cluster.ask(f"{command} --reason test")
        self.judges.check()
        return answer

    def begin_move(self) -> Answer:
        return self.order(f"instance move {INSTANCE} --to {self.spare.name}")

    def begin_move_that_cannot_stop(self) -> None:
        """The old node will not free everything. It may be fenced for that if the order, or its help, says so."""
        said = self.cluster.hactl("instance move --help") + self.begin_move().text
        self.judges.note_order(self.active, said)

    def move(self) -> None:
        self.order(f"instance move {INSTANCE} --to {self.spare.name} --wait={RETURN_SECONDS}s")
        self.judges.check_done("instance move", self.active)
        self.expect_service(not_on=self.active)

    def try_shutdown(self, seconds: int) -> Answer:
        self.judges.note_shutdown()
        answer = self.try_order(f"instance shutdown {INSTANCE} --yes {INSTANCE} --wait={seconds}s")
        if answer.code == 0:
            self.judges.check_done("instance shutdown", *self.cluster.nodes.values())
        return answer

    def shut_down(self) -> None:
        answer = self.try_shutdown(RETURN_SECONDS)
        require(answer.code == 0, f"the shutdown exited with {answer.code}: {answer.text}")

    def start(self) -> None:
        self.order(f"instance start {INSTANCE} --wait={RETURN_SECONDS}s")
        self.expect_service()
