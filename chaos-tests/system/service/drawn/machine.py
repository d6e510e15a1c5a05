"""A machine of a drawn site: its power, its slow BMC and its slow boot, and the faults that it can have.

A thread of its own gives it the state that its faults call for, so a machine that is slow to lose power delays no other.
"""

import os
import signal
import subprocess
import threading
from collections import deque
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from queue import Empty, SimpleQueue

from rig.commands import shell
from rig.container import process_name

from ..network import HEARTBEATS, Port
from ..server import Server
from ..site import UNIT
from ..storage_path import PathState, StoragePath
from .draw import Kind, SitePlan
from .judge.observation import Power
from .parts import DATA
from .timeline import Timeline

PAUSE_SECONDS = 0.05
# What a container takes to boot. The rest of a machine's boot is waited for.
CONTAINER_BOOT_MS = 1_500
ENDED_BY_POWER_LOSS = {Kind.HANG, Kind.HOLDER_PAUSED, Kind.MEMBER_PAUSED, Kind.BUSY_MOUNT, Kind.SYSTEMD_STALLS}
# Has a file for each present fault. Units look there, also after a boot.
FLAGS = "/etc/faults"
STOP_HAS_FAILED = "/run/stop-has-failed"
HELPER_UNIT = "helper.service"
HELPER_UNIT_FILE = f"[Unit]\nPartOf={UNIT}\nBefore={UNIT}\n[Service]\nType=exec\nExecStart=sleep infinity\n"
SERVICE_DROP_IN = f"""[Unit]
Wants={HELPER_UNIT}
[Service]
ExecStartPre=rm -f {STOP_HAS_FAILED}
ExecStartPre=test ! -e {FLAGS}/{Kind.SERVICE_BROKEN}
ExecStop=sh -c 'if [ -e {FLAGS}/{Kind.FAILING_STOP} ]; then touch {STOP_HAS_FAILED}; exit 1; fi'
"""


@dataclass(frozen=True)
class Program:
    # With the slice that it has below system.slice, if any.
    unit: str
    process: str
    down: Kind
    paused: Kind | None

    def drop_in(self) -> str:
        """Its start waits for the end of the fault. Starts that fail again and again would take the host's processors."""
        wait = f"while [ -e {FLAGS}/{self.down} ]; do sleep 0.2; done"
        return f"[Unit]\nStartLimitIntervalSec=0\n[Service]\nTimeoutStartSec=infinity\nExecStartPre=sh -c '{wait}'\n"


AGENT = Program("ha-agent.service", "ha-agent", Kind.AGENT_DOWN, None)
HOLDER = Program("ha-agent-hold.service", "ha-agent", Kind.HOLDER_DOWN, Kind.HOLDER_PAUSED)
MEMBER = Program("ha-supervisord.service", "ha-supervisord", Kind.MEMBER_DOWN, Kind.MEMBER_PAUSED)
# It stands for a part of the first service that no check covers. While it is missing, that client does not count as served.
HELPER = Program(HELPER_UNIT, "sleep", Kind.HELPER_CRASH, None)
# The first service's. Its neighbours' processes have the same name.
DATABASE = Program(f"system-postgresql.slice/{UNIT}", "postgres", Kind.SERVICE_CRASH, None)


@dataclass(frozen=True)
class Command:
    power: Power
    # What the machine's holder had set up when the BMC got the command.
    parts: frozenset[str]


