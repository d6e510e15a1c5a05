"""Debian machines as systemd-nspawn containers.

All addresses are on the private namespace's `lo`. A firewall drops what is sent to a machine that is off or dead.
"""

import contextlib
import os
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from rig.commands import Ended, attempt, shell
from rig.container import Container
from rig.wait import Wait

RUN = Path("/run/machines")
ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", "HOME": "/root", "DEBIAN_FRONTEND": "noninteractive"}
COMMAND_SECONDS = 300
until = Wait(seconds=150, every=0.5).until


@contextlib.contextmanager
def site(work: Path, addresses: dict[str, str]) -> Iterator[dict[str, "Machine"]]:
    """Running machines by name, with root's SSH key on each and the packages in /root."""
    assert os.getpid() == 1, "start this through chaos-tests/system/packages/run"
    shell(f"""mount -t tmpfs none /run; mkdir {RUN}; ip link set lo up
        nft 'table ip site {{ set dead {{ type ipv4_addr; }}; chain input {{ type filter hook input priority 0; ip daddr @dead drop; }}; }}'
        ssh-keygen -q -t ed25519 -N '' -f {RUN}/id_ed25519""")
    (RUN / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{ip} {name}\n" for name, ip in addresses.items()))
    with contextlib.ExitStack() as stack:
        machines = {name: stack.enter_context(contextlib.closing(Machine(work, name, ip))) for name, ip in addresses.items()}
        for machine in machines.values():
            machine.power_on()
        for machine in machines.values():
            until(f"{machine.name} boots (see {machine.console})", partial(machine.succeeds, "systemctl is-active multi-user.target"))
        yield machines


class Machine(Container):
    def __init__(self, work: Path, name: str, address: str) -> None:
        super().__init__(name, RUN / name, work / f"{name}.log")
        self.address, self.work = address, work
        self.is_hung = False
        self.console.unlink(missing_ok=True)

        self.mount_overlay(work / "debian12", self.root)
        self.configure()
        shell(f"""cd {self.root}
            ip address add {address}/32 dev lo
            cp {RUN}/hosts etc; : > etc/resolv.conf
            : > etc/apt/sources.list
            echo ListenAddress {address} > etc/ssh/sshd_config.d/site.conf
            mkdir -p root/.ssh; cp {RUN}/id_ed25519 root/.ssh; cp {RUN}/id_ed25519.pub root/.ssh/authorized_keys
            echo StrictHostKeyChecking accept-new > root/.ssh/config
            for file in {work}/packages/*; do ln -s /mnt/${{file##*/}} root; done
            rm etc/systemd/system/{{multi-user.target.wants/tgt.service,timers.target.wants/*}}""")

    def is_on(self) -> bool:
        return self.is_hung or self.is_running()

    def power_on(self) -> None:
        with self.power:
            if self.is_on():
                return

            # It may have shut itself down, which leaves its cgroups.
            self.power_off()
            shell(f"nft delete element ip site dead {{ {self.address} }}")
            self.boot(f"--bind-ro {self.work}/packages:/mnt")

    def power_off(self) -> None:
        with self.power:
            self._drop_its_packets()
            self.kill()
            self.clean_up()
            self.is_hung = False

    def hang(self) -> None:
        """Ends it without a shutdown, but its BMC still reads power on."""
        with self.power:
            self.power_off()
            self.is_hung = True

    def close(self) -> None:
        self.power_off()
        with self.console.open("a") as log:
            log.write(self.journal())

    def attempt(self, script: str, stdin: str = "") -> Ended:
        until(f"{self.name} runs (see {self.console})", self.is_running, seconds=30)

        # In a session of its own, a program that asks for a password finds no terminal, and reads `stdin`.
        command = ["setsid", *self.inside(f"cd\n{script}")]
        return attempt(command, stdin, seconds=COMMAND_SECONDS, environment=ENVIRONMENT, mixes_output=True)

    def succeeds(self, script: str) -> bool:
        return self.attempt(script).returncode == 0

    def run(self, script: str, stdin: str = "") -> str:
        print(f"{self.name}# {script}")
        ended = self.attempt(script, stdin)
        print(ended.stdout, end="")
        assert ended.returncode == 0, f"exit code {ended.returncode}; the journal is in {self.console}"
        if script == "poweroff":
            self._drop_its_packets()
        return ended.stdout

    def _drop_its_packets(self) -> None:
        """Its address is on the shared `lo`, which would go on answering probes."""
        shell(f"nft add element ip site dead {{ {self.address} }}")
