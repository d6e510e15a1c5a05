"""Reads the machines through the host's kernel, and asks each client whether it is served."""

import json
import time
from collections import deque
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

from .client import Client
from .draw import MEMBERS, Kind, Role, name_of
from .judge.observation import Defect, Interruption, MachineState, Observation, Power, Standing
from .machine import AGENT, DATABASE, HELPER, HOLDER, MEMBER, STOP_HAS_FAILED, Command, Machine, Program
from .operator import Operator
from .parts import FIRST, Service
from .screen import Screen
from .site import DrawnSite
from .timeline import Timeline

# A client commits several times a second. It is served if its last commit is younger than this.
COMMIT_GAP_SECONDS = 1.5
T = TypeVar("T")


class Observer:
    def __init__(self, site: DrawnSite, clients: list[Client], screen: Screen, operator: Operator, timeline: Timeline) -> None:
        self._site, self._clients, self._screen, self._operator, self._timeline = site, clients, screen, operator, timeline
        # The machines that are off on purpose, or are starting after that.
        self._cold = {it for it in site.machines if it.plan.role is Role.COLD_SPARE}
        self._has_been_off = set(self._cold)
        # The last line about each subject in the time line.
        self._noted: dict[str, str] = {}

    def observe(self, at: int, step: int) -> dict[Service, Observation]:
        # The errors are read first, so that the judge never sees one before its cause.
        interruptions = {it: self._take_interruptions(it) for it in self._clients}
        machines, majority = self._site.machines, self._segment_of_majority()

        # Machines are read one after the other, so one pass can see both ends of a correct move. Two passes cannot.
        first_pass = {it: it.parts() for it in machines}
        commands = {it: take_all(it.chassis.unseen) for it in machines}
        states = {it: self._read(it, majority, first_pass[it] & it.parts(), commands[it]) for it in machines}

        observations = {
            client.service: Observation(
                at=at,
                step=step,
                machines=[self._as_seen_by(client.service, it, states[it], commands[it]) for it in machines],
                has_quorum=majority is not None,
                home=self._screen.home(client.service),
                server=self._server(client),
                interruptions=interruptions[client],
                lost_writes=client.lost_rows,
                orders=self._operator.orders(client.service),
                status=self._screen.status,
            )
            for client in self._clients
        }
        self._note_changes(observations)
        return observations

    def _number_of(self, server: str) -> int:
        return list(self._site.servers).index(server)

    def _take_interruptions(self, client: Client) -> list[Interruption]:
        return [Interruption(self._number_of(server), error) for server, error in take_all(client.interruptions)]

    def _server(self, client: Client) -> int | None:
        last = client.commits[-1]
        if time.time() - last.at > COMMIT_GAP_SECONDS:
            return None

        number = self._number_of(last.server)
        lacks_helper = client.service == FIRST and not self._site.machines[number].processes_of(HELPER)
        return None if lacks_helper else number

    def _segment(self, machine: Machine) -> int | None:
        """Machines reach each other if they are in the same segment."""
        if not machine.has_cluster_link():
            return None
        return machine.plan.switch if self._site.is_uplink_down else 0

    def _segment_of_majority(self) -> int | None:
        segments = [self._segment(it) for it in self._site.machines if runs_member(it)]
        return next((it for it in segments if it is not None and segments.count(it) > MEMBERS // 2), None)

    def _read(self, machine: Machine, majority: int | None, parts: frozenset[str], commands: list[Command]) -> MachineState:
        """What is the same for all services, and the parts of all."""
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

        powers, mount_points = [it.power for it in commands], machine.mount_points()
        return MachineState(
            defects=present(defects | self._defects_of_node(machine)),
            runs_member=has_member,
            parts=parts,
            operator_mounts=frozenset(it.name for it in self._site.volumes if it.operator_path in mount_points),
            commands=powers,
            standing=self._standing(machine, powers),
        )

    def _as_seen_by(self, service: Service, machine: Machine, state: MachineState, commands: list[Command]) -> MachineState:
        """Keeps only the service's parts, and adds what is wrong with the machine for that service alone."""
        if not machine.plan.is_node:
            return state

        state = replace(
            state,
            parts=state.parts & service.parts,
            operator_mounts=state.operator_mounts & service.parts,
            is_asked_to_stop=is_releasing(machine, service),
            is_cut_while_holding=any(it.power is Power.OFF and it.parts & service.parts for it in commands),
        )
        if service != FIRST:
            return state

        standing = replace(state.standing, is_ordered_off=state.standing.is_ordered_off or machine in self._operator.evacuated)
        return replace(state, defects=state.defects | present(self._defects_of_first_service(machine)), standing=standing)

    def _defects_of_node(self, machine: Machine) -> dict[Defect, bool]:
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
        }

    def _defects_of_first_service(self, machine: Machine) -> dict[Defect, bool]:
        stopped_units = self._operator.stopped_units
        if machine in stopped_units and (not machine.has_power or machine.processes_of(DATABASE)):
            stopped_units.discard(machine)

        return {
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
            for machines in (self._cold, self._has_been_off, self._operator.ordered_off, self._operator.evacuated):
                machines.discard(machine)

        return Standing(
            is_in_maintenance=line["maintenance"],
            is_cordoned=line["cordoned"],
            is_fenced=line["state_name"] in ("fencing", "quarantined"),
            is_ordered_off=is_ordered_off,
            is_cold=machine in self._cold,
        )

    def _note_changes(self, observations: dict[Service, Observation]) -> None:
        first = observations[FIRST]
        lines = {"members": "have a quorum" if first.has_quorum else "have no quorum", "status": first.status.headline[:200]}
        for number, machine in enumerate(first.machines):
            lines[name_of(number)] = str(machine)
            for command in machine.commands:
                self._timeline.note(f"the BMC of {name_of(number)} is told: {command}")

        for service, now in observations.items():
            client = f"the client of {service.name}"
            lines[client] = f"served by {'nobody' if now.server is None else name_of(now.server)}"
            for it in now.interruptions:
                self._timeline.note(f"{client} loses {name_of(it.server)}: {it.error[:200]}")
            if service != FIRST:
                holders = [name_of(number) for number, it in enumerate(now.machines) if it.parts]
                lines[service.name] = f"held by {', '.join(holders) or 'nobody'}"

        for subject, line in lines.items():
            if self._noted.get(subject) != line:
                self._noted[subject] = line
                self._timeline.note(f"{subject}: {line}")


def take_all(queue: deque[T]) -> list[T]:
    """Another thread may add to it meanwhile."""
    return [queue.popleft() for _ in range(len(queue))]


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


def is_releasing(machine: Machine, service: Service) -> bool:
    """The holder keeps a record of each instance of which it has anything, and replaces the file in one step. A single record is no list."""
    stored = json.loads(machine.read("root/run/ha/holder.json") or "[]")
    records = stored if isinstance(stored, list) else [stored]
    return any(it["service"]["instance"] == service.name and it["stage"] == "releasing" for it in records)
