"""QEMU machines with Debian's kernel. Each has one link to the members and clients, and one to the storage."""

import json
import shutil
import socket
from pathlib import Path

from rig import wait
from rig.checks import Failed, require
from rig.commands import shell
from rig.qemu import Qemu, VirtualMachine, network_card
from rig.wait import until
from service.server import HOST_FILES, MASKED_UNITS
from service.site import REPOSITORY, stage_programs

HERE = Path(__file__).parent
UNPACKED = REPOSITORY / "target/proofs/unpacked"
FAKETIME = UNPACKED / "usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1"
WORK = Path("/run/proofs")
USR = WORK / "usr"
LAN, SAN = "192.0.2", "198.51.100"
HOST_ON_SAN = f"{SAN}.254"
GUEST_PORT = 7000
MOUNT_POINT, UNIT = "/srv/orders", "orders.service"
POSTGRESQL = "/usr/lib/postgresql/15/bin"
# The nodes' clocks run so much slower. At full speed, the holder's periodic checks alone saturate an emulated CPU on a busy host.
CLOCK_SLOWDOWN = 10
# Emulation makes every process costly.
ALSO_MASKED = (
    "dev-hugepages.mount dev-mqueue.mount kmod-static-nodes.service proc-sys-fs-binfmt_misc.automount sys-fs-fuse-connections.mount "
    "sys-kernel-config.mount sys-kernel-debug.mount sys-kernel-tracing.mount systemd-journal-flush.service systemd-journald-audit.socket "
    "systemd-sysusers.service systemd-tmpfiles-setup-dev.service dbus.service dbus.socket systemd-update-utmp.service "
    "systemd-udev-trigger.service systemd-hwdb-update.service "
    "systemd-tmpfiles-setup.service systemd-update-utmp-runlevel.service systemd-user-sessions.service"
)
KERNEL_OPTIONS = (
    "console=ttyS0 loglevel=1 panic=-1 selinux=0 noautogroup no_timer_check systemd.show_status=error "
    "mitigations=off cryptomgr.notests norandmaps init_on_alloc=0 nowatchdog apparmor=0 audit=0 tsc=reliable"
)
# A node keeps these and their libraries in memory, because each open of a file on 9p waits for the host.
FREQUENT_PROGRAMS = (
    "bin/bash bin/ip bin/systemctl bin/mount bin/umount bin/sg_persist bin/sg_raw bin/sg_turs sbin/iscsiadm sbin/iscsid sbin/blkid sbin/blockdev "
    "sbin/e2fsck lib/systemd/systemd lib/postgresql/15/bin/postgres"
)


def create_networks() -> None:
    shell(f"""ip link add lan address 02:00:00:00:00:fe up type bridge; ip address add {LAN}.254/24 dev lan
        ip link add san address 02:00:00:00:01:fe up type bridge; ip address add {HOST_ON_SAN}/24 dev san""")


def prepare_host(programs: Path) -> None:
    """The two networks, and the /usr that the machines see."""
    staged = stage_programs(programs, WORK / "staged")
    if (programs / "ha-ceph").exists():
        shutil.copy(programs / "ha-ceph", staged / "bin")
    shell(f"mkdir {USR}; mount -t overlay none -o lowerdir={staged}:{UNPACKED}/usr:/usr {USR}")
    create_networks()


