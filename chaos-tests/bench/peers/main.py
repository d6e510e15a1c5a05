"""Runs the parts and prints their rows. `run` starts this in new namespaces, with our programs first in PATH."""

import os
import signal
import sys
import time
from collections.abc import Sequence
from statistics import median

import commit
import dependencies
import failover
import heartbeats
import outages
import postgres
import power
from common import find, number, run

UNITS = {"s": 1, "ms": 1e3, "µs/s": 1e6, "kB": 1e-3}


def spread(samples: Sequence[float], unit: str) -> str:
    middle, least, most = (number(value * UNITS[unit]) for value in (median(samples), min(samples), max(samples)))
    return f"{middle} {unit} " + (f"({least}-{most}, n={len(samples)})" if len(samples) > 1 else "(n=1)")


def print_parts(runs: int, nodes: int, only: str) -> None:
    notes: list[str] = []
    parts = {
        "failover": failover.rows(runs),
        "service": postgres.rows(runs, notes),
        "dependencies": dependencies.rows(runs),
        "power": power.rows(runs),
        "commit": commit.rows(runs),
        "heartbeats": heartbeats.rows(nodes),
    }
    print("| measurement | ours | peer | theirs | ours / theirs |\n| --- | --- | --- | --- | --- |")
    for name in [only] if only else parts:
        for what, unit, ours, peer, theirs in parts[name]:
            ratio = number(median(ours) / median(theirs))
            print(f"| {what} | {spread(ours, unit)} | {peer} | {spread(theirs, unit)} | {ratio} |")
    if notes:
        print("", *notes, sep="\n")


def main(runs: int, nodes: int, only: str) -> None:
    began, load = time.monotonic(), os.getloadavg()[0]
    run("ip link set lo up")
    run("mount -t tmpfs tmpfs /run")
    # Servers in containers have cgroups on the host, which must be removed after a signal too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    # It takes hours and has columns of its own, so it runs only when it is named.
    if only == "outages":
        outages.print_table(outages.Options.from_environment(runs))
    else:
        print_parts(runs, nodes, only)

    cpu = find(r"Model name: +(.*)", run("env LC_ALL=C lscpu"))
    print(f"\nMedian (range, samples). {len(os.sched_getaffinity(0))} cores, {cpu}, Linux {os.uname().release}.")
    print(f"Load average at the start: {load:.1f}. Duration: {time.monotonic() - began:.0f} s.")


if __name__ == "__main__":
    if os.getpid() != 1:
        sys.exit("this needs its own namespaces; start it with chaos-tests/bench/peers/run")
    main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3])
