"""Every suite, in the order in which it runs: the quick ones first."""

from dataclasses import dataclass
from enum import IntEnum


class Selection(IntEnum):
    """The shortest run that has a suite."""

    TEST = 1  # make test
    CI = 2  # .ci/run, after make test
    ALL = 3  # make test-all


@dataclass(frozen=True)
class Suite:
    # The arguments of `make` that run it.
    name: str
    selection: Selection
    needs_root: bool = False
    # Nothing after it can run if it fails.
    is_build: bool = False
    # It only computes, and cannot skip or time out. Except in `make test-all`, it runs beside the later suites, which mostly wait.
    in_background: bool = False
    # It is a small part of another suite, so `make test-all` leaves it out.
    is_sample: bool = False
    # Variables that cut it down to what CI has time for.
    in_ci: str = ""
    # What those variables leave out shows as a skip, and does not fail CI.
    may_skip_in_ci: bool = False
    # How long CI's part of it takes on two cores of an AMD EPYC at 2.0 GHz. CI begins it only if it can end in time.
    minutes_in_ci: int = 0

    @property
    def target(self) -> str:
        return self.name.split()[0]

    def is_in(self, selection: Selection) -> bool:
        return not self.is_sample if selection is Selection.ALL else self.selection is selection


SUITES = [
    Suite("fmt-check", Selection.TEST),
    Suite("tidy", Selection.TEST),
    Suite("test-suites", Selection.TEST),
    Suite("lint-scripts", Selection.TEST),
    Suite("clippy", Selection.TEST, is_build=True),
    Suite("test-unit", Selection.TEST),
    Suite("test-operator", Selection.TEST),
    Suite("test-simulator SHORT=1", Selection.TEST, in_background=True, is_sample=True),
    Suite("test-demo", Selection.TEST),
    Suite("test-service ONLY=hang", Selection.TEST, needs_root=True, is_sample=True),
    # If CI has no time for all of these, the earlier ones get it.
    Suite("test-released", Selection.CI, needs_root=True, in_ci="BUILD_RELEASES=0", may_skip_in_ci=True, minutes_in_ci=5),
    Suite("test-slow", Selection.CI, in_background=True, minutes_in_ci=10),
    Suite("test-real", Selection.CI, minutes_in_ci=13),
    Suite("test-simulator", Selection.CI, in_background=True, minutes_in_ci=18),
    Suite("test-console", Selection.CI, minutes_in_ci=6),
    Suite("test-service", Selection.CI, needs_root=True, minutes_in_ci=10),
    Suite("lint-packages", Selection.CI, minutes_in_ci=3),
    Suite("test-openstack", Selection.CI, needs_root=True, in_ci="TRIALS=hang", minutes_in_ci=10),
    Suite("test-outages", Selection.ALL, needs_root=True),
    Suite("test-ocf", Selection.ALL, needs_root=True),
    Suite("test-recipes", Selection.ALL, needs_root=True),
    Suite("test-pacemaker", Selection.ALL, needs_root=True),
    Suite("test-two-servers", Selection.ALL, needs_root=True),
    Suite("test-two-servers DEBIAN=13", Selection.ALL, needs_root=True),
    Suite("test-packages", Selection.ALL, needs_root=True),
    Suite("test-ceph", Selection.ALL, needs_root=True),
    Suite("test-lvm", Selection.ALL, needs_root=True),
    Suite("test-volumes", Selection.ALL, needs_root=True),
    Suite("test-proofs STORAGE=ceph", Selection.ALL, needs_root=True),
    Suite("test-proofs STORAGE=lio", Selection.ALL, needs_root=True),
    Suite("test-sites", Selection.ALL, needs_root=True),
    Suite("test-sites ONLY=zfs", Selection.ALL, needs_root=True),
    Suite("test-sites ONLY=old-lvm", Selection.ALL, needs_root=True),
    Suite("test-drbd", Selection.ALL, needs_root=True),
    Suite("test-drbd OLD_TOOLS=1", Selection.ALL, needs_root=True),
    Suite("test-watchdog", Selection.ALL, needs_root=True),
    Suite("test-neighbours", Selection.ALL, needs_root=True),
    # The rest needs builds of its own.
    Suite("demo ONCE=1", Selection.ALL),
    Suite("test-planted", Selection.ALL, needs_root=True),
    Suite("test-field", Selection.ALL, needs_root=True),
    Suite("test-lab", Selection.ALL, needs_root=True),
    Suite("test-lab-inside", Selection.ALL, needs_root=True),
    Suite("test-lab-disks", Selection.ALL, needs_root=True),
    Suite("test-guide", Selection.ALL, needs_root=True),
    Suite("test-static", Selection.ALL, needs_root=True),
    Suite("test-fuzz", Selection.ALL),
]
