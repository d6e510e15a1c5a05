"""A server: a systemd-nspawn container with its own network namespace, on the host's /usr and a minimal /etc."""

import os
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path

from packages.machines import own_cgroups

from .commands import Failed, output_of, require, shell, until
from .disk import DEVICE, Disk
from .network import CLIENTS, HEARTBEATS, Port

DBUS_CGROUP = "system.slice/dbus.service"
HOST_FILES = (
    "alternatives dbus-1 group iproute2 ld.so.cache login.defs mke2fs.conf nsswitch.conf os-release pam.d passwd "
    "postgresql-common protocols security services"
)
MASKED_UNITS = (
    "getty.target systemd-binfmt.service systemd-firstboot.service systemd-logind.service systemd-modules-load.service "
    "systemd-random-seed.service systemd-repart.service systemd-sysctl.service timers.target"
)


class Server:
    def __init__(self, work: Path, name: str, host: int, disk: Disk, programs: Path) -> None:
        """`host` is the last byte of its address in each network."""
        self.name, self.address, self.disk = name, HEARTBEATS.address(host), disk
        self.clients_port = Port(CLIENTS, name, host)
        self._ports = [Port(HEARTBEATS, name, host), self.clients_port]
        self.dir, self.root = work / name, work / name / "root"
        self.power = threading.RLock()
        # Called in the last moment of a server that loses power, while it is frozen.
        self.before_power_off: Callable[[], None] = lambda: None
        # The process id of its systemd.
        self.init: int | None = None
        self._container: subprocess.Popen[bytes] | None = None
        self._written_when_off: int | None = None
        # One name in all hierarchies, or systemd-nspawn makes a second cgroup that nothing removes.
        cgroup = f"ha-test-{os.urandom(4).hex()}-{name}"
        self._cgroups = [own / cgroup for own in own_cgroups()]
        self._install(programs)

    def _install(self, programs: Path) -> None:
        name, disk = self.name, self.disk
        shell(f"""mkdir -p {self.dir}/{{upper,work}} {self.root}/{{usr,root,var/log/journal,etc/systemd/system/service.d}}
            cd {self.root}
            mount -t overlay none -o lowerdir={programs}:/usr,upperdir={self.dir}/upper,workdir={self.dir}/work usr
            ln -s usr/{{bin,sbin,lib,lib64}} .; ln -s ../run var/run
            for file in {HOST_FILES}; do cp -a /etc/$file etc; done
            cd etc; ln -s ../proc/self/mounts mtab; : > fstab
            echo {name} > hostname; echo 127.0.0.1 localhost {name} > hosts; systemd-id128 new > machine-id
            for unit in {MASKED_UNITS}; do ln -s /dev/null systemd/system/$unit; done
            echo 'L {DEVICE} - - - - {disk.path}' | install -D -m 644 /dev/stdin tmpfiles.d/volume.conf
            # A test must not take priority over the other work of its host.
            printf '[Service]\\nNice=0\\nOOMScoreAdjust=0\\n' > systemd/system/service.d/test.conf""")

    def _uninstall(self) -> None:
        shell(f"umount {self.root}/usr")

    def is_on(self) -> bool:
        """Also true while it hangs."""
        return self.init is not None and Path(f"/proc/{self.init}").exists()

    def power_on(self) -> None:
        with self.power:
            if self.is_on():
                return
            self._clean_up()
            name = self.name
            shell(f"ip netns add {name}; ip -netns {name} link set lo up")
            for port in self._ports:
                port.create()

            enter = "".join(f"mkdir {group}; echo $$ > {group}/cgroup.procs; " for group in self._cgroups)
            # The network namespace outlives a server that shuts down, and would go on answering pings.
            unplug = "; ".join(f"ip link set {port.name} down" for port in self._ports)
            boot = f"""{enter} systemd-nspawn --boot --keep-unit --register=no --resolv-conf=off --timezone=off \
                --link-journal=no --console=read-only --machine {name} --directory {self.root} --bind {self.disk.path} \
                --network-namespace-path /run/netns/{name} --capability CAP_NET_ADMIN &>> {self.dir}/console.log
                {unplug}"""
            self._container = subprocess.Popen(["bash", "-c", boot], stdin=subprocess.DEVNULL, start_new_session=True)
            self.init = until(f"{name} starts (see {self.dir}/console.log)", self._find_init, every=0.02)

    def wait_for_boot(self) -> None:
        until(f"{self.name} boots", lambda: self.run("systemctl is-active multi-user.target"))

    def hang(self) -> float:
        """Freezes its processes and silences its kernel. Its links and its power stay on. Returns the time."""
        with self.power:
            began = time.time()
            self._begin_to_hang()
            self._wait_until_frozen()
            return began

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
            with self.disk.cut_off():
                self.disk.thaw(self.init)
                self._wait_until_frozen()
                self.before_power_off()

                self.disk.shut_down(self.init)
                (self._payload() / "cgroup.kill").write_text("1")
                until(f"{self.name} ends", lambda: not self.is_on(), every=0.001)
                self.disk.drop_cache()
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

    def running_init(self) -> int:
        if self.init is None:
            raise Failed(f"{self.name} is off")
        return self.init

    def run(self, script: str, stdin: str = "", check: bool = True) -> str:
        require(self.is_on(), f"{self.name} is off, so it cannot run `{script}`")
        enter = f"nsenter --target {self.init} --mount --uts --ipc --pid --net"
        return output_of([*enter.split(), "bash", "-ec", script], stdin, check)

    def write(self, path: str, text: str) -> None:
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def journal(self, options: str = "") -> str:
        return shell(f"journalctl --quiet --root {self.root} --output short-precise {options}")

    def processes(self) -> list[str]:
        """Process ids, as the host sees them."""
        found = []
        for directory, _, _ in os.walk(self._payload()):
            try:
                found += Path(directory, "cgroup.procs").read_text().split()
            except OSError:
                continue  # Its unit has just stopped.
        return found

    def cpu_seconds(self, cgroup: str) -> float:
        """The processor time that one of its cgroups has used."""
        statistics = self._payload() / cgroup / "cpu.stat"
        # D-Bus starts only with its first client.
        if cgroup == DBUS_CGROUP and not statistics.exists():
            return 0

        require(statistics.exists(), f"{self.name} has no cgroup {cgroup}")
        return int(statistics.read_text().split()[1]) / 1e6

    def close(self) -> None:
        with self.power:
            self.power_off()
            self._clean_up()
            self._uninstall()

    def _payload(self) -> Path:
        """The cgroup (version 2) of all that runs inside."""
        return next(it for it in self._cgroups if it.parts[4] != "systemd") / "payload"

    def _find_init(self) -> int | None:
        return next((int(pid) for pid in self.processes() if process_name(pid) == "systemd"), None)

    def _is_frozen(self) -> bool:
        return "frozen 1" in (self._payload() / "cgroup.events").read_text()

    def _begin_to_hang(self) -> None:
        (self._payload() / "cgroup.freeze").write_text("1")
        for port in self._ports:
            port.block()

    def _wait_until_frozen(self) -> None:
        until(f"{self.name} freezes", self._is_frozen, every=0.001)

    def _clean_up(self) -> None:
        """Removes what its last boot has left."""
        if self._container:
            self._container.wait()
            for port in self._ports:
                port.delete()
            cgroups = " ".join(map(str, self._cgroups))
            shell(f"ip netns delete {self.name}; find {cgroups} -depth -type d -delete")
        written, self._container, self._written_when_off = self._written_when_off, None, None
        require(written in (None, self.disk.sectors_written()), f"{self.name} wrote to the volume while it was off")


def process_name(pid: str) -> str | None:
    try:
        return Path(f"/proc/{pid}/comm").read_text().strip()
    except (FileNotFoundError, ProcessLookupError):
        return None
