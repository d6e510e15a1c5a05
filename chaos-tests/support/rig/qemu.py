"""A machine in QEMU. It has one emulated processor, so it needs no KVM, and it boots a given kernel without firmware menus or a display.

As a program it becomes that QEMU, with the console on standard output.
"""

import argparse
import os
import signal
import subprocess
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from .checks import Failed


@dataclass(frozen=True, kw_only=True)
class Qemu:
    kernel: Path
    initrd: Path
    kernel_options: str
    memory_mb: int
    # Further options of QEMU: the processor's model, disks and network cards. Their order decides the devices' names in the machine.
    hardware: Sequence[str]
    # None for standard output.
    console: Path | None = None
    # Otherwise each boot empties the file.
    appends_to_console: bool = False
    # Otherwise a reboot ends QEMU.
    can_reboot: bool = False
    has_default_devices: bool = False

    def command(self) -> list[str]:
        command = ["qemu-system-x86_64", "-accel", "tcg", "-smp", "1", "-m", str(self.memory_mb), "-display", "none"]
        if not self.has_default_devices:
            command.append("-nodefaults")
        if not self.can_reboot:
            command.append("-no-reboot")

        boot = ["-kernel", str(self.kernel), "-initrd", str(self.initrd), "-append", self.kernel_options]
        return [*command, *self._console_options(), *boot, *self.hardware]

    def _console_options(self) -> list[str]:
        if self.console is None:
            return ["-serial", "stdio"]
        if self.appends_to_console:
            return ["-chardev", f"file,id=console,path={self.console},append=on", "-serial", "chardev:console"]
        return ["-serial", f"file:{self.console}"]


class VirtualMachine:
    def __init__(self, name: str, folder: Path) -> None:
        """QEMU runs in `folder`."""
        self.name, self.dir = name, folder
        # Held while its BMC switches it on or off.
        self.power = threading.RLock()
        self._process: subprocess.Popen[bytes] | None = None

    def boot(self, qemu: Qemu, environment: Mapping[str, str] | None = None) -> None:
        self._process = subprocess.Popen(qemu.command(), cwd=self.dir, env=environment, stdin=subprocess.DEVNULL)

    def is_on(self) -> bool:
        """Also true while it hangs."""
        return self._process is not None and self._process.poll() is None

    def power_off(self) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()

    def hang(self) -> None:
        if self._process is None:
            raise Failed(f"{self.name} was never on")
        self._process.send_signal(signal.SIGSTOP)


def network_card(network: str, tap: str, mac: str) -> list[str]:
    """The options for a card whose other end is that tap device of the host."""
    backend = f"tap,id={network},ifname={tap},script=no,downscript=no"
    return ["-netdev", backend, "-device", f"virtio-net-pci,netdev={network},mac={mac},romfile="]


def main() -> None:
    parser = argparse.ArgumentParser(prog="python3 -m rig.qemu", description=__doc__)
    parser.add_argument("--kernel", type=Path, required=True)
    parser.add_argument("--initrd", type=Path, required=True)
    parser.add_argument("--kernel-options", required=True)
    parser.add_argument("--memory-mb", type=int, required=True)
    parser.add_argument("--default-devices", dest="has_default_devices", action="store_true", help="keep QEMU's default devices")
    parser.add_argument("hardware", nargs="*", help="after `--`: further options of QEMU")

    command = Qemu(**vars(parser.parse_args())).command()
    os.execvp(command[0], command)


if __name__ == "__main__":
    main()
