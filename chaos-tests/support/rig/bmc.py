"""A machine's BMC as ipmi_sim, which calls a program of ours for `get power` and `set power N` (ipmi_sim_chassis_control(8)).

As a program it becomes that ipmi_sim.
"""

import argparse
import os
import subprocess
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from .commands import shell
from .wait import until

USER, PASSWORD = "ha", "bmc-secret"
IPMI_PORT = 623
COMMAND = ["ipmi_sim", "-n", "-c", "lan.conf", "-f", "bmc.emu", "-s", "."]


@dataclass(frozen=True, kw_only=True)
class IpmiSim:
    name: str
    # For its configuration and its state.
    folder: Path
    address: str
    port: int = IPMI_PORT
    # 32 hexadecimal digits, in the order in which they are sent.
    guid: str
    # Otherwise it refuses Get Device GUID. It always answers Get System GUID.
    has_device_guid: bool = True
    # The command that reads and switches the power.
    chassis: str
    user: str = USER
    password: str = PASSWORD
    privilege: str = "operator"
    # Further commands of ipmi_sim_cmd(5), such as those that add sensors.
    more_emulation: Sequence[str] = ()

    def start(self) -> subprocess.Popen[bytes]:
        self.write_files()
        return subprocess.Popen(COMMAND, cwd=self.folder, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)

    def write_files(self) -> None:
        emulation = ["mc_setbmc 0x20", "mc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02"]
        if self.has_device_guid:
            emulation.append(f"mc_set_guid 0x20 {self.guid}")
        emulation += ["sel_enable 0x20 1000 0x0a", "mc_enable 0x20", *self.more_emulation]
        (self.folder / "bmc.emu").write_text("\n".join(emulation) + "\n")

        (self.folder / "lan.conf").write_text(f"""name "{self.name}"
            set_working_mc 0x20
            startlan 1
              addr {self.address} {self.port}
              priv_limit admin
              allowed_auths_{self.privilege} md5
              guid {self.guid}
            endlan
            chassis_control "{self.chassis}"
            user 2 true "{self.user}" "{self.password}" {self.privilege} 15 md5\n""")


class Machine(Protocol):
    """What a BMC needs of its machine."""

    name: str
    dir: Path
    power: threading.RLock

    def is_on(self) -> bool: ...
    def power_on(self) -> None: ...
    def power_off(self) -> None: ...


@dataclass
class Command:
    text: str
    received: float
    done: float


class Bmc:
    """The BMC of a machine that this process owns, at a new address on `lo`. ipmi_sim's program asks us through a pair of pipes."""

    def __init__(self, machine: Machine, address: str, port: int = IPMI_PORT, more_emulation: Sequence[str] = ()) -> None:
        self.machine, self.address, self.guid = machine, address, os.urandom(16).hex()
        # Each `set` that it has got.
        self.commands: list[Command] = []

        self._ask, self._answer, chassis = (machine.dir / name for name in ("ask", "answer", "chassis"))
        chassis.write_text(f'#!/bin/sh\necho "$*" > {self._ask}\ncat {self._answer}\n')
        shell(f"chmod +x {chassis}; mkfifo {self._ask} {self._answer}; ip address add {address}/32 dev lo")
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

        self.process = IpmiSim(
            name=machine.name, folder=machine.dir, address=address, port=port, guid=self.guid, chassis=str(chassis), more_emulation=more_emulation
        ).start()
        until(f"the BMC at {address} listens", lambda: shell(f"ss -Hlun src {address}:{port}"))

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

        # With this pipe open, an answer that nobody reads does not block `_serve`.
        with open(self._answer, "r+b", buffering=0):
            until(f"the BMC at {self.address} has stopped", self._end_serving)
        shell(f"ip address delete {self.address}/32 dev lo")

    def _serve(self) -> None:
        while asked := self._ask.read_text().strip():
            received = time.time()
            with self.machine.power:
                answer = self._obey(asked)
                if asked.startswith("set"):
                    self.commands.append(Command(asked, received, time.time()))
            self._answer.write_text(answer)

    def _obey(self, asked: str) -> str:
        if asked == "get power":
            return f"power:{self.machine.is_on():d}\n"

        if asked == "set power 1":
            self.machine.power_on()
        elif asked == "set power 0":
            self.machine.power_off()
        return ""

    def _end_serving(self) -> bool:
        # An empty question ends `_serve`, but only reaches it while it waits for one.
        os.close(os.open(self._ask, os.O_RDWR))
        self._thread.join(timeout=1)
        return not self._thread.is_alive()


def main() -> None:
    parser = argparse.ArgumentParser(prog="python3 -m rig.bmc", description=__doc__, argument_default=argparse.SUPPRESS)
    parser.add_argument("--name", required=True)
    parser.add_argument("--folder", type=Path, required=True, help="for its configuration and its state")
    parser.add_argument("--address", required=True)
    parser.add_argument("--port", type=int)
    parser.add_argument("--guid", required=True, help="32 hexadecimal digits")
    parser.add_argument("--no-device-guid", dest="has_device_guid", action="store_false", help="refuse Get Device GUID")
    parser.add_argument("--chassis", required=True, help="the command that reads and switches the power")
    parser.add_argument("--user")
    parser.add_argument("--password")
    parser.add_argument("--privilege", choices=["operator", "admin"])

    simulator = IpmiSim(**vars(parser.parse_args()))
    simulator.write_files()
    os.chdir(simulator.folder)
    os.execvp(COMMAND[0], COMMAND)


if __name__ == "__main__":
    main()
