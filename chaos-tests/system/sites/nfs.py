"""docs/recipes/nfs-server.md, and failovers under the kernel's NFS client, which keeps a file open and locked."""

import os
import socket
import threading
import time
from collections.abc import Callable
from contextlib import closing

from proofs.machine import HOST_ON_SAN
from rig import wait
from rig.checks import require
from rig.wait import until
from service.client import Client, Commit

from . import recipe
from .server import HERE, Server
from .site import Site, by_turns

ADDRESS, TARGET, TABLES = "10.0.0.54", "files", {"files-data"}
SHARE = "/srv/nfs/share"
# With another minor version, the kernel is a second client to the server. On the writer's mount it would refuse the lock by itself.
SECOND_MOUNT = "/second"


def start_client(machine: Server, role: str, file: str) -> socket.socket:
    with socket.create_server((HOST_ON_SAN, 0)) as listener:
        listener.settimeout(wait.USUAL.seconds)
        client = f"python3 -IS /nfs_client.py {HOST_ON_SAN} {listener.getsockname()[1]} {role} {file}"
        machine.run(f"setpriv --reuid nobody {client} &> /{role}.log &")
        return listener.accept()[0]


class Writer(Client):
    def __init__(self, machine: Server, server: Callable[[], Server]) -> None:
        """`server` gives the node on which to read the file, past the client's cache."""
        self.file, self._server = f"numbers-{os.urandom(4).hex()}", server
        self._connection = start_client(machine, "write", f"/mnt/{self.file}")
        super().__init__()

    def close(self) -> None:
        self._connection.shutdown(socket.SHUT_WR)
        self._thread.join(wait.USUAL.seconds)

    def lost_rows(self) -> list[int]:
        require(self._thread.is_alive(), f"the writer has ended: {self.last_error}")
        written = {it.row for it in self.commits[:]}
        return sorted(written - set(map(int, self._server().run(f"cat {SHARE}/{self.file}").split())))

    def _write(self) -> None:
        for line in self._connection.makefile():
            if line.startswith("wrote "):
                self.commits.append(Commit(int(line.split()[1]), server=ADDRESS, started="", at=time.time()))
            else:
                self.last_error = line


class Contender:
    def __init__(self, machine: Server, file: str) -> None:
        self.answers: list[str] = []
        self._connection = start_client(machine, "contend", f"{SECOND_MOUNT}/{file}")
        threading.Thread(target=self._listen, daemon=True).start()

    def expect_refusal(self) -> None:
        """Of its next request, and of all before it."""
        count = len(self.answers)
        until("the second client asks for the lock", lambda: len(self.answers) > count or set(self.answers) - {"refused"})
        require(set(self.answers) == {"refused"}, f"the second client was not refused: {self.answers[-1]}")

    def _listen(self) -> None:
        for line in self._connection.makefile():
            self.answers.append(line.strip())


def set_up(site: Site) -> None:
    machine = site.client_machine
    site.nas.export(TARGET, luns=1, mib=128)
    site.on_both("systemctl enable --no-reload --now nfs-server")
    recipe.play(site, "nfs-server")
    machine.put("/nfs_client.py", (HERE / "nfs_client.py").read_text())


def fail_over(site: Site, count: int) -> None:
    machine = site.client_machine
    machine.run(f"mkdir -p {SECOND_MOUNT}; mount -t nfs4 -o vers=4.1 {ADDRESS}:/ {SECOND_MOUNT}")

    with closing(Writer(machine, lambda: site.cluster.active_and_spare()[0])) as writer:
        writer.next_commit()
        contender = Contender(machine, writer.file)
        contender.expect_refusal()
        site.expect_no_alarm(backed_up=SHARE)

        for number, fault in enumerate(by_turns(count), 1):
            outage = site.fail_over(fault, writer, TARGET, TABLES)
            contender.expect_refusal()
            print(f"ok: NFS, failover {number}, {fault.value}: the writer waited {outage:.0f} s, and has kept its lock")

    until("the second client gets the lock once the writer has ended", lambda: contender.answers[-1] == "locked")
    machine.run(f"umount {SECOND_MOUNT}")
    print(f"ok: NFS has all {len(writer.commits)} synced writes, none failed, and the group was never active on two nodes")
    print(f"ok: the second client was refused the lock {len(contender.answers) - 1} times, and got it after the writer")
