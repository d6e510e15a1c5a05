"""A machine as a systemd-nspawn container. The rig supplies its files and its network, and says what a loss of power does to those."""

import os
import subprocess
import threading
from pathlib import Path

from .checks import Failed
from .commands import shell
from .wait import until

NSPAWN = "systemd-nspawn --boot --keep-unit --register=no --resolv-conf=off --link-journal=no"
# A test must not take priority over the other work of its host.
NO_PRIORITY = "[Service]\nNice=0\nOOMScoreAdjust=0\n"


class Container:
    def __init__(self, name: str, folder: Path, console: Path) -> None:
        """Its files are in `folder`. Each boot appends to `console`."""
        self.name, self.dir, self.root, self.console = name, folder, folder / "root", console
        # Held while it is switched on or off, which its BMC does from another thread.
        self.power = threading.RLock()
        # The process id of its systemd.
        self.init: int | None = None
        self._nspawn: subprocess.Popen[bytes] | None = None

        # Without a systemd outside, each container needs a cgroup made for it.
        # It has one name in all hierarchies, or systemd-nspawn makes a second cgroup that nothing removes.
        cgroup = f"ha-test-{os.urandom(4).hex()}-{name}"
        self._cgroups = [own / cgroup for own in own_cgroups()]

    def mount_overlay(self, lower: str | Path, at: Path) -> None:
        """Shows the files of `lower` there. What the machine changes goes to its own folder."""
        shell(f"""mkdir -p {self.dir}/{{upper,work}} {at}
            mount -t overlay none -o lowerdir={lower},upperdir={self.dir}/upper,workdir={self.dir}/work {at}""")

    def configure(self, masked_units: str = "") -> None:
        """Gives the files in `root` this machine's name and id, and keeps those units from starting."""
        self.write("/etc/hostname", f"{self.name}\n")
        self.write("/etc/hosts", f"127.0.0.1 localhost {self.name}\n")
        self.write("/etc/machine-id", shell("systemd-id128 new"))

        self.write("/etc/systemd/system/service.d/test.conf", NO_PRIORITY)
        for unit in masked_units.split():
            (self.root / "etc/systemd/system" / unit).symlink_to("/dev/null")

    def write(self, path: str, text: str) -> None:
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def boot(self, options: str, afterwards: str = "") -> None:
        """Returns once its systemd exists. `options` are systemd-nspawn's. The host runs the script `afterwards` when the machine ends."""
        enter_cgroups = "".join(f"mkdir {group}; echo $$ > {group}/cgroup.procs; " for group in self._cgroups)
        script = f"""{enter_cgroups} {NSPAWN} --machine {self.name} --directory {self.root} {options} &>> {self.console}
            {afterwards}"""

        self._nspawn = subprocess.Popen(["bash", "-c", script], stdin=subprocess.DEVNULL, start_new_session=True)
        self.init = until(f"{self.name} starts (see {self.console})", self._find_init, every=0.02)

    def is_running(self) -> bool:
        """Also true while it is frozen."""
        return self.init is not None and Path(f"/proc/{self.init}").exists()

    def running_init(self) -> int:
        if self.init is None:
            raise Failed(f"{self.name} is off")
        return self.init

    def inside(self, script: str) -> list[str]:
        """The command that runs a script in it."""
        return ["nsenter", "--target", str(self.running_init()), "--mount", "--uts", "--ipc", "--pid", "--net", "bash", "-ec", script]

    def journal(self, options: str = "") -> str:
        return shell(f"journalctl --quiet --root {self.root} --output short-precise {options}")

    def cgroup(self) -> Path:
        """The cgroup (version 2) of all that runs inside."""
        return next(it for it in self._cgroups if it.parts[4] != "systemd") / "payload"

    def processes(self) -> list[str]:
        """Process ids, as the host sees them."""
        found = []
        for directory, _, _ in os.walk(self.cgroup()):
            try:
                found += Path(directory, "cgroup.procs").read_text().split()
            except OSError:
                continue  # Its unit has just stopped.
        return found

    def kill(self) -> None:
        """Ends all its processes at once, without a shutdown."""
        if self.is_running():
            (self.cgroup() / "cgroup.kill").write_text("1")
            until(f"{self.name} ends", lambda: not self.is_running(), every=0.001)

    def needs_clean_up(self) -> bool:
        return self._nspawn is not None

    def clean_up(self) -> None:
        """Waits until its last boot has ended, and removes the cgroups of that."""
        if self._nspawn:
            self._nspawn.wait()
            shell(f"find {' '.join(map(str, self._cgroups))} -depth -type d -delete")
        self._nspawn, self.init = None, None

    def _find_init(self) -> int | None:
        return next((int(pid) for pid in self.processes() if process_name(pid) == "systemd"), None)


def own_cgroups() -> list[Path]:
    """This process's cgroups in the hierarchies that systemd manages."""
    top = Path("/sys/fs/cgroup")
    mounts = {"": top} if (top / "cgroup.procs").exists() else {"": top / "unified", "name=systemd": top / "systemd"}
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return [mounts[kind] / path[1:] for _, kind, path in lines if kind in mounts]


def process_name(pid: str) -> str | None:
    try:
        return Path(f"/proc/{pid}/comm").read_text().strip()
    except (FileNotFoundError, ProcessLookupError):
        return None
