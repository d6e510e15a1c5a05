"""Reads the machines through the host's kernel, and asks the client whether it is served."""

import json
import threading
import time
from pathlib import Path

from rig.checks import Failed

from ..client import Client, query
from ..watcher import has_address, held_by
from .draw import MEMBERS, Kind, Role, name_of
from .judge.observation import Defect, MachineState, Observation, Power, Standing
from .machine import AGENT, HELPER, HOLDER, MEMBER, STOP_HAS_FAILED, Machine, Program
from .operator import Operator
from .parts import ADDRESSES, VOLUMES
from .screen import Screen
from .site import DrawnSite
from .timeline import Timeline

# The client commits several times a second. It is served if its last commit is younger than this.
COMMIT_GAP_SECONDS = 1.5
AUDIT_PAUSE_SECONDS = 0.5


class Observer:
    def __init__(self, site: DrawnSite, client: Client, screen: Screen, operator: Operator, timeline: Timeline) -> None:
        self._site, self._client, self._screen, self._operator, self._timeline = site, client, screen, operator, timeline
        self.audit = RowAudit(client)
        # The machines that are off on purpose, or are starting after that.
        self._cold = {it for it in site.machines if it.plan.role is Role.COLD_SPARE}
        self._has_been_off = set(self._cold)
        # The last line about each subject in the time line.
        self._noted: dict[str, str] = {}

    def observe(self, at: int, step: int) -> Observation:
        machines = self._site.machines
        majority = self._segment_of_majority()

        # Machines are read one after the other, so one pass can see both ends of a correct move. Two passes cannot.
        first_pass = [parts_of(it) for it in machines]
        states = [self._read(it, majority, parts & parts_of(it)) for it, parts in zip(machines, first_pass, strict=True)]

        observation = Observation(
            at=at,
            step=step,
            machines=states,
            has_quorum=majority is not None,
            home=self._screen.home(),
            server=self._server(),
            lost_writes=self.audit.lost,
            orders=self._operator.orders(),
            status=self._screen.status,
        )
        self._note_changes(observation)
        return observation

    def _server(self) -> int | None:
        last = self._client.commits[-1]
        if time.time() - last.at > COMMIT_GAP_SECONDS:
            return None

        number = list(self._site.servers).index(last.server)
        return number if self._site.machines[number].processes_of(HELPER) else None

    def _segment(self, machine: Machine) -> int | None:
        """Machines reach each other if they are in the same segment."""
        if not machine.has_cluster_link():
            return None
        return machine.plan.switch if self._site.is_uplink_down else 0

    def _segment_of_majority(self) -> int | None:
        segments = [self._segment(it) for it in self._site.machines if runs_member(it)]
        return next((it for it in segments if it is not None and segments.count(it) > MEMBERS // 2), None)

    def _read(self, machine: Machine, majority: int | None, parts: frozenset[str]) -> MachineState:
        segment, has_member = self._segment(machine), runs_member(machine)
        defects = {
            Defect.OFF: not machine.has_power,
            Defect.BOOTING: machine.is_booting,
            Defect.HUNG: machine.has_power and machine.has(Kind.HANG),
            Defect.CUT_OFF: segment is None or (majority is not None and segment != majority),
            Defect.MEMBER_DOWN: machine.plan.member is not None and machine.kernel_runs() and not has_member,
        }
        if not machine.plan.is_node:
            return MachineState(present(defects), has_member)

        commands = [machine.chassis.unseen.popleft() for _ in range(len(machine.chassis.unseen))]
        mount_points = machine.mount_points()
        return MachineState(
            defects=present(defects | self._defects_of_node(machine)),
            runs_member=has_member,
            parts=parts,
            operator_mounts=frozenset(it.name for it in VOLUMES if it.operator_path in mount_points),
            is_asked_to_stop=is_releasing(machine),
            commands=commands,
            standing=self._standing(machine, commands),
        )

    def _defects_of_node(self, machine: Machine) -> dict[Defect, bool]:
        stopped_units = self._operator.stopped_units
        if machine in stopped_units and (not machine.has_power or "postgres" in held_by(machine.server)):
            stopped_units.discard(machine)

        # In this order, a machine that is losing its power is never taken for one whose programs have failed.
        missing = [it for it in (AGENT, HOLDER) if not runs(machine, it)]
        if not machine.has_power or machine.is_booting:
            missing = []

        return {
            Defect.BMC_DOWN: machine.has(Kind.BMC_DOWN, Kind.FEED_LOSS),
            Defect.AGENT_DOWN: machine.has(AGENT.down) or AGENT in missing,
            Defect.HOLDER_DOWN: machine.has(HOLDER.down) or HOLDER in missing,
            Defect.SYSTEMD_STALLED: machine.has(Kind.SYSTEMD_STALLS),
            Defect.NO_CARRIER: not machine.has_carrier(),
            Defect.DEAD_PORT: machine.has_carrier() and not machine.forwards(),
            Defect.STORAGE_ERRORS: machine.has(Kind.STORAGE_ERRORS),
            Defect.STORAGE_HANGS: machine.has(Kind.STORAGE_HANGS),
            Defect.SERVICE_BROKEN: machine.has(Kind.SERVICE_BROKEN),
            Defect.OTHER_ID: machine.has_other_id,
            Defect.SERVICE_STOPPED: machine in stopped_units,
            Defect.BUSY_MOUNT: machine.has(Kind.BUSY_MOUNT),
            Defect.FAILING_STOP: machine.has(Kind.FAILING_STOP),
            Defect.FAILED_STOP: machine.read(f"root{STOP_HAS_FAILED}") is not None,
        }

    def _standing(self, machine: Machine, commands: list[Power]) -> Standing:
        line = self._screen.nodes[self._site.nodes.index(machine)]
        is_ordered_off = machine in self._operator.ordered_off

        if is_ordered_off and Power.OFF in commands and line["state_name"] == "spare":
            self._cold.add(machine)
        if machine in self._cold and not machine.has_power:
            self._has_been_off.add(machine)
        elif machine in self._has_been_off and not machine.is_booting:
            for machines in (self._cold, self._has_been_off, self._operator.ordered_off):
                machines.discard(machine)

        return Standing(
            is_in_maintenance=line["maintenance"],
            is_cordoned=line["cordoned"],
            is_fenced=line["state_name"] in ("fencing", "quarantined"),
            is_ordered_off=is_ordered_off,
            is_cold=machine in self._cold,
        )

    def _note_changes(self, now: Observation) -> None:
        lines = {
            "client": f"served by {'nobody' if now.server is None else name_of(now.server)}",
            "members": "have a quorum" if now.has_quorum else "have no quorum",
            "status": now.status.headline[:200],
        }
        for number, machine in enumerate(now.machines):
            lines[name_of(number)] = str(machine)
            for command in machine.commands:
                self._timeline.note(f"the BMC of {name_of(number)} is told: {command}")

        for subject, line in lines.items():
            if self._noted.get(subject) != line:
                self._noted[subject] = line
                self._timeline.note(f"{subject}: {line}")


class RowAudit:
    """Compares the database with the client's commits after each of its starts."""

    def __init__(self, client: Client) -> None:
        self.lost = 0
        self._client = client
        self._audited_start = ""
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._watch, daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._stop.set()

    def ask_again(self) -> None:
        self._audited_start = ""

    def is_up_to_date(self) -> bool:
        return self._client.commits[-1].started == self._audited_start

    def _compare(self) -> None:
        """Fails if the database does not answer."""
        commits = self._client.commits[:]
        stored = set(map(int, query("select n from rows")))
        self.lost = max(self.lost, sum(it.row not in stored for it in commits))
        self._audited_start = commits[-1].started

    def _watch(self) -> None:
        while not self._stop.wait(AUDIT_PAUSE_SECONDS):
            if self._client.is_connected and not self.is_up_to_date():
                try:
                    self._compare()
                except Failed:
                    continue  # It is down again, and is compared after its next start.


def present(defects: dict[Defect, bool]) -> frozenset[Defect]:
    return frozenset(defect for defect, is_present in defects.items() if is_present)


def runs(machine: Machine, program: Program) -> bool:
    return any(not is_stopped(pid) for pid in machine.processes_of(program))


def runs_member(machine: Machine) -> bool:
    return machine.kernel_runs() and runs(machine, MEMBER)


def is_stopped(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].startswith("T")
    except OSError:
        return True  # It has just ended.


def parts_of(machine: Machine) -> frozenset[str]:
    """The mounts and addresses that its holder has set up."""
    mount_points = machine.mount_points()
    volumes = [it.name for it in VOLUMES if it.path in mount_points]
    return frozenset(volumes + [it for it in ADDRESSES if has_address(machine.server, it)])


def is_releasing(machine: Machine) -> bool:
    """The holder keeps this record for as long as it has anything, and replaces it in one step."""
    record = machine.read("root/run/ha/holder.json")
    return record is not None and json.loads(record)["stage"] == "releasing"
