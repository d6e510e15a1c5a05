"""What the operator orders, and does on the machines. Each drawn act has a thread, because a command can take long.

An act on an instance is always on the first service.
"""

import threading
from collections.abc import Callable
from functools import partial

from rig.checks import Failed

from ..cluster import INSTANCE
from ..network import CLIENTS
from ..site import UNIT
from .cluster import DrawnCluster
from .draw import Kind
from .judge.observation import Orders
from .lan import foreign_machine, switch_cache
from .machine import DATABASE, HELPER, Machine, Program
from .parts import DATA, FIRST, LOGS, Service, Volume, part_names
from .screen import Screen
from .site import DrawnSite
from .timeline import Timeline

REPEAT_SECONDS = 1
# The exit codes of hactl.
DONE, INVALID, OUTCOME_UNKNOWN = 0, 2, 5
REASON = "--reason drawn"
# Set once the drawn act has reached its end, or the play is over.
End = threading.Event


class Operator:
    def __init__(self, site: DrawnSite, cluster: DrawnCluster, screen: Screen, timeline: Timeline) -> None:
        self._site, self._cluster, self._screen, self._timeline = site, cluster, screen, timeline
        # The machines whose power-off an order allows.
        self.ordered_off: set[Machine] = set()
        # Those from which the first service was evacuated. That allows no power-off under another service.
        self.evacuated: set[Machine] = set()
        # The machines on which it has stopped the unit.
        self.stopped_units: set[Machine] = set()
        # What stopped one of its threads.
        self.error: Exception | None = None

        # The kinds whose order is in effect, or may be.
        self._in_effect: set[Kind] = set()
        self._has_ordered_move = False
        self._drained: set[int] = set()
        self._volumes, self._addresses = FIRST.volumes[:1], FIRST.addresses[:1]
        self._is_volume_blank = False
        self._describing = threading.Lock()
        self._acts: dict[tuple[Kind, Machine | None], tuple[threading.Thread, End]] = {}
        self._is_over = threading.Event()

        self._on_instance: dict[Kind, Callable[[End], None]] = {
            Kind.ADDRESS_CLAIMED: self._claim_address,
            Kind.SWITCH_CACHES: self._answer_from_cache,
            Kind.SERVICE_CRASH: partial(self._crash, DATABASE),
            Kind.HELPER_CRASH: partial(self._crash, HELPER),
            Kind.MOVE: self._move,
            Kind.EVACUATE: self._evacuate,
            Kind.SHUTDOWN: partial(self._switch, Kind.SHUTDOWN, f"instance shutdown {INSTANCE} --yes {INSTANCE}", f"instance start {INSTANCE}"),
            Kind.DISARM: partial(self._switch, Kind.DISARM, "disarm", "arm"),
            Kind.UNMOUNT_VOLUME: self._unmount_volume,
            Kind.ADD_VOLUME: self._add_volume,
            Kind.ADD_ADDRESS: self._add_address,
        }
        self._on_node: dict[Kind, Callable[[Machine, End], None]] = {
            Kind.MAINTENANCE: self._maintain,
            Kind.DRAIN: self._drain,
            Kind.SPARE_POWER_OFF: self._power_spare_off,
            Kind.MOUNT_VOLUME: partial(self._mount, DATA),
            Kind.MOUNT_SECOND_VOLUME: partial(self._mount, LOGS),
        }

    def close(self) -> None:
        """It gives no further order. A command that waits for a machine ends with that machine."""
        self._is_over.set()
        for _, end in self._acts.values():
            end.set()

        # These must be gone before the networks are.
        for (kind, _), (thread, _) in self._acts.items():
            if kind in (Kind.ADDRESS_CLAIMED, Kind.SWITCH_CACHES):
                thread.join()

    def orders(self, service: Service) -> Orders:
        is_first = service == FIRST
        parts = part_names(self._volumes, self._addresses) if is_first else service.parts
        return Orders(
            is_armed=Kind.DISARM not in self._in_effect,
            is_target=is_first,
            is_shut_down=is_first and Kind.SHUTDOWN in self._in_effect,
            has_move=self._has_ordered_move,
            drained=frozenset(self._drained),
            parts=parts,
            has_blank_volume=self._is_volume_blank and LOGS.name in parts,
            has_claimed_address=is_first and Kind.ADDRESS_CLAIMED in self._in_effect,
        )

    def begin(self, kind: Kind, machine: Machine | None) -> None:
        """Ignores what is no operator's act."""
        if machine is None:
            act = self._on_instance[kind]
        elif kind in self._on_node and machine.plan.is_node:
            act = partial(self._on_node[kind], machine)
        else:
            return

        earlier, end = self._acts.get((kind, machine)), End()
        thread = threading.Thread(target=self._perform, args=[act, end, earlier and earlier[0]], daemon=True)
        self._acts[kind, machine] = thread, end
        thread.start()

    def end(self, kind: Kind, machine: Machine | None) -> None:
        if act := self._acts.get((kind, machine)):
            act[1].set()

    def _perform(self, act: Callable[[End], None], end: End, earlier: threading.Thread | None) -> None:
        try:
            if earlier:
                earlier.join()
            act(end)
        except Exception as error:
            self.error = error

    def _order(self, arguments: str, stdin: str = "") -> int:
        """Returns hactl's exit code."""
        ended = self._cluster.hactl(arguments, stdin)
        said = ended.stdout if ended.returncode == DONE else f"exit code {ended.returncode}: {ended.stderr or ended.stdout}"
        if ended.returncode == INVALID and not stdin:
            raise Failed(f"`hactl {arguments}`: {said}")

        self._timeline.note(f"hactl {arguments.removesuffix(REASON).strip()}: {said[:200]}")
        return ended.returncode

    def _repeat(self, is_done: Callable[[], bool], end: End) -> None:
        while not self._is_over.is_set() and not is_done():
            if end.wait(REPEAT_SECONDS):
                return

    def _insist(self, arguments: str) -> None:
        """Repeats an order until it is accepted."""
        self._repeat(lambda: self._order(f"{arguments} {REASON}") == DONE, self._is_over)

    def _home(self) -> Machine:
        return self._site.nodes[self._screen.home(FIRST)]

    def _switch(self, kind: Kind, on: str, off: str, end: End) -> None:
        def switch_on() -> bool:
            was_in_effect = kind in self._in_effect
            self._in_effect.add(kind)
            code = self._order(f"{on} {REASON}")
            if code not in (DONE, OUTCOME_UNKNOWN) and not was_in_effect:
                self._in_effect.discard(kind)
            return code == DONE

        self._repeat(switch_on, end)
        end.wait()

        if kind in self._in_effect:
            self._insist(off)
            self._in_effect.discard(kind)

    def _maintain(self, machine: Machine, end: End) -> None:
        self._repeat(lambda: self._order(f"node maintenance on {machine.name} --force {REASON}") == DONE, end)
        end.wait()
        self._insist(f"node maintenance off {machine.name}")

    def _drain(self, machine: Machine, end: End) -> None:
        self._has_ordered_move = True
        self._drained.add(self._site.nodes.index(machine))
        self._order(f"node drain {machine.name} --yes {machine.name} --force {REASON}")
        end.wait()
        self._insist(f"node uncordon {machine.name}")

    def _power_spare_off(self, machine: Machine, end: End) -> None:
        if self._screen.nodes[self._site.nodes.index(machine)]["state_name"] != "spare":
            self._timeline.note(f"{machine.name} is no spare, so it is left on")
            return

        if self._order_power_off(machine, self.ordered_off, f"node power off {machine.name} --yes {machine.name}"):
            end.wait()
            if not self._is_over.is_set():
                self._order(f"node power on {machine.name} {REASON}")

    def _order_power_off(self, machine: Machine, allowed: set[Machine], arguments: str) -> bool:
        """Adds the machine to `allowed`. An order that is refused allows nothing."""
        was_allowed = machine in allowed
        allowed.add(machine)

        may_be_accepted = self._order(f"{arguments} {REASON}") in (DONE, OUTCOME_UNKNOWN)
        if not may_be_accepted and not was_allowed:
            allowed.discard(machine)
        return may_be_accepted

    def _move(self, _: End) -> None:
        self._has_ordered_move = True
        self._order(f"instance move {INSTANCE} --yes {INSTANCE} {REASON}")

    def _evacuate(self, _: End) -> None:
        self._screen.refresh_nodes()
        self._order_power_off(self._home(), self.evacuated, f"instance evacuate {INSTANCE} --yes {INSTANCE}")

    def _add_volume(self, end: End) -> None:
        self._is_volume_blank = True
        self._site.set_second_volume(is_blank=True)
        describing = threading.Thread(target=self._perform, args=[partial(self._describe, FIRST.volumes, None), self._is_over, None], daemon=True)
        describing.start()

        end.wait()
        if not self._is_over.is_set():
            self._site.set_second_volume(is_blank=False)
            self._is_volume_blank = False

    def _add_address(self, _: End) -> None:
        self._describe(None, FIRST.addresses, self._is_over)

    def _describe(self, volumes: tuple[Volume, ...] | None, addresses: tuple[str, ...] | None, end: End) -> None:
        """`None` keeps what the instance has."""

        def apply() -> bool:
            with self._describing:
                wanted = volumes or self._volumes, addresses or self._addresses
                is_accepted = self._order("apply --force -f -", self._cluster.instance_document(FIRST, self._home().name, *wanted)) == DONE
                if is_accepted:
                    self._volumes, self._addresses = wanted
                return is_accepted

        self._repeat(apply, end)

    def _crash(self, program: Program, _: End) -> None:
        home = self._home()
        if home.kernel_runs():
            home.kill(program)

    def _claim_address(self, end: End) -> None:
        self._in_effect.add(Kind.ADDRESS_CLAIMED)
        with foreign_machine():
            end.wait()
        self._in_effect.discard(Kind.ADDRESS_CLAIMED)

    def _answer_from_cache(self, end: End) -> None:
        with switch_cache(CLIENTS.mac(self._site.machines.index(self._home()) + 1)):
            end.wait()

    def _can_work_on(self, machine: Machine, *obstacles: Kind) -> bool:
        can_work = machine.kernel_runs() and not machine.has(Kind.STORAGE_ERRORS, Kind.STORAGE_HANGS, *obstacles)
        if not can_work:
            self._timeline.note(f"the operator cannot work on {machine.name}")
        return can_work

    def _run(self, machine: Machine, script: str) -> str | None:
        """Returns why it has failed."""
        try:
            machine.server.run(script)
        except Failed as error:
            return str(error)
        return None

    def _unmount_volume(self, _: End) -> None:
        home = self._home()
        if not self._can_work_on(home, Kind.SYSTEMD_STALLS, Kind.BUSY_MOUNT) or DATA.path not in home.mount_points():
            return

        error = self._run(home, f"systemctl stop {UNIT}; ! mountpoint --quiet {DATA.path} || umount {DATA.path}")
        self.stopped_units.add(home)
        if error:
            self._timeline.note_not_played(f"{Kind.UNMOUNT_VOLUME} of {home.name}", error)

    def _mount(self, volume: Volume, machine: Machine, end: End) -> None:
        if not self._can_work_on(machine):
            return

        # A second machine that writes would destroy the file system by itself, and the judge would blame the cluster.
        paths = {volume.path, volume.operator_path}
        is_used_here = not paths.isdisjoint(machine.mount_points())
        is_used_elsewhere = any(not paths.isdisjoint(it.mount_points()) for it in self._site.nodes if it is not machine)
        options = "ro,noload" if is_used_elsewhere and not is_used_here else "rw"

        mount = f"blockdev --flushbufs {volume.device}; mount --mkdir -o {options} {volume.device} {volume.operator_path}"
        if error := self._run(machine, mount):
            self._timeline.note_not_played(f"the operator's mount of {volume.name} on {machine.name}", error)
            return

        def is_unmounted() -> bool:
            if machine.kernel_runs() and volume.operator_path in machine.mount_points():
                if error := self._run(machine, f"umount {volume.operator_path}"):
                    self._timeline.note(error)
            return volume.operator_path not in machine.mount_points()

        end.wait()
        self._repeat(is_unmounted, self._is_over)
