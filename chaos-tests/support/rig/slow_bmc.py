"""A BMC and firmware that take as long as real ones: for each request, for a power-off, and for a boot."""

import selectors
import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from enum import Enum

from .bmc import IPMI_PORT, Bmc, Machine

# ipmi_sim listens here, and the relay at the usual port.
SIMULATOR_PORT = 6230
DATAGRAM_BYTES_MAX = 2048
STEP_SECONDS = 0.01
# A diagnosis reads these, one request at a time.
SENSORS, EVENTS = 64, 16


@dataclass(frozen=True)
class Delays:
    """In seconds."""

    # From the command until the power is gone. fence_ilo3 waits as long.
    power_off: float = 4
    # For each request, one at a time.
    request: float = 0.013
    # From power-on or a reboot until the operating system starts.
    firmware: float = 120
    # The least time from `poweroff` until the power is gone. A container ends much sooner than a server.
    shutdown: float = 5


class Shutdown(Enum):
    """The values are verbs of systemctl."""

    REBOOT = "reboot"
    POWER_OFF = "poweroff"


@dataclass
class PowerCut:
    """A power-off command that found the power on. Unix times."""

    asked: float
    done: float | None = None


class Loop:
    """Repeats a step in a thread of its own. An error ends it, and `close` raises that error."""

    def __init__(self, step: Callable[[], None]) -> None:
        self._stop = threading.Event()
        self._pool = ThreadPoolExecutor(1)
        self._ended = self._pool.submit(self._repeat, step)

    def close(self) -> None:
        self._stop.set()
        self._pool.shutdown()
        self._ended.result()

    def _repeat(self, step: Callable[[], None]) -> None:
        while not self._stop.is_set():
            step()


class Chassis:
    """A running machine as its BMC sees it. It accepts a command at once and acts later, and it is on while the firmware runs."""

    def __init__(self, machine: Machine, delays: Delays) -> None:
        self.name, self.dir, self.power = machine.name, machine.dir, threading.RLock()
        self.cuts: list[PowerCut] = []
        self.has_mains = True

        self._machine, self._delays = machine, delays
        self._has_power = True
        self._firmware_seconds = delays.firmware
        self._firmware_since: float | None = None
        self._shutdown: tuple[Shutdown, float] | None = None
        # Not `power`: the BMC must answer while the machine is being switched.
        self._switching = threading.Lock()
        self._loop = Loop(self._step)

    def close(self) -> None:
        self._loop.close()

    def is_on(self) -> bool:
        return self._has_power

    def power_on(self) -> None:
        if self.has_mains and not self._has_power:
            self._has_power, self._firmware_since = True, time.time()

    def power_off(self) -> None:
        if self._has_power and not self._pending_cut():
            self.cuts.append(PowerCut(asked=time.time()))

    def lose_mains(self) -> None:
        """The machine and its BMC stay off for good."""
        with self._switching:
            self.has_mains = False
            self._lose_power()

    def expect(self, shutdown: Shutdown) -> None:
        """Says what follows when the operating system has ended, which a container does not show."""
        self._shutdown = shutdown, time.time()

    def skip_firmware(self) -> None:
        """From now on, also for a boot that has begun."""
        self._firmware_seconds = 0

    def _step(self) -> None:
        time.sleep(STEP_SECONDS)
        with self._switching:
            self._finish_cut()
            self._finish_shutdown()
            self._finish_firmware()

    def _pending_cut(self) -> PowerCut | None:
        return next((it for it in self.cuts if it.done is None), None)

    def _finish_cut(self) -> None:
        cut = self._pending_cut()
        if cut and time.time() >= cut.asked + self._delays.power_off:
            self._lose_power()
            cut.done = time.time()

    def _finish_shutdown(self) -> None:
        if self._shutdown is None or self._machine.is_on():
            return

        shutdown, began = self._shutdown
        if shutdown is Shutdown.REBOOT:
            self._shutdown, self._firmware_since = None, time.time()
        elif time.time() >= began + self._delays.shutdown:
            self._lose_power()

    def _finish_firmware(self) -> None:
        if self._firmware_since is not None and time.time() >= self._firmware_since + self._firmware_seconds:
            self._firmware_since = None
            self._machine.power_on()

    def _lose_power(self) -> None:
        """It reads off only once the machine's last process has ended."""
        self._machine.power_off()
        self._shutdown, self._firmware_since = None, None
        self._has_power = False