class Machine:
    def __init__(self, site: SitePlan, number: int, server: Server, storage_paths: list[StoragePath], timeline: Timeline) -> None:
        plan = site.machines[number]
        self.plan, self.server, self.name = plan, server, server.name
        self.bmc_address = HEARTBEATS.address(101 + number)
        self._site, self._storage_paths, self._timeline = site, storage_paths, timeline
        self.programs = ([AGENT, HOLDER] if plan.is_node else []) + ([MEMBER] if plan.member else [])
        self.chassis = Chassis(self, site.bmc_ms, timeline)

        self.has_power = True
        self.is_booting = False
        self.has_other_id = False
        # A fault is here from before its first effect until after its last.
        self.faults: frozenset[Kind] = frozenset()
        # What stopped its thread.
        self.error: Exception | None = None

        self._next_faults: SimpleQueue[frozenset[Kind]] = SimpleQueue()
        self._ended_early: frozenset[Kind] = frozenset()
        self._starts_at: int | None = None
        self._returns_with_feed = False
        self._forwards_from = 0
        # For each port of this boot: whether it has a carrier, and whether it forwards.
        self._ports: dict[Port, tuple[bool, bool]] = {}
        self._busy_shell: subprocess.Popen[bytes] | None = None
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._work, daemon=True)

        (server.root / FLAGS[1:]).mkdir()
        server.write(f"/etc/systemd/system/{UNIT}.d/faults.conf", SERVICE_DROP_IN)
        server.write(f"/etc/systemd/system/{HELPER_UNIT}", HELPER_UNIT_FILE)
        for program in self.programs:
            server.write(f"/etc/systemd/system/{program.unit}.d/faults.conf", program.drop_in())

    def start(self) -> None:
        self._thread.start()

    def close(self) -> None:
        self._stop.set()
        if self._thread.is_alive():
            self._thread.join()
        self._keep_mount_busy(False)

    def set_faults(self, faults: frozenset[Kind]) -> None:
        self._next_faults.put(faults)

    def has(self, *kinds: Kind) -> bool:
        return not self.faults.isdisjoint(kinds)

    def kernel_runs(self) -> bool:
        return self.has_power and not self.is_booting and not self.has(Kind.HANG)

    def has_cluster_link(self) -> bool:
        return not self.has(Kind.PORTS_DOWN, Kind.CLUSTER_LINK_DOWN)

    def has_carrier(self) -> bool:
        """On the clients' link."""
        return not self.has(Kind.PORTS_DOWN, Kind.CLIENT_LINK_DOWN)

    def forwards(self) -> bool:
        return self.has_carrier() and self._timeline.now() >= self._forwards_from and not self.has(Kind.CLIENT_PORT_DEAD)

    def read(self, path: str) -> str | None:
        """A file below /proc/PID of its systemd. `None` if there is no such file, or the machine is off."""
        try:
            return Path(f"/proc/{self.server.init}/{path}").read_text()
        except OSError:
            return None

    def mount_points(self) -> set[str]:
        return {line.split()[4] for line in (self.read("mountinfo") or "").splitlines()}

    def parts(self) -> frozenset[str]:
        """The mounts and addresses that its holder has set up, of all services."""
        mount_points, routes = self.mount_points(), self.read("net/fib_trie") or ""
        volumes = [it.name for service in self._site.services for it in service.volumes if it.path in mount_points]
        addresses = [it for service in self._site.services for it in service.addresses if f"-- {it}\n" in routes]
        return frozenset(volumes + addresses)

    def kill(self, program: Program) -> None:
        send(self.processes_of(program), signal.SIGKILL)

    def processes_of(self, program: Program) -> list[int]:
        try:
            pids = (self.server.cgroup() / "system.slice" / program.unit / "cgroup.procs").read_text().split()
        except OSError:
            return []  # The unit does not run.
        return [int(pid) for pid in pids if process_name(pid) == program.process]

    def _work(self) -> None:
        drawn: frozenset[Kind] = frozenset()
        try:
            while not self._stop.is_set():
                with suppress(Empty):
                    drawn = self._next_faults.get(timeout=PAUSE_SECONDS)
                self._follow(drawn)
        except Exception as error:
            self.error = error

    def _follow(self, drawn: frozenset[Kind]) -> None:
        self._ended_early &= drawn
        if not self.has_power or self.is_booting:
            self._ended_early |= drawn & ENDED_BY_POWER_LOSS

        present = drawn - self._ended_early
        begun, ended = present - self.faults, self.faults - present
        self.faults |= begun

        self._set_flags(begun, ended)
        self._set_user_id(begun, ended)
        self._set_bmc(present, begun | ended)
        self._set_storage(present, begun | ended)
        self._set_power(present, begun, ended)
        self._set_ports(present)
        if self.server.is_on():
            self._set_system(present, begun, ended)
            self._set_programs(present, ended)
        self._keep_mount_busy(Kind.BUSY_MOUNT in present and DATA.path in self.mount_points())

        self.faults = present

    def _set_flags(self, begun: frozenset[Kind], ended: frozenset[Kind]) -> None:
        for kind in begun:
            (self.server.root / FLAGS[1:] / kind).touch()
        for kind in ended:
            (self.server.root / FLAGS[1:] / kind).unlink()

    def _set_user_id(self, begun: frozenset[Kind], ended: frozenset[Kind]) -> None:
        """Puts a digit before the id of the first service's user, or takes it away."""
        if Kind.ID_DIFFERS in begun and DATA.path not in self.mount_points():
            self.has_other_id = True
            shell(f"sed -i 's/^postgres:x:/&7/' {self.server.root}/etc/passwd")
        elif Kind.ID_DIFFERS in ended and self.has_other_id:
            shell(f"sed -i 's/^postgres:x:7/postgres:x:/' {self.server.root}/etc/passwd")
            self.has_other_id = False

    def _set_bmc(self, present: frozenset[Kind], changed: frozenset[Kind]) -> None:
        kinds = {Kind.BMC_DOWN, Kind.FEED_LOSS}
        if changed & kinds:
            rule = f"; add rule ip bmcs {self.name} ip daddr {self.bmc_address} drop" if present & kinds else ""
            shell(f"nft 'flush chain ip bmcs {self.name}{rule}'")

    def _set_storage(self, present: frozenset[Kind], changed: frozenset[Kind]) -> None:
        states = {Kind.STORAGE_ERRORS: PathState.FAILS, Kind.STORAGE_HANGS: PathState.HANGS}
        if changed & states.keys():
            state = next((state for kind, state in states.items() if kind in present), PathState.WORKS)
            for path in self._storage_paths:
                path.set(state)

    def _set_power(self, present: frozenset[Kind], begun: frozenset[Kind], ended: frozenset[Kind]) -> None:
        now, has_feed = self._timeline.now(), Kind.FEED_LOSS not in present
        if Kind.FEED_LOSS in begun:
            self._returns_with_feed = self.has_power
        self._returns_with_feed |= Kind.POWER_LOSS in ended

        command = self.chassis.take_due_command()
        has_shut_down = self._starts_at is None and not self.server.is_on()
        if Kind.POWER_LOSS in begun or not has_feed or command is Power.OFF or has_shut_down:
            self.has_power, self.is_booting, self._starts_at = False, False, None
            self.server.power_off()

        if has_feed and (self._returns_with_feed or command is Power.ON):
            self._returns_with_feed = False
            if not self.has_power:
                self.is_booting, self.has_power = True, True
                self._starts_at = now + self._site.boot_ms - CONTAINER_BOOT_MS

        if self._starts_at is not None and now >= self._starts_at:
            self.server.power_on()
            self._starts_at, self._ports = None, {}
        if self.is_booting and self._starts_at is None and self._has_booted(present):
            self.is_booting = False

    def _has_booted(self, present: frozenset[Kind]) -> bool:
        return all(program.down in present or self.processes_of(program) for program in self.programs)

    def _set_ports(self, present: frozenset[Kind]) -> None:
        now, hangs = self._timeline.now(), Kind.HANG in present
        has_cluster_link = present.isdisjoint({Kind.PORTS_DOWN, Kind.CLUSTER_LINK_DOWN})
        has_carrier = present.isdisjoint({Kind.PORTS_DOWN, Kind.CLIENT_LINK_DOWN})
        if not self.has_carrier():
            self._forwards_from = now + self._site.port_delay_ms

        forwards = now >= self._forwards_from and Kind.CLIENT_PORT_DEAD not in present
        if self.server.is_on():
            self._set_port(self.server.heartbeats_port, has_cluster_link, not hangs)
            self._set_port(self.server.clients_port, has_carrier, forwards and not hangs)

    def _set_port(self, port: Port, has_carrier: bool, forwards: bool) -> None:
        had_carrier, forwarded = self._ports.get(port, (True, True))
        if has_carrier != had_carrier:
            (port.plug if has_carrier else port.unplug)()
        if forwards != forwarded:
            (port.unblock if forwards else port.block)()
        self._ports[port] = has_carrier, forwards

    def _set_system(self, present: frozenset[Kind], begun: frozenset[Kind], ended: frozenset[Kind]) -> None:
        if Kind.HANG in begun | ended:
            (self.server.cgroup() / "cgroup.freeze").write_text("1" if Kind.HANG in present else "0")
        if Kind.SYSTEMD_STALLS in begun | ended:
            send([self.server.running_init()], signal.SIGSTOP if Kind.SYSTEMD_STALLS in present else signal.SIGCONT)
        if Kind.SERVICE_BROKEN in begun:
            self.kill(DATABASE)

    def _set_programs(self, present: frozenset[Kind], ended: frozenset[Kind]) -> None:
        for program in self.programs:
            if program.down in present:
                self.kill(program)
            elif program.paused in present:
                send(self.processes_of(program), signal.SIGSTOP)
            elif program.paused in ended:
                send(self.processes_of(program), signal.SIGCONT)

    def _keep_mount_busy(self, is_wanted: bool) -> None:
        if is_wanted and self._busy_shell is None:
            command = self.server.inside(f"cd {DATA.path}; exec cat")
            self._busy_shell = subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL)
        elif not is_wanted and self._busy_shell is not None:
            assert self._busy_shell.stdin
            self._busy_shell.stdin.close()
            self._busy_shell = None


class Chassis:
    """The machine as its BMC sees it. A command is accepted at once, and takes effect in the machine's thread."""

    def __init__(self, machine: Machine, off_after_ms: int, timeline: Timeline) -> None:
        self.name, self.dir, self.power = machine.name, machine.server.dir, threading.RLock()
        # The commands that the observer has not seen yet.
        self.unseen: deque[Command] = deque()
        self._machine, self._off_after_ms, self._timeline = machine, off_after_ms, timeline
        self._pending: deque[tuple[int, Power]] = deque()

    def is_on(self) -> bool:
        """It reads off only once the last process has ended."""
        return self._machine.has_power or self._machine.server.is_on()

    def power_on(self) -> None:
        self._accept(Power.ON)

    def power_off(self) -> None:
        self._accept(Power.OFF)

    def take_due_command(self) -> Power | None:
        if not self._pending:
            return None

        received, command = self._pending[0]
        if command is Power.OFF and self._timeline.now() < received + self._off_after_ms:
            return None
        return self._pending.popleft()[1]

    def _accept(self, command: Power) -> None:
        self.unseen.append(Command(command, self._machine.parts()))
        self._pending.append((self._timeline.now(), command))


def send(pids: list[int], number: signal.Signals) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
