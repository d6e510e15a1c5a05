"""A site and its faults. chaos-tests/deterministic/simulator/src/sim/sites draws them, and says what each field and kind means."""

from dataclasses import dataclass
from enum import StrEnum, auto
from typing import Any

from .parts import SERVICES, Service

MEMBERS = 3


class Kind(StrEnum):
    POWER_LOSS = auto()
    FEED_LOSS = auto()
    HANG = auto()
    BMC_DOWN = auto()

    PORTS_DOWN = auto()
    CLUSTER_LINK_DOWN = auto()
    CLIENT_LINK_DOWN = auto()
    CLIENT_PORT_DEAD = auto()
    UPLINK_DOWN = auto()
    ADDRESS_CLAIMED = auto()
    SWITCH_CACHES = auto()

    AGENT_DOWN = auto()
    HOLDER_DOWN = auto()
    MEMBER_DOWN = auto()
    HOLDER_PAUSED = auto()
    MEMBER_PAUSED = auto()

    STORAGE_ERRORS = auto()
    STORAGE_HANGS = auto()
    SERVICE_CRASH = auto()
    HELPER_CRASH = auto()
    ID_DIFFERS = auto()
    SERVICE_BROKEN = auto()
    BUSY_MOUNT = auto()
    FAILING_STOP = auto()
    SYSTEMD_STALLS = auto()

    MAINTENANCE = auto()
    DRAIN = auto()
    SPARE_POWER_OFF = auto()
    MOVE = auto()
    EVACUATE = auto()
    SHUTDOWN = auto()
    DISARM = auto()
    MOUNT_VOLUME = auto()
    MOUNT_SECOND_VOLUME = auto()
    UNMOUNT_VOLUME = auto()
    ADD_VOLUME = auto()
    ADD_ADDRESS = auto()


class Role(StrEnum):
    ACTIVE = auto()
    WARM_SPARE = auto()
    COLD_SPARE = auto()
    MEMBER_ONLY = auto()


@dataclass(frozen=True)
class Policy:
    """The times of a preset that the judge needs, from docs/reference/policy-keys.md."""

    name: str
    suspect_after: int
    gray_after: int
    power_effect_max: int
    shutdown_deadline: int
    retry_after: int

    @property
    def fault_after(self) -> int:
        return self.gray_after // 5


PRESETS = {
    "cautious": Policy("cautious", 2_000, 30_000, 60_000, 300_000, 1_000),
    "quick": Policy("quick", 500, 5_000, 30_000, 60_000, 500),
}


@dataclass(frozen=True)
class MachinePlan:
    role: Role
    member: int | None
    switch: int

    @property
    def is_node(self) -> bool:
        return self.role is not Role.MEMBER_ONLY


@dataclass(frozen=True)
class SitePlan:
    # The nodes come first, and the very first runs the first service.
    machines: list[MachinePlan]
    # The node on which each service begins. All nodes have room for all services.
    places: dict[Service, int]
    has_pair: bool
    has_gateway: bool
    has_default_router: bool
    bmc_ms: int
    boot_ms: int
    port_delay_ms: int
    policy: Policy

    @staticmethod
    def parse(site: Any, neighbours: list[int]) -> "SitePlan":
        machines = [MachinePlan(Role(it["role"]), it["member"], it["switch"]) for it in site["machines"]]
        running = [number for number, it in enumerate(machines) if it.role in (Role.ACTIVE, Role.WARM_SPARE)]
        if len(neighbours) >= len(SERVICES) or any(it not in running for it in neighbours):
            raise ValueError(f"`neighbours` is {neighbours}, but may have at most {len(SERVICES) - 1} entries, each one of {running}")
        places = dict(zip(SERVICES, [0, *neighbours], strict=False))

        # Containers have no watchdogs.
        known = {key: value for key, value in site.items() if key != "has_watchdogs"}
        return SitePlan(**{**known, "machines": machines, "places": places, "policy": PRESETS[site["policy"]]})

    @property
    def services(self) -> list[Service]:
        return list(self.places)

    @property
    def has_neighbours(self) -> bool:
        return len(self.places) > 1

    @property
    def nodes(self) -> int:
        return sum(it.is_node for it in self.machines)

    @property
    def candidates(self) -> int:
        """The first so many nodes may get a service."""
        return 2 if self.has_pair else self.nodes

    @property
    def has_router(self) -> bool:
        return self.has_gateway or self.has_default_router

    def machines_of(self, target: Any) -> list[int | None]:
        """`None` stands for the first service."""
        match target:
            case {"machine": int(number)} if 0 <= number < len(self.machines):
                return [number]
            case {"switch": switch}:
                return [number for number, it in enumerate(self.machines) if it.switch == switch]
            case "site":
                return list(range(len(self.machines)))
            case "instance":
                return [None]
        raise ValueError(f"no such target: {target}")

    def describe(self) -> list[str]:
        lines = []
        for number, it in enumerate(self.machines):
            member = f", member {it.member}" if it.member else ""
            services = "".join(f", runs {service.name}" for service, place in self.places.items() if place == number)
            lines.append(f"{name_of(number)}: {it.role}, switch {it.switch}{member}{services}")

        times = f"a BMC takes {seconds(self.bmc_ms)}, a boot {seconds(self.boot_ms)}, a port {seconds(self.port_delay_ms)}"
        routers = f"gateway: {self.has_gateway}, default router: {self.has_default_router}"
        return [*lines, f"policy {self.policy.name}, pair: {self.has_pair}, {routers}; {times}"]


