"""CPU time and memory per node: a whole member under `demo --bench-scale`, beside a bare receive loop."""

import re
import socket
import sys
import time
from pathlib import Path

from rig.checks import Failed

from common import HERE, Rows, Trial, find, run, until

# The same traffic as bench/fleet/heartbeats.rs sends.
PERIOD, SLOTS, BEAT_BYTES, SEGMENTS_MAX = 0.25, 250, 64, 64
PERIODS = 40
UDP_SEGMENT = 103  # linux/udp.h


def rows(nodes: int) -> Rows:
    output = run(f"demo --dir scale --bench-scale {nodes} --part live", timeout=900)
    print(output, file=sys.stderr)
    cpu, memory = bare_loop(nodes)
    for what, unit, pattern, scale, theirs in (
        ("leader's CPU", "µs/s", r"\(leader\) +([\d.]+) %", 0.01, cpu),
        ("follower's CPU", "µs/s", r"\(follower\) +([\d.]+) %", 0.01, cpu),
        ("peak memory", "kB", r"peak memory.* (\d+) MB", 1e6, memory),
    ):
        ours = [float(value) * scale / nodes for value in re.findall(pattern, output)]
        yield f"{what} per node, {nodes:,} nodes", unit, ours, "bare UDP loop", [theirs / nodes]


def bare_loop(senders: int) -> tuple[float, int]:
    """The loop's share of a core, and its peak memory in bytes."""
    beats = [node.to_bytes(4, sys.byteorder).ljust(BEAT_BYTES) for node in range(senders)]
    with Trial("loop") as trial, socket.socket(type=socket.SOCK_DGRAM) as sender:
        run("cc -O2 -Wall -Wextra -o receive", HERE / "receive.c")
        loop, log = trial.start("receive", f"./receive {senders}"), Path("receive.log")
        sender.connect(("127.0.0.1", int(until("the receive loop", lambda: find(r"port (\d+)", log.read_text())))))
        sender.setsockopt(socket.IPPROTO_UDP, UDP_SEGMENT, BEAT_BYTES)
        began = time.monotonic()
        for tick in range(PERIODS * SLOTS):
            time.sleep(max(0, began + tick * PERIOD / SLOTS - time.monotonic()))
            slot = tick % SLOTS
            batch = beats[slot * senders // SLOTS : (slot + 1) * senders // SLOTS]
            for first in range(0, len(batch), SEGMENTS_MAX):
                sender.send(b"".join(batch[first : first + SEGMENTS_MAX]))
        memory = 1024 * int(find(r"VmHWM:\s+(\d+)", Path(f"/proc/{loop.pid}/status").read_text()))
        sender.send(b"end")
        loop.wait(10)
        if (received := int(find(r"received (\d+)", log.read_text()))) != PERIODS * senders:
            raise Failed(f"the loop received {received} of {PERIODS * senders} datagrams; rerun with less load")
        return float(find(r"cpu ([\d.]+)", log.read_text())) / (PERIODS * PERIOD), memory
