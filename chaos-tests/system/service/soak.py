"""`make soak-service`: one kind of failover after the other, under a client that never stops writing."""

import random
from collections import defaultdict
from collections.abc import Callable
from itertools import cycle, islice
from statistics import median

from .server import Server
from .trial import Trial

FAULTS: dict[str, Callable[[Server], object] | None] = {
    "hang": Server.hang,
    "power loss": Server.power_off,
    "cut cable": Server.cut_cable,
    "the leader's node hangs": Server.hang,
    "planned move": None,
}


def soak(trial: Trial, failovers: int) -> None:
    outages = defaultdict(list)
    for number, (kind, fault) in enumerate(islice(cycle(FAULTS.items()), failovers), 1):
        old = trial.place(on_leader="leader" in kind) if fault else trial.check()
        trial.client.keep_writing(random.uniform(0.5, 1))
        outage = trial.fail(old, fault) if fault else trial.move(random.choice(trial.cluster.spares()))
        outages[kind].append(outage)
        print(f"{number:3}  {kind:24} {old.name} to {trial.check().name}  {outage:5.2f} s")
        if fault:
            trial.cluster.release(old)
    trial.check()
    print("\n| fault | failovers | median outage | range |\n| --- | --- | --- | --- |")
    for kind, times in outages.items():
        print(f"| {kind} | {len(times)} | {median(times):.2f} s | {min(times):.2f}-{max(times):.2f} s |")
    print(f"\n{len(trial.client.commits)} rows committed, none lost. Never two holders in {trial.watcher.looks} looks.")
