"""What somebody in the machine room could see at one moment. Each service has its own observation, without the parts and defects of the others."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import StrEnum, auto


class Power(StrEnum):
    ON = auto()
    OFF = auto()


class Defect(StrEnum):
    """What is wrong with a machine, whatever has caused it."""

    OFF = auto()
    BOOTING = auto()
    HUNG = auto()
    # Its network does not lead to a majority of the members.
    CUT_OFF = auto()
    BMC_DOWN = auto()
    AGENT_DOWN = auto()
    HOLDER_DOWN = auto()
    MEMBER_DOWN = auto()
    SYSTEMD_STALLED = auto()
    NO_CARRIER = auto()
    # The clients' link has a carrier, and forwards nothing.
    DEAD_PORT = auto()
    STORAGE_ERRORS = auto()
    STORAGE_HANGS = auto()
    SERVICE_BROKEN = auto()
    # The service's user has another id than its files.
    OTHER_ID = auto()
    # An operator has stopped the unit with systemctl.
    SERVICE_STOPPED = auto()
    BUSY_MOUNT = auto()
    # A stop would fail.
    FAILING_STOP = auto()
    # A stop has failed.
    FAILED_STOP = auto()


# The members hear nothing at all of such a machine.
OF_SILENCE = {Defect.OFF, Defect.BOOTING, Defect.HUNG, Defect.CUT_OFF}
OF_STORAGE = {Defect.STORAGE_ERRORS, Defect.STORAGE_HANGS}
OF_SERVICE = {Defect.SERVICE_BROKEN, Defect.OTHER_ID}
OF_DEPENDENCIES = {Defect.NO_CARRIER, Defect.DEAD_PORT} | OF_STORAGE


@dataclass(frozen=True)
class Standing:
    """What operators have ordered for a node, or find in `hactl node list`."""

    is_in_maintenance: bool = False
    is_cordoned: bool = False
    # It is being fenced, or is quarantined.
    is_fenced: bool = False
    # An operator's order allows its power-off.
    is_ordered_off: bool = False
    # It is off on purpose.
    is_cold: bool = False


@dataclass(frozen=True)
class MachineState:
    defects: frozenset[Defect]
    runs_member: bool
    # The mounts and addresses that its holder has set up.
    parts: frozenset[str] = frozenset()
    operator_mounts: frozenset[str] = frozenset()
    # Its holder has the order to release, and something is still in use.
    is_asked_to_stop: bool = False
    # What its BMC has been told since the last observation.
    commands: list[Power] = field(default_factory=list)
    # One of those is a power-off, and came while it had a part of the service.
    is_cut_while_holding: bool = False
    standing: Standing = Standing()

    def has(self, defect: Defect) -> bool:
        return defect in self.defects

    def has_any(self, defects: Iterable[Defect]) -> bool:
        return not self.defects.isdisjoint(defects)

    def is_silent(self) -> bool:
        return self.has_any(OF_SILENCE)

    def can_be_asked(self) -> bool:
        """True if its holder would get an order, and could report what came of it."""
        return not self.is_silent() and not self.has_any({Defect.HOLDER_DOWN, Defect.SYSTEMD_STALLED})

    def __str__(self) -> str:
        words = sorted(map(str, self.defects)) or ["sound"]
        words += [name.removeprefix("is_") for name, is_so in vars(self.standing).items() if is_so]
        words += [f"has {part}" for part in sorted(self.parts)]
        words += [f"an operator has {part}" for part in sorted(self.operator_mounts)]
        if self.is_asked_to_stop:
            words.append("asked to stop")
        return ", ".join(words)


@dataclass(frozen=True)
class Orders:
    """What operators have ordered for the cluster and the service."""

    is_armed: bool
    # Faults of a service, and orders for one, are aimed at this one, whether or not any is drawn.
    is_target: bool
    is_shut_down: bool
    # A move or a drain has been ordered.
    has_move: bool
    # The machines whose drain has been ordered.
    drained: frozenset[int]
    # The volumes and addresses that the instance is described with.
    parts: frozenset[str]
    # One of those volumes has no file system.
    has_blank_volume: bool
    # A foreign machine has the service's address.
    has_claimed_address: bool


@dataclass(frozen=True)
class Status:
    """The last answer of `hactl status --check`."""

    asked_at: int
    is_critical: bool
    is_unknown: bool
    is_protected: bool
    headline: str


@dataclass(frozen=True)
class Interruption:
    """The client's first error after a commit."""

    # The machine that answered that commit.
    server: int
    error: str


@dataclass(frozen=True)
class Observation:
    # Since the site was ready.
    at: int
    # Since the last observation.
    step: int
    # In the order of the site's machines.
    machines: list[MachineState]
    # A majority of the members runs, and they reach each other.
    has_quorum: bool
    # The machine that the cluster names as the service's node.
    home: int
    # The machine that serves the client.
    server: int | None
    # Those since the last observation.
    interruptions: list[Interruption]
    # The acknowledged writes that the service has been found not to have.
    lost_writes: int
    orders: Orders
    status: Status
