"""Each fault of the guide's site ends without a person, and costs a server its power only if nothing milder helps."""

from dataclasses import dataclass, replace
from pathlib import Path

from rig.checks import require

from ..server import Server
from .faults import FAULTS
from .guide import GuideCluster
from .play import Play, playing
from .site import GuideSite

# Below `detection.gray_after`, so that a fault which is only noticed by that timer fails its row.
SOON = 25
AFTER_A_TIMEOUT = 60
RELEASE_AFTER = "20s"


@dataclass(frozen=True)
class Expectation:
    seconds_max: int
    cuts_power: bool = False


def allow_release(play: Play, server: Server) -> None:
    assert isinstance(play.product, GuideCluster), "the key is ours"
    play.product.hactl(f"policy set cautious services.release_after={RELEASE_AFTER} --reason 'nobody is on site'")


# The benchmark has no such row, because it leaves the policy as it is.
RELEASED = replace(
    FAULTS["second-hang-unattended"], name="second-hang-released", text="a second hang, after the policy has released the first server", prepare=allow_release
)
PLAYED = FAULTS | {RELEASED.name: RELEASED}

# Without `power-lost` and `second-hang-unattended`, which need a person.
EXPECTATIONS = {
    "hang": Expectation(SOON, cuts_power=True),
    "hang-pings": Expectation(SOON, cuts_power=True),
    "reboot": Expectation(SOON),
    "poweroff": Expectation(SOON),
    "move": Expectation(SOON),
    "move-shell": Expectation(SOON),
    "move-fails": Expectation(SOON),
    "killed": Expectation(SOON),
    "cannot-start": Expectation(SOON),
    "frozen": Expectation(AFTER_A_TIMEOUT),
    "deadlock": Expectation(AFTER_A_TIMEOUT),
    "link": Expectation(SOON),
    "link-mute": Expectation(SOON),
    "link-shell": Expectation(SOON),
    "storage-errors": Expectation(SOON),
    "storage-hang": Expectation(AFTER_A_TIMEOUT, cuts_power=True),
    "second-hang": Expectation(SOON, cuts_power=True),
    "second-hang-released": Expectation(SOON, cuts_power=True),
    "second-link": Expectation(SOON),
    "second-storage": Expectation(SOON),
}


def play_outages(names: list[str], usr: Path, work: Path, logs: Path) -> None:
    require(set(names) <= set(EXPECTATIONS), f"the faults are: {' '.join(EXPECTATIONS)}")

    for name in names or EXPECTATIONS:
        fault, expected = PLAYED[name], EXPECTATIONS[name]
        print(f"{fault.text} ... ", end="")

        with GuideSite(usr, work, logs / name, fault.needs_storage_paths) as site, playing(site, GuideCluster.start) as play:
            outage = play.measure(fault, expected.seconds_max)

        require(outage.has_ended, f"the client still waits after {expected.seconds_max} s")
        require(bool(outage.power_cuts) == expected.cuts_power, f"the power cuts were: {outage.power_cuts}")
        print(f"ok, the client has waited {outage.seconds:.1f} s")
