"""Debian machines as systemd-nspawn containers, and their BMCs as ipmi_sim.

All addresses are on the private namespace's `lo`. A firewall drops what is sent to a machine that is off or dead.
"""

import contextlib
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import TypeVar

PASSWORD = "bmc-secret"
RUN = Path("/run/machines")
T = TypeVar("T")


def sh(script: str) -> str:
    return subprocess.run(["bash", "-ec", script], check=True, stdout=subprocess.PIPE, text=True).stdout


def until(what: str, holds: Callable[[], T | None], seconds: float = 150) -> T:
    deadline = time.monotonic() + seconds
    while not (found := holds()):
        assert time.monotonic() < deadline, f"not within {seconds} s: {what}"
        time.sleep(0.5)
    return found


@contextlib.contextmanager
def site(work: Path, addresses: dict[str, str]) -> Iterator[dict[str, "Machine"]]:
    """Running machines by name, with root's SSH key on each and the packages in /root."""
    assert os.getpid() == 1, "start this through chaos-tests/system/packages/test"
    sh(f"""mount -t tmpfs none /run; mkdir {RUN}; ip link set lo up
        nft 'table ip site {{ set dead {{ type ipv4_addr; }}; chain input {{ type filter hook input priority 0; ip daddr @dead drop; }}; }}'
        ssh-keygen -q -t ed25519 -N '' -f {RUN}/id_ed25519""")
    (RUN / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{ip} {name}\n" for name, ip in addresses.items()))
    with contextlib.ExitStack() as stack:
        machines = {name: stack.enter_context(contextlib.closing(Machine(work, name, ip))) for name, ip in addresses.items()}
        for machine in machines.values():
            machine.start()
        for machine in machines.values():
            until(f"{machine.name} boots (see {machine.log})", partial(machine.succeeds, "systemctl is-active multi-user.target"))
        yield machines


def own_cgroups() -> list[Path]:
    """This process's cgroups in the hierarchies that systemd manages."""
    top = Path("/sys/fs/cgroup")
    mounts = {"": top} if (top / "cgroup.procs").exists() else {"": top / "unified", "name=systemd": top / "systemd"}
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return [mounts[kind] / path[1:] for _, kind, path in lines if kind in mounts]


class Machine:
    def __init__(self, work: Path, name: str, address: str) -> None:
        self.name, self.address, self.work, self.log = name, address, work, work / f"{name}.log"
        self.dir, self.root = RUN / name, RUN / name / "root"
        self.process: subprocess.Popen[bytes] | None = None
        self.is_hung = False
        self.power = threading.RLock()
        # Without a systemd outside, each container needs a cgroup made for it.
        self.cgroups = [own / f"ha-test-{os.urandom(4).hex()}-{name}" for own in own_cgroups()]
        sh(f"""mkdir -p {self.dir}/{{root,upper,work}}; cd {self.dir}
            mount -t overlay none -o lowerdir={work}/debian12,upperdir=upper,workdir=work root; cd root
            ip address add {address}/32 dev lo
            echo {name} > etc/hostname; cp {RUN}/hosts etc; : > etc/resolv.conf; systemd-id128 new > etc/machine-id
            : > etc/apt/sources.list
            echo ListenAddress {address} > etc/ssh/sshd_config.d/site.conf
            mkdir -p root/.ssh; cp {RUN}/id_ed25519 root/.ssh; cp {RUN}/id_ed25519.pub root/.ssh/authorized_keys
            echo StrictHostKeyChecking accept-new > root/.ssh/config
            for file in {work}/packages/*; do ln -s /mnt/${{file##*/}} root; done
            rm etc/systemd/system/{{multi-user.target.wants/tgt.service,timers.target.wants/*}}
            # A test must not take priority over the other work of its host.
            mkdir etc/systemd/system/service.d
            printf '[Service]\\nNice=0\\nOOMScoreAdjust=0\\n' > etc/systemd/system/service.d/test.conf""")

    def start(self) -> None:
        if self.is_on():
            return
        self.kill()
        enter = "".join(f"mkdir {group}; echo $$ > {group}/cgroup.procs; " for group in self.cgroups)
        boot = (f"exec systemd-nspawn --boot --keep-unit --register=no --resolv-conf=off --link-journal=no "
                f"--machine {self.name} --directory {self.root} --bind-ro {self.work}/packages:/mnt &> {self.log}")
        self.process = subprocess.Popen(["bash", "-ec", enter + boot], stdin=subprocess.DEVNULL)
        sh(f"nft delete element ip site dead {{ {self.address} }}")

    def is_on(self) -> bool:
        return self.is_hung or self.process is not None and self.process.poll() is None

    def init(self) -> str | None:
        """The process id of its systemd, or None."""
        assert self.process, f"{self.name} is off"
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
            return next((pid for pid in children if Path(f"/proc/{pid}/comm").read_text() == "systemd\n"), None)
        return None

    def kill(self, hang: bool = False) -> None:
        """Ends it without a shutdown. If it hangs, its BMC still reads power on."""
        with self.power:
            sh(f"nft add element ip site dead {{ {self.address} }}")
            if process := self.process:
                until(f"{self.name} has started or ended", lambda: process.poll() is not None or self.init())
                if pid := self.init():
                    os.kill(int(pid), signal.SIGKILL)
                process.wait()
                sh(f"find {' '.join(map(str, self.cgroups))} -depth -type d -delete")
            self.process, self.is_hung = None, hang

    def close(self) -> None:
        self.kill()
        sh(f"journalctl --quiet --root {self.root} >> {self.log}")

    def attempt(self, script: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        pid = until(f"{self.name} runs (see {self.log})", self.init, 30)
        env = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", "HOME": "/root", "DEBIAN_FRONTEND": "noninteractive"}
        command = ["nsenter", "--target", pid, "--mount", "--uts", "--ipc", "--pid", "bash", "-ec", f"cd\n{script}"]
        return subprocess.run(command, env=env, input=stdin, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              timeout=300, start_new_session=True)

    def succeeds(self, script: str) -> bool:
        return self.attempt(script).returncode == 0

    def run(self, script: str, stdin: str = "") -> str:
        print(f"{self.name}# {script}")
        ended = self.attempt(script, stdin)
        print(ended.stdout, end="")
        assert ended.returncode == 0, f"exit code {ended.returncode}; the journal is in {self.log}"
        if script == "poweroff":
            # Its address is on the shared `lo`, which would go on answering probes.
            sh(f"nft add element ip site dead {{ {self.address} }}")
        return ended.stdout


class Bmc:
    """ipmi_sim calls a program for `get power` and `set power N`. That program asks us through a pair of pipes."""

    def __init__(self, machine: Machine, address: str) -> None:
        self.machine, self.guid, folder = machine, os.urandom(16).hex(), machine.dir
        (folder / "chassis").write_text(f'#!/bin/sh\necho "$*" > {folder}/ask\ncat {folder}/answer\n')
        (folder / "bmc.emu").write_text("mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\n"
                                        f"mc_set_guid 0x20 {self.guid}\nsel_enable 0x20 1000 0x0a\nmc_enable 0x20\n")
        (folder / "lan.conf").write_text(f"""name "{machine.name}"
            set_working_mc 0x20
            startlan 1
              addr {address} 623
              priv_limit admin
              allowed_auths_operator md5
              guid {self.guid}
            endlan
            chassis_control "{folder}/chassis"
            user 2 true "ha" "{PASSWORD}" operator 15 md5\n""")
        sh(f"cd {folder}; chmod +x chassis; mkfifo ask answer; ip address add {address}/32 dev lo")
        self.thread = threading.Thread(target=self.serve, daemon=True)
        self.thread.start()
        self.process = subprocess.Popen("ipmi_sim -n -c lan.conf -f bmc.emu -s .".split(), cwd=folder, stdin=subprocess.DEVNULL)
        until(f"the BMC at {address} listens", lambda: sh(f"ss -Hlun src {address}:623"))

    def serve(self) -> None:
        while True:
            asked, answer = (self.machine.dir / "ask").read_text().split(), ""
            with self.machine.power:
                match asked:
                    case ["get", "power"]:
                        answer = f"power:{self.machine.is_on():d}\n"
                    case ["set", "power", "1"]:
                        self.machine.start()
                    case ["set", "power", "0"]:
                        self.machine.kill()
            (self.machine.dir / "answer").write_text(answer)
