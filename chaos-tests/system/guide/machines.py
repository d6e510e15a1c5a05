"""The guide's site: four servers and a NAS in QEMU, and ipmi_sim as each server's BMC, on one bridge.

Run as a program, it owns those processes and takes orders on a socket. So a BMC and its server fail separately, and the machines can
outlive a run of play.py.
"""

import os
import signal
import socket
import subprocess
import sys
import time
import uuid
from pathlib import Path

from rig.bmc import IpmiSim
from rig.commands import shell
from rig.qemu import Qemu, VirtualMachine, network_card

WORK = Path(__file__).resolve().parents[3] / "target/test-guide"
IMAGE, RUN = WORK / "image", WORK / "run"
SERVERS = [f"node-{number}" for number in range(1, 5)]
ADDRESSES = {name: f"10.0.0.{name[-1]}" for name in SERVERS} | {"nas": "10.0.0.20"}
BMCS = {name: f"10.0.0.10{name[-1]}" for name in SERVERS}
# Relative to RUN, because a socket's path is limited to 108 bytes.
SOCKET = "power.sock"


def ask(*words: str) -> str:
    """Gives the running site an order; see Site.obey."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(os.path.relpath(RUN / SOCKET))
        connection.sendall(" ".join(words).encode() + b"\n")
        return connection.makefile().read()


def is_on(name: str) -> bool:
    return ask(name, "get", "power") == "power:1\n"


def boots(name: str) -> int:
    return (RUN / "power.log").read_text().count(f" {name} starts\n")


def note(*words: str) -> None:
    with (RUN / "power.log").open("a") as log:
        print(time.strftime("%T"), *words, file=log)


def console(name: str) -> Path:
    return RUN / name / "console.log"


def clock_arguments(slowdown: int) -> str:
    """Makes a guest's clock run that much slower, by overstating the rate of its time stamp counter, which is the host's."""
    if slowdown == 1:
        return "tsc=reliable"
    line = next(line for line in Path("/proc/cpuinfo").read_text().splitlines() if line.startswith("cpu MHz"))
    return f"tsc=reliable tsc_early_khz={round(float(line.split(':')[1]) * 1000 * slowdown)}"


class Machine(VirtualMachine):
    def __init__(self, name: str, slowdown: int) -> None:
        super().__init__(name, RUN / name)
        self.slowdown = slowdown
        self.guid = uuid.uuid5(uuid.NAMESPACE_DNS, name)
        self.bmc: subprocess.Popen[bytes] | None = None
        self.dir.mkdir(exist_ok=True)
        if not (self.dir / "disk.qcow2").exists():
            shell(f"cd {self.dir}; qemu-img create -q -f qcow2 -F raw -b ../root.img disk.qcow2")
        shell(f"ip tuntap add {name} mode tap; ip link set {name} master lan up")
        if name in BMCS:
            shell(f"ip address add {BMCS[name]}/24 dev lan")

    def power_on(self) -> None:
        if self.is_on():
            return
        note(self.name, "starts")
        address = ADDRESSES[self.name]
        # With random addresses, QEMU would translate each program anew whenever it starts.
        kernel_options = (
            "console=ttyS0 quiet norandmaps mitigations=off init_on_alloc=0 apparmor=0 audit=0 nowatchdog no_timer_check cryptomgr.notests "
            f"net.ifnames=0 {clock_arguments(self.slowdown)} "
            f"systemd.hostname={self.name} systemd.machine_id={self.guid.hex} address={address}/24"
        )
        hardware = f"-machine q35 -cpu qemu64 -uuid {self.guid} -device virtio-rng-pci -drive file=disk.qcow2,if=virtio,cache=unsafe"
        card = network_card("lan", tap=self.name, mac=f"52:54:00:00:00:{address.split('.')[3].zfill(2)}")

        qemu = Qemu(
            kernel=IMAGE / "vmlinux",
            initrd=IMAGE / "initrd",
            kernel_options=kernel_options,
            memory_mb=768,
            hardware=[*hardware.split(), *card],
            console=console(self.name),
            appends_to_console=True,
            can_reboot=True,
        )
        self.boot(qemu)

    def start_bmc(self) -> None:
        (self.dir / "chassis").write_text(f'#!/bin/sh\necho "{self.name} $*" | socat -t 30 - UNIX-CONNECT:../{SOCKET}\n')
        (self.dir / "chassis").chmod(0o700)

        # A BMC sends the GUID's first three fields least significant byte first, as SMBIOS stores them.
        guid = self.guid.bytes_le.hex()
        self.bmc = IpmiSim(name=self.name, folder=self.dir, address=BMCS[self.name], guid=guid, chassis="./chassis").start()

    def stop_bmc(self) -> None:
        if self.bmc:
            self.bmc.kill()
            self.bmc.wait()


class Site:
    def __init__(self, slowdown: int) -> None:
        shell("ip link set lo up; ip link add lan up type bridge; ip address add 10.0.0.254/24 dev lan")
        self.machines = {name: Machine(name, slowdown) for name in ADDRESSES}
        for name in SERVERS:
            self.machines[name].start_bmc()

    def obey(self, words: list[str]) -> str:
        """The orders with a machine's name are those of ipmi_sim_chassis_control(8)."""
        match words:
            case [name, "get", "power"]:
                return f"power:{self.machines[name].is_on():d}\n"
            case [name, "set", "power", "1"]:
                self.machines[name].power_on()
            case [name, "set", "power", "0"]:
                self.machines[name].power_off()
            case ["cut-power"]:
                self.cut_power()
            case _:
                print("machines.py: unknown order:", *words, file=sys.stderr)
                return ""
        note(*words)
        return ""

    def cut_power(self) -> None:
        """All servers and BMCs lose power and get it back. ipmi_sim has no power restore policy, so `previous` is done here."""
        servers = [self.machines[name] for name in SERVERS]
        were_on = [server for server in servers if server.is_on()]
        for server in servers:
            server.stop_bmc()
            server.power_off()
        for server in servers:
            server.start_bmc()
        for server in were_on:
            server.power_on()


def main() -> None:
    # The kernel ends all machines together with the first process of their namespace.
    assert os.getpid() == 1, "start this through chaos-tests/system/guide/run"
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    os.chdir(RUN)
    site = Site(int(sys.argv[1]))
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(SOCKET)
        listener.listen()
        while True:
            with listener.accept()[0] as connection:
                answer = site.obey(connection.makefile().readline().split())
                try:
                    connection.sendall(answer.encode())
                except BrokenPipeError:
                    print("machines.py: a BMC lost power before it had its answer", file=sys.stderr)


if __name__ == "__main__":
    main()
