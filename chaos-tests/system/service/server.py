"""A server: a systemd-nspawn container with its own network namespace, on the host's /usr and a minimal /etc."""

import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from rig.checks import require
from rig.commands import output_of, shell
from rig.container import Container
from rig.wait import until

from .disk import DEVICE, Disk
from .network import CLIENTS, GATEWAY, HEARTBEATS, Port

DBUS_CGROUP = "system.slice/dbus.service"
HOST_FILES = (
    "alternatives dbus-1 group iproute2 ld.so.cache login.defs mke2fs.conf nsswitch.conf os-release pam.d passwd "
    "postgresql-common protocols security services"
)
MASKED_UNITS = (
    "getty.target systemd-binfmt.service systemd-firstboot.service systemd-logind.service systemd-modules-load.service "
    "systemd-random-seed.service systemd-repart.service systemd-sysctl.service timers.target"
)


class Server(Container):
    def __init__(self, work: Path, name: str, host: int, disk: Disk, programs: Path) -> None:
        """`host` is the last byte of its address in each network."""
        super().__init__(name, work / name, work / name / "console.log")
        self.address, self.disk = HEARTBEATS.address(host), disk
        # Its views of further volumes, from its next boot on.
        self.more_disks: list[Disk] = []
        # Its default route leads through the clients' network, from its next boot on.
        self.has_default_router = False
        self.clients_port = Port(CLIENTS, name, host)
        self.heartbeats_port = Port(HEARTBEATS, name, host)
        self._ports = [self.heartbeats_port, self.clients_port]
        # Called in the last moment of a server that loses power, while it is frozen.
        self.before_power_off: Callable[[], None] = lambda: None
        self._written_when_off: int | None = None
        self._install(programs)

    def _install(self, programs: Path) -> None:
        self.mount_overlay(f"{programs}:/usr", self.root / "usr")
        shell(f"""cd {self.root}; mkdir -p root etc var/log/journal
            ln -s usr/{{bin,sbin,lib,lib64}} .; ln -s ../run var/run
            for file in {HOST_FILES}; do cp -a /etc/$file etc; done
            cd etc; ln -s ../proc/self/mounts mtab; : > fstab
            echo 'L {DEVICE} - - - - {self.disk.path}' | install -D -m 644 /dev/stdin tmpfiles.d/volume.conf""")
        self.configure(MASKED_UNITS)

    def _uninstall(self) -> None:
        shell(f"umount {self.root}/usr")

    def is_on(self) -> bool:
        """Also true while it hangs."""
        return self.is_running()

    def power_on(self) -> None:
        with self.power:
            if self.is_on():
                return
            self.clean_up()
            name = self.name
            shell(f"ip netns add {name}; ip -netns {name} link set lo up")
            for port in self._ports:
                port.create()
            if self.has_default_router:
                shell(f"ip -netns {name} route add default via {GATEWAY}")

            network = f"--network-namespace-path /run/netns/{name} --capability CAP_NET_ADMIN"
            # The network namespace outlives a server that shuts down, and would go on answering pings.
            unplug = "; ".join(f"ip link set {port.name} down" for port in self._ports)
            disks = " ".join(f"--bind {disk.path}" for disk in (self.disk, *self.more_disks))
            self.boot(f"--timezone=off --console=read-only {disks} {network}", afterwards=unplug)

    def wait_for_boot(self) -> None:
        until(f"{self.name} boots", lambda: self.run("systemctl is-active multi-user.target"))

    def hang(self) -> float:
        """Freezes its processes and silences its kernel. Its links and its power stay on. Returns the time."""
        with self.power:
            began = time.time()
            self._begin_to_hang()
            self._wait_until_frozen()
            return began

    def freeze_processes(self) -> None:
        """As `hang`, but its kernel still answers, as when its memory is exhausted or its root disk is dead."""
        with self.power:
            (self.cgroup() / "cgroup.freeze").write_text("1")
            self._wait_until_frozen()

    def cut_cable(self) -> None:
        """To both networks, until `mend_cable` or its next boot. It runs on and still reaches the volume, as over Fibre Channel."""
        for port in self._ports:
            port.unplug()

    def mend_cable(self) -> None:
        with self.power:
            if self.is_on():
                for port in self._ports:
                    port.plug()

    def power_off(self) -> None:
        """What it has not flushed to the volume is lost. Its own disk loses nothing."""
        with self.power:
            if self.init is None or not self.is_on():
                return
            if not self._is_frozen():
                self._begin_to_hang()

            # A process that waits for the volume can be neither frozen nor killed. Its I/O fails, and it freezes before it can see that.
            disks = [self.disk, *self.more_disks]
            with ExitStack() as cut_off:
                for disk in disks:
                    cut_off.enter_context(disk.cut_off())
                self.disk.thaw(self.init)
                self._wait_until_frozen()
                self.before_power_off()

                for disk in disks:
                    disk.shut_down(self.init)
                self.kill()
                for disk in disks:
                    disk.drop_cache()
            self.init, self._written_when_off = None, self.disk.sectors_written()

    def abort_file_system(self) -> None:
        """Every access to the volume's mount fails from now on, as after a long storage outage."""
        self.disk.shut_down(self.running_init())

    def freeze_file_system(self) -> None:
        """Until `thaw_file_system` or its next boot."""
        self.disk.freeze(self.running_init())

    def thaw_file_system(self) -> None:
        with self.power:
            if self.is_on():
                self.disk.thaw(self.running_init())

    def run(self, script: str, stdin: str = "", check: bool = True) -> str:
        require(self.is_on(), f"{self.name} is off, so it cannot run `{script}`")
        return output_of(self.inside(script), stdin, check)

    def cpu_seconds(self, cgroup: str) -> float:
        """The processor time that one of its cgroups has used."""
        statistics = self.cgroup() / cgroup / "cpu.stat"
        # D-Bus starts only with its first client.
        if cgroup == DBUS_CGROUP and not statistics.exists():
            return 0

        require(statistics.exists(), f"{self.name} has no cgroup {cgroup}")
        return int(statistics.read_text().split()[1]) / 1e6

    def close(self) -> None:
        with self.power:
            self.power_off()
            self.clean_up()
            self._uninstall()

    def _is_frozen(self) -> bool:
        return "frozen 1" in (self.cgroup() / "cgroup.events").read_text()

    def _begin_to_hang(self) -> None:
        (self.cgroup() / "cgroup.freeze").write_text("1")
        for port in self._ports:
            port.block()

    def _wait_until_frozen(self) -> None:
        until(f"{self.name} freezes", self._is_frozen, every=0.001)

    def clean_up(self) -> None:
        """Removes what its last boot has left."""
        if self.needs_clean_up():
            super().clean_up()
            for port in self._ports:
                port.delete()
            shell(f"ip netns delete {self.name}")

        written, self._written_when_off = self._written_when_off, None
        require(written in (None, self.disk.sectors_written()), f"{self.name} wrote to the volume while it was off")
