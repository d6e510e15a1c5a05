"""What the client of docs/two-servers.md waits after each fault, with our default policy and with Pacemaker's defaults.

The site and the faults are those of chaos-tests/system/service/outages. The products take turns, each on a new site.
"""

import math
import os
import sys
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from statistics import geometric_mean, median
from typing import Self

from rig.slow_bmc import Delays
from service.client import Client
from service.outages.faults import FAULTS
from service.outages.guide import GuideCluster
from service.outages.play import LIMIT_SECONDS, Fault, Outage, Product, new_client, playing
from service.outages.site import REAL_DELAYS, GuideSite
from service.site import REPOSITORY
from service.watcher import Watcher

import postgres
import usual_pacemaker
from common import number

LOGS = REPOSITORY / "target/bench-outages"
OURS, PACEMAKER = PRODUCTS = ("ours", "pacemaker")
Start = Callable[[GuideSite, Client], Product]
DEFAULTS: dict[str, Start] = {OURS: GuideCluster.start, PACEMAKER: usual_pacemaker.with_defaults}
TUNED: dict[str, Start] = {OURS: partial(GuideCluster.start, policy="quick"), PACEMAKER: usual_pacemaker.tuned}


@dataclass(frozen=True)
class Row:
    name: str
    text: str
    fault: Fault
    starts: dict[str, Start]
    delays: Delays = REAL_DELAYS


QUICK = Row("storage-errors-quick", "storage errors under `quick`, beside tuned Pacemaker", FAULTS["storage-errors"], TUNED)
QUICK_AT_ONCE = replace(QUICK, name="storage-errors-instant-bmc", text=f"{QUICK.text}, with a BMC that acts at once", delays=Delays(power_off=0, request=0))
ROWS = [*(Row(it.name, it.text, it, DEFAULTS) for it in FAULTS.values()), QUICK, QUICK_AT_ONCE]
ROW_WITH_FLOOR = "hang"


@dataclass(frozen=True)
class Options:
    runs: int
    rows: list[Row]
    products: list[str]
    limit_seconds: int

    @classmethod
    def from_environment(cls, runs: int) -> Self:
        known = [it.name for it in ROWS]
        names = os.environ.get("ONLY", "").split() or known
        if unknown := sorted(set(names) - set(known)):
            sys.exit(f"ONLY: there is no fault {unknown[0]}; the faults are: {' '.join(known)}")

        product = os.environ.get("PRODUCT", "")
        if product and product not in PRODUCTS:
            sys.exit(f"PRODUCT: there is no product {product}; the products are: {' '.join(PRODUCTS)}")

        # In less time, a client that still commits could not be told from one that waits.
        limit = os.environ.get("LIMIT_SECONDS") or str(LIMIT_SECONDS)
        if not limit.isdecimal() or int(limit) < 10:
            sys.exit(f"LIMIT_SECONDS: {limit} is not a whole number of at least 10")

        return cls(runs, [it for it in ROWS if it.name in names], [product] if product else list(PRODUCTS), int(limit))


@dataclass(frozen=True)
class Floor:
    """What no failover after a hang can do without, in seconds."""

    detection: float
    bmc: float
    start: float

    def total(self) -> float:
        return self.detection + self.bmc + self.start


@dataclass
class Result:
    outages: dict[str, list[Outage]] = field(default_factory=lambda: {it: [] for it in PRODUCTS})
    floors: list[Floor] = field(default_factory=list)

    def ratio(self) -> float | None:
        """None unless both products were played and have recovered in every run."""
        both_survive = all(runs and all(it.has_ended for it in runs) for runs in self.outages.values())
        return median_wait(self.outages[OURS]) / median_wait(self.outages[PACEMAKER]) if both_survive else None