class Machine(VirtualMachine):
    """It boots from a RAM disk with `init`, the kernel modules that this needs, and `files`."""

    init: Path
    boot_modules: str
    # Its clock runs so many times slower than the host's.
    slowdown = 1
    # Otherwise a reset leaves it off.
    can_reboot = False

    def __init__(self, name: str, number: int, logs: Path) -> None:
        super().__init__(name, WORK / name)
        self.number, self.console = number, logs / f"{name}-console.log"
        self.address, self.storage_address = f"{LAN}.{number}", f"{SAN}.{number}"
        self.files = self.dir / "initrd/files"
        self.options: list[str] = []
        shell(f"""mkdir -p {self.files}/etc {self.dir}/initrd/early
            for net in lan san; do ip tuntap add {name}-$net mode tap; ip link set {name}-$net up master $net; done""")

    def power_on(self) -> None:
        if self.is_on():
            return
        [version] = (it.name for it in (UNPACKED / "lib/modules").iterdir())
        shell(f"""cd {self.dir}/initrd; cp {self.init} init; cp {UNPACKED}/bin/busybox early
            modprobe -d {UNPACKED} -S {version} -a --show-depends virtio_pci virtio_net {self.boot_modules} |
                awk '/^insmod/ && !seen[$2]++ {{ print $2 }}' | while read -r file; do cp $file early; basename $file; done > early/order
            find . | early/busybox cpio -o -H newc > ../initrd.cpio""")

        cards = []
        for index, net in enumerate(("lan", "san")):
            cards += network_card(net, tap=f"{self.name}-{net}", mac=f"02:00:00:00:{index:02x}:{self.number:02x}")
        qemu = Qemu(
            kernel=UNPACKED / "boot/vmlinux",
            initrd=self.dir / "initrd.cpio",
            kernel_options=f"{KERNEL_OPTIONS} number={self.number}",
            memory_mb=768,
            hardware=[*cards, *self.options, *self.clock_options()],
            console=self.console,
            can_reboot=self.can_reboot,
        )

        slow_clock = {"LD_PRELOAD": str(FAKETIME), "FAKETIME": f"+0 x{1 / self.slowdown}"}
        self.boot(qemu, environment=slow_clock if self.slowdown > 1 else {})

    def clock_options(self) -> list[str]:
        """QEMU's options for the time at which its clock begins. By default that is the host's."""
        return []

    def write(self, path: str, text: str) -> None:
        """For its next boot."""
        file = self.files / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def wait_for_boot(self) -> None:
        until(f"{self.name} boots (see {self.console})", lambda: self.run("systemctl is-active multi-user.target"), every=1)

    def cut_off(self) -> None:
        """From the members and the clients. It keeps its carrier, and its path to the storage."""
        shell(f"ip link set {self.name}-lan nomaster")

    def reconnect(self) -> None:
        shell(f"ip link set {self.name}-lan master lan")

    def run(self, script: str) -> str:
        """The machine must run guest.py."""
        return self.finish(self.send({"run": {"script": script}}), script)

    def send(self, request: object) -> socket.socket:
        try:
            connection = socket.create_connection((self.storage_address, GUEST_PORT), wait.USUAL.seconds)
            connection.sendall(json.dumps(request).encode() + b"\n")
        except OSError as error:
            raise Failed(f"{self.name} takes no request: {error}") from error
        return connection

    def finish(self, connection: socket.socket, what: str) -> str:
        try:
            with connection, connection.makefile("rb") as answer:
                connection.shutdown(socket.SHUT_WR)
                status, output = json.load(answer)
        except (OSError, ValueError) as error:
            raise Failed(f"{self.name} has not finished `{what}`: {error}") from error
        require(status == 0, f"`{what}` exited with {status} on {self.name}:\n{output}")
        return str(output)


class Diskless(Machine):
    """It has the host's /usr, and `files` as its root, in memory: a machine that was off has forgotten everything else."""

    init = HERE / "init"
    boot_modules = "9pnet_virtio 9p overlay"

    def __init__(self, name: str, number: int, logs: Path) -> None:
        super().__init__(name, number, logs)
        self.options += ["-virtfs", f"local,path={USR},mount_tag=usr,security_model=none,readonly=on,multidevs=remap"]
        shell(f"mkdir {self.files}/local; for file in {HOST_FILES}; do cp -a /etc/$file {self.files}/etc; done")


class Node(Diskless):
    """A server under systemd, with udev, iscsid and a unit for PostgreSQL."""

    slowdown = CLOCK_SLOWDOWN

    def __init__(self, name: str, number: int, logs: Path) -> None:
        super().__init__(name, number, logs)
        self.write("/etc/iscsi/initiatorname.iscsi", f"InitiatorName=iqn.2026-01.example:{name}\n")
        # Debian's unit starts the server through Perl, which takes seconds here.
        self.write(f"/etc/systemd/system/{UNIT}", f"""[Service]\nType=notify\nUser=postgres\nNice=-10\nKillMode=mixed\nKillSignal=SIGINT\nTimeoutSec=5min
ExecStart={POSTGRESQL}/postgres -D {MOUNT_POINT}/main -c cluster_name=%H\n""")
        self.write("/etc/systemd/system/guest.service", f"[Service]\nNice=-10\nExecStart=/usr/bin/python3 -IS /guest.py {self.storage_address} {GUEST_PORT}\n")
        self.write("/etc/systemd/system/service.d/test.conf", "[Service]\nWatchdogSec=0\n")
        shell(f"""cd {self.files}; cp {HERE}/guest.py .; ln -s /usr/lib/systemd/systemd start; mkdir -p .{MOUNT_POINT} etc/ha-agent
            (cd {USR}; libraries=$(LD_LIBRARY_PATH={USR}/lib/x86_64-linux-gnu ldd {FREQUENT_PROGRAMS} | grep -o 'lib/x86_64-linux-gnu/[^ ]*' | sort -u)
                cp --parents {FREQUENT_PROGRAMS} $libraries {self.files}/local; cp --parents -a lib/systemd/system {self.files}/local)
            cd etc; cp {UNPACKED}/etc/iscsi/iscsid.conf iscsi
            echo {name} > hostname; echo 127.0.0.1 localhost {name} > hosts; systemd-id128 new > machine-id
            mkdir -p udev/rules.d
            for rules in $(ls {USR}/lib/udev/rules.d | grep -vE '80-drivers|99-systemd'); do ln -s /dev/null udev/rules.d/$rules; done
            cd systemd; mkdir system-generators system/multi-user.target.wants
            for generator in $(ls {USR}/lib/systemd/system-generators); do ln -s /dev/null system-generators/$generator; done
            for unit in {MASKED_UNITS} {ALSO_MASKED}; do ln -s /dev/null system/$unit; done
            ln -s ../guest.service /usr/lib/systemd/system/iscsid.socket system/multi-user.target.wants""")