@dataclass(frozen=True)
class Fault:
    kind: Kind
    # `None` stands for the first service.
    machines: list[int | None]
    begins_ms: int
    # `None`: for good. 0: it is over at once.
    lasts_ms: int | None
    # For how long it is present, and then absent, in turn.
    flaps_ms: tuple[int, int] | None = None
    # For each machine of the site, how much later it ends there.
    delays_ms: list[int] | None = None

    @staticmethod
    def parse(fault: Any, site: SitePlan) -> "Fault":
        common = Kind(fault["kind"]), site.machines_of(fault["target"]), fault["begins_ms"], fault["lasts_ms"]
        match fault["shape"]:
            case "steady":
                return Fault(*common)
            case {"flapping": {"present_ms": present, "absent_ms": absent}}:
                return Fault(*common, flaps_ms=(present, absent))
            case {"staggered": {"delays_ms": delays}} if len(delays) == len(site.machines):
                return Fault(*common, delays_ms=delays)
        raise ValueError(f"no such shape: {fault['shape']}")

    @property
    def ends_ms(self) -> int | None:
        """When it has ended on all machines."""
        return None if self.lasts_ms is None else self.begins_ms + self.lasts_ms + max(self.delays_ms or [0])

    def is_present(self, machine: int | None, before: int, now: int) -> bool:
        """However short it is, it is present at the first look after its beginning. `before` is the time of the last look."""
        if now < self.begins_ms:
            return False
        if before < self.begins_ms:
            return True

        age = now - self.begins_ms
        delay = self.delays_ms[machine] if self.delays_ms and machine is not None else 0
        if self.lasts_ms is not None and age >= self.lasts_ms + delay:
            return False
        return self.flaps_ms is None or age % sum(self.flaps_ms) < self.flaps_ms[0]

    def __str__(self) -> str:
        text = f"at {seconds(self.begins_ms)}: {self.kind}"
        if names := [name_of(it) for it in self.machines if it is not None]:
            text += f" of {', '.join(names)}"

        if self.lasts_ms is None:
            text += " for good"
        elif self.lasts_ms:
            text += f" for {seconds(self.lasts_ms)}"

        if self.flaps_ms:
            text += f", present for {seconds(self.flaps_ms[0])} and absent for {seconds(self.flaps_ms[1])}"
        if self.delays_ms:
            text += f", and {self.delays_ms} ms longer for each machine"
        return text


@dataclass(frozen=True)
class Draw:
    seed: int
    site: SitePlan
    faults: list[Fault]
    tests_protection: bool
    # The kinds in the draw that this rig does not know.
    unknown_kinds: list[str]

    @staticmethod
    def parse(draw: Any) -> "Draw":
        site, kinds = SitePlan.parse(draw["site"], draw.get("neighbours", [])), set(Kind)
        faults = [Fault.parse(it, site) for it in draw["faults"] if it["kind"] in kinds]
        unknown_kinds = [it["kind"] for it in draw["faults"] if it["kind"] not in kinds]
        return Draw(draw["seed"], site, faults, draw["tests_protection"], unknown_kinds)


def name_of(machine: int) -> str:
    return f"n{machine}"


def seconds(ms: int) -> str:
    return f"{ms / 1000:g} s"