def print_table(options: Options) -> None:
    print("| fault | ours: the client waits | power cut | Pacemaker: the client waits | power cut | ours / theirs |")
    print("| --- | --- | --- | --- | --- | --- |")

    ratios, notes = [], []
    for row in options.rows:
        result = measure(row, options)
        ratio = result.ratio()
        ours, theirs = (cells(result.outages[it], options.limit_seconds) for it in PRODUCTS)
        print(f"| {row.text} | {ours} | {theirs} | {'-' if ratio is None else number(ratio)} |")

        if ratio is not None and row.starts is DEFAULTS:
            ratios.append(ratio)
        if result.floors:
            notes.append(describe_floor(result))

    if ratios:
        print(f"| geometric mean of the rows with defaults that both survive (n={len(ratios)}) | | | | | {number(geometric_mean(ratios))} |")
    print("", *notes, f"No run had two holders or lost a committed row. The journals are in {LOGS}.", sep="\n")


def measure(row: Row, options: Options) -> Result:
    result = Result()
    for run in range(options.runs):
        for product in options.products:
            # The faults are spread evenly between two looks of a monitor. Right after the start, they would always just miss one.
            phase = (run + 0.5) / options.runs
            with new_site(row, f"{product}-{run + 1}") as site, playing(site, row.starts[product]) as play:
                outage = play.measure(row.fault, options.limit_seconds, phase)
                needs_floor = row.name == ROW_WITH_FLOOR and outage.has_ended
                detection = verdict_seconds(play.product, outage) if needs_floor and isinstance(play.product, GuideCluster) else None

            result.outages[product].append(outage)
            print(f"  {row.name}, {product}, run {run + 1}: {wait(outage.seconds, options.limit_seconds)}", file=sys.stderr)
            if detection is not None:
                result.floors.append(Floor(detection, bmc_seconds(outage), script_seconds(row, run)))

    return result


def new_site(row: Row, label: str) -> GuideSite:
    return GuideSite(postgres.staged_programs(), Path.cwd(), LOGS / row.name / label, row.fault.needs_storage_paths, row.delays)


def verdict_seconds(cluster: GuideCluster, outage: Outage) -> float:
    return float(cluster.node(outage.victim)["judged"]) / 1e3 - outage.began


def bmc_seconds(outage: Outage) -> float:
    [cut] = outage.power_cuts
    assert cut.done, "the service has moved, so the power is off"
    return cut.done - cut.asked


def script_seconds(row: Row, run: int) -> float:
    """From the start of a script that only mounts, adds the address and starts the unit, to the first commit."""
    with new_site(row, f"script-{run + 1}") as site, closing(new_client()) as client:
        watcher = Watcher(site.servers.values())
        seconds = postgres.script(site, client).total()
        watcher.check()
        client.check_rows()

    return seconds


def median_wait(outages: list[Outage]) -> float:
    return median(it.seconds for it in outages)


def wait(seconds: float, limit_seconds: int) -> str:
    return f"{number(seconds)} s" if math.isfinite(seconds) else f"not within {limit_seconds} s"


def cells(outages: list[Outage], limit_seconds: int) -> str:
    """The wait, and whether the power was cut."""
    if not outages:
        return "not played | -"

    ended = [it.seconds for it in outages if it.has_ended]
    details = [f"{number(min(ended))}-{number(max(ended))}"] if len(ended) > 1 else []
    details.append(f"n={len(outages)}")
    if 0 < len(ended) < len(outages):
        details.append(f"{len(outages) - len(ended)} not within {limit_seconds} s")

    cuts = sum(1 for it in outages if it.power_cuts)
    power = {0: "no", len(outages): "yes"}.get(cuts, f"{cuts} of {len(outages)}")
    return f"{wait(median_wait(outages), limit_seconds)} ({', '.join(details)}) | {power}"


def describe_floor(result: Result) -> str:
    floors = result.floors
    total = median(it.total() for it in floors)
    detection, bmc, start = median(it.detection for it in floors), median(it.bmc for it in floors), median(it.start for it in floors)

    parts = f"our detection {number(detection)} s, the BMC {number(bmc)} s, a script's start {number(start)} s"
    ours = median_wait([it for it in result.outages[OURS] if it.has_ended])
    return f"The floor for the plain hang is {number(total)} s: {parts}. We take {number(ours / total)} times that."