class Relay(ExitStack):
    """Passes each request to ipmi_sim after a delay, and its reply back at once. Without mains it drops the requests."""

    def __init__(self, address: str, chassis: Chassis, request_seconds: float) -> None:
        super().__init__()
        self._address, self._chassis, self._request_seconds = address, chassis, request_seconds
        self._front = self.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        self._front.bind((address, IPMI_PORT))
        self._front.settimeout(0.1)

        # One socket towards ipmi_sim for each client, which tells whose a reply is.
        self._backs: dict[tuple[str, int], socket.socket] = {}
        self._replies = self.enter_context(selectors.EpollSelector())
        self.callback(self._close_backs)
        for step in (self._pass_request, self._pass_replies):
            self.enter_context(closing(Loop(step)))

    def _pass_request(self) -> None:
        try:
            request, client = self._front.recvfrom(DATAGRAM_BYTES_MAX)
        except TimeoutError:
            return
        if not self._chassis.has_mains:
            return

        if client not in self._backs:
            self._backs[client] = socket.socket(type=socket.SOCK_DGRAM)
            self._replies.register(self._backs[client], selectors.EVENT_READ, client)

        time.sleep(self._request_seconds)
        self._backs[client].sendto(request, (self._address, SIMULATOR_PORT))

    def _pass_replies(self) -> None:
        for key, _ in self._replies.select(0.1):
            client = key.data
            self._front.sendto(self._backs[client].recv(DATAGRAM_BYTES_MAX), client)

    def _close_backs(self) -> None:
        for back in self._backs.values():
            back.close()


class SlowBmc(Bmc):
    """The machine must be on."""

    def __init__(self, machine: Machine, address: str, delays: Delays) -> None:
        with ExitStack() as parts:
            self.chassis = parts.enter_context(closing(Chassis(machine, delays)))
            super().__init__(self.chassis, address, SIMULATOR_PORT, sensors_and_events())
            parts.callback(super().close)
            parts.enter_context(Relay(address, self.chassis, delays.request))
            self._parts = parts.pop_all()

    def close(self) -> None:
        self._parts.close()


def sensors_and_events() -> list[str]:
    """Commands of ipmi_sim_cmd(5). The sensors are temperatures, voltages, currents and fans in turn."""
    commands = []
    for number in range(1, SENSORS + 1):
        kind = number % 4 + 1
        record = " ".join(map(hex, sensor_record(number, kind)))
        commands += [f"sensor_add 0x20 0 {number} {kind} 1", f"sensor_set_value 0x20 0 {number} 40 0", f"main_sdr_add 0x20 {record}"]

    # IPMI 2.0, section 32.1: the first sensor has crossed a threshold.
    event = "sel_add 0x20 0x02 0 0 0 0 0x20 0 0x04 0x01 0x01 0x01 0x59 0x2d 0x2d"
    return commands + [event] * EVENTS


def sensor_record(number: int, kind: int) -> bytes:
    """A full sensor record (IPMI 2.0, section 43.1) of a threshold sensor on the system board."""
    name = f"S{number}".encode()
    key = bytes([0x20, 0, number])
    entity_and_type = bytes([7, 1, 0x45, 0xE8, kind, 1])
    masks = bytes(6)
    units_and_factor = bytes([0, 1, 0, 0, 1])
    offsets_and_thresholds = bytes(22)

    body = key + entity_and_type + masks + units_and_factor + offsets_and_thresholds + bytes([0xC0 | len(name)]) + name
    return bytes([0, 0, 0x51, 1, len(body)]) + body
