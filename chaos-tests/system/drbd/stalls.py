"""Faults that stall the DRBD device. They are played with the default policy's times, which DRBD's own limits must fit."""

from collections.abc import Iterator
from contextlib import contextmanager

from rig.checks import require
from rig.wait import throughout, until
from service.client import Client

from . import faults
from .pair import INSTANCE, Machine, Pair

# In seconds of the machines' clocks.
OUTAGE_MAX = 60
# A fault is shown after half of `detection.gray_after`. This is the other half, and time for a failover to begin.
UNTIL_CONFIRMED = 20


@contextmanager
def limited_outage(client: Client, what: str) -> Iterator[None]:
    """The client must be served again when the block ends."""
    began = client.next_commit()
    yield

    outage = max(client.outage_before(it) for it in client.commits[:] if it.at > began.at) / Machine.slowdown
    require(outage <= OUTAGE_MAX, f"{what} has cost the client {outage:.1f} s; the limit is {OUTAGE_MAX} s")
    print(f"{what} has cost the client {outage:.1f} s")


@contextmanager
def no_failover(pair: Pair) -> Iterator[None]:
    def actions() -> tuple[int, list[int]]:
        return len(pair.read("failover list")), [len(bmc.commands) for bmc in pair.bmcs.values()]

    before = actions()
    yield
    require(actions() == before, "a failover has begun, or a BMC has got a command")


def active_disk_hangs(pair: Pair, client: Client, active: Machine, _spare: Machine) -> None:
    with limited_outage(client, "a disk that hangs on the active node"):
        active.hang_disk()
        client.next_commit(not_on=active.name)

    client.check_rows()
    pair.wait_for_text("events", f"volume {INSTANCE} fails on {active.name}, and works on")
    faults.expect_failover(pair, client, active)


def spare_disk_hangs(pair: Pair, client: Client, active: Machine, spare: Machine) -> None:
    """DRBD waits for 42 s, which is longer than `detection.gray_after`."""
    with no_failover(pair), limited_outage(client, "a disk that hangs on the spare"):
        spare.hang_disk()
        print(pair.wait_for_text("status", f"({spare.name}: DRBD waits for the disk of that node)"))
        faults.write_alone(active, client)

    spare.resume_disk()


def link_is_cut(pair: Pair, client: Client, active: Machine, _spare: Machine) -> None:
    with no_failover(pair), limited_outage(client, "a cut link"):
        pair.cut_replication()
        faults.write_alone(active, client)

    pair.mend_replication()


def writes_are_suspended(pair: Pair, client: Client, active: Machine, spare: Machine) -> None:
    """The spare's copy stays current, so nothing but the stall's cause speaks against a failover."""
    with no_failover(pair):
        active.run(f"drbdadm suspend-io {INSTANCE}")
        print(pair.wait_for_text("status", f"({spare.name}: DRBD has suspended the writes)"))
        throughout(UNTIL_CONFIRMED * Machine.slowdown, f"{active.name} stays on", active.is_on)

        active.run(f"drbdadm resume-io {INSTANCE}")
        client.next_commit()


def active_disk_fails(pair: Pair, client: Client, active: Machine, spare: Machine) -> None:
    """DRBD detaches a disk like this when it returns an error."""
    commands = len(pair.bmcs[active.name].commands)
    with limited_outage(client, "a disk that fails on the active node"):
        active.run(f"drbdadm detach --force {INSTANCE}")
        client.next_commit(not_on=active.name)

    require(len(pair.bmcs[active.name].commands) == commands, f"the move has fenced {active.name}")
    pair.wait_for_text("coverage", f"its disk on {active.name} has failed")

    active.run(f"drbdadm attach {INSTANCE}")
    until(f"the disk of {active.name} has caught up", lambda: spare.drbd("dstate") == "UpToDate/UpToDate", every=1)


def play(pair: Pair, client: Client, fault: faults.Fault) -> None:
    faults.play(pair, client, fault)
    print(f"ok: {fault.__name__.replace('_', ' ')}: all {len(client.commits)} committed rows are there")
