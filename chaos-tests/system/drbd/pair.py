"""The guide's three machines and two BMCs, and what the trials read of them."""

import json
import shlex
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from proofs.machine import WORK, create_networks
from rig import wait
from rig.bmc import Bmc
from rig.checks import Failed, require
from rig.commands import shell
from rig.wait import until
from sites.server import Server
from two_servers.machines import pack

INSTANCE = "orders"
# The GPT name and size of each partition on a server's second disk. Each is the backing device of a resource.
PARTITIONS = {"orders": "256MiB", "files": "32MiB"}
CLOCKS_BEGAN = time.time()
CONTEXT = WORK / "context/hactl.toml"


class Machine(Server):
    """It has the packages in root's home, and SSH."""

    def __init__(self, name: str, number: int, logs: Path, home: Path) -> None:
        super().__init__(name, number, logs)
        # Its member has the same number as its address, except on the third machine.
        self.member = min(number, 3)
        shell(f"""cp -r {home} {self.files}/root
            ln -s /lib/systemd/system/ssh.service {self.files}/etc/systemd/system/multi-user.target.wants""")

    def add_disk(self) -> None:
        disk = self.dir / "data.img"
        table = "".join(f"name={name}, size={size}\n" for name, size in PARTITIONS.items())
        shell(f"truncate --size 300M {disk}; echo '{table}' | sfdisk --quiet --label gpt {disk}")
        self.options += ["-drive", f"file={disk},format=raw,if=virtio,cache=unsafe,id=data", "-qmp", "unix:qmp,server,nowait"]

    def hang_disk(self) -> None:
        """Until the machine is off, or `resume_disk`. At this rate, each request keeps the next waiting for more than an hour."""
        self._limit_disk(bytes_per_second=1)

    def resume_disk(self) -> None:
        self._limit_disk(bytes_per_second=0)

    def _limit_disk(self, bytes_per_second: int) -> None:
        """A limit of 0 is none."""
        limits = dict.fromkeys(("bps_rd", "bps_wr", "iops", "iops_rd", "iops_wr"), 0) | {"bps": bytes_per_second}
        commands = {"qmp_capabilities": {}, "block_set_io_throttle": {"device": "data", **limits}}

        with socket.socket(socket.AF_UNIX) as monitor, monitor.makefile("r") as lines:
            monitor.settimeout(wait.USUAL.seconds)
            monitor.connect(str(self.dir / "qmp"))
            for command, arguments in commands.items():
                monitor.sendall(json.dumps({"execute": command, "arguments": arguments}).encode())
                answer = next(it for it in map(json.loads, lines) if "return" in it or "error" in it)
                require("return" in answer, f"QEMU refuses {command}: {answer}")

    def clock_options(self) -> list[str]:
        """Its clock begins at the time of the other machines, whose slowed clocks lag behind the host's."""
        common_time = CLOCKS_BEGAN + (time.time() - CLOCKS_BEGAN) / self.slowdown
        return ["-rtc", time.strftime("base=%Y-%m-%dT%H:%M:%S", time.gmtime(common_time))]

    def resources(self) -> list[str]:
        return self.run("drbdadm sh-resources").split()

    def drbd(self, question: str, resource: str = INSTANCE) -> str:
        """`role`, `cstate` or `dstate`, as its kernel has it."""
        return self.run(f"drbdadm {question} {resource}").strip()


class Pair:
    def __init__(self, programs: Path, logs: Path, machine_type: type[Machine] = Machine) -> None:
        self.programs, self.logs = programs, logs
        create_networks()
        shell("ip address add 10.0.0.254/24 dev lan")
        home = pack(programs, WORK)

        self.nodes = [machine_type(f"node-{number}", number, logs, home) for number in (1, 2)]
        self.third = machine_type("third", 9, logs, home)
        self.machines = {it.name: it for it in [*self.nodes, self.third]}
        for node in self.nodes:
            node.add_disk()
        self.bmcs = {node.name: Bmc(node, f"10.0.0.{100 + node.number}") for node in self.nodes}

        for machine in self.machines.values():
            machine.power_on()
        for machine in self.machines.values():
            machine.wait_for_boot()
            # Later boots need no copy of the packages.
            shell(f"rm -r {machine.files}/root")

    def copy_context(self) -> None:
        """From now on `hactl` runs on this host. In an emulated machine, each look at the cluster costs more than a second."""
        CONTEXT.parent.mkdir()
        for name in ("ca.pem", "member.pem", "member.key", CONTEXT.name):
            CONTEXT.with_name(name).write_text(self.third.run(f"cat /var/lib/ha/{name}"))

    def hactl(self, arguments: str, check: bool = True) -> str:
        command = f"hactl --timeout 1m {arguments}" + ("" if check else " || true")
        if CONTEXT.exists():
            return shell(f"exec 2>&1; HACTL_CONFIG={CONTEXT} {self.programs}/{command}")
        return self.third.run(command)

    def read(self, arguments: str) -> Any:
        return json.loads(self.hactl(f"{arguments} -o json 2> /dev/null"))

    def on_both(self, script: str) -> list[str]:
        with ThreadPoolExecutor() as pool:
            return list(pool.map(lambda node: node.run(script), self.nodes))

    def wait_for_text(self, arguments: str, wanted: str) -> str:
        """Until that `hactl` command shows it, however it is spaced. Returns the output."""

        def output_if_shown() -> str:
            output = self.hactl(arguments, check=False)
            require(wanted in " ".join(output.split()), output)
            return output

        return until(f"`hactl {arguments}` shows {shlex.quote(wanted)}", output_if_shown, every=2)

    def wait_until_protected(self) -> tuple[Machine, Machine]:
        """Returns the active node and the spare, once the cluster and both kernels agree that the spare could take over."""
        self.wait_for_text("status", ": 1 of 1 instance can fail over")
        [instance] = self.read("instance list")
        [spare] = (node for node in self.nodes if node.name != instance["node"])
        active = self.machines[instance["node"]]

        self.wait_for_text("status", f"{INSTANCE} {active.name} healthy {spare.name}")
        self.check_storage(active, spare)
        return active, spare

    def check_storage(self, active: Machine, spare: Machine) -> None:
        for node, roles in ((active, "Primary/Secondary"), (spare, "Secondary/Primary")):
            lines = [line for line in node.run("cat /proc/drbd").splitlines() if " cs:" in line]
            is_in_sync = lines and all(f"cs:Connected ro:{roles} ds:UpToDate/UpToDate" in line for line in lines)
            require(is_in_sync, f"the cluster says protected, and {node.name} has {lines}")

    def make_leader(self, machine: Machine) -> None:
        def leads() -> bool:
            if any(it["leader"] and it["id"] == machine.member for it in self.read("member list")["members"]):
                return True
            self.hactl(f"member transfer {machine.member}")
            return False

        until(f"the member on {machine.name} leads", leads, every=2)

    def cut_replication(self) -> None:
        """The servers keep their carrier, and every other path."""
        for node in self.nodes:
            shell(f"bridge link set dev {node.name}-san isolated on")

    def mend_replication(self) -> None:
        for node in self.nodes:
            shell(f"bridge link set dev {node.name}-san isolated off")

    def release(self, node: Machine) -> None:
        """Makes a fenced node a spare again. The cluster powers it on."""
        until("the failover is done", lambda: all(it["phase"] == "done" for it in self.read("failover list")), every=2)
        node.reconnect()
        self.hactl(f"node release {node.name} --reason test --wait=10m")
        node.wait_for_boot()

    def save_logs(self) -> None:
        commands = {f"{name}.log": (it, "journalctl --merge --output short-precise") for name, it in self.machines.items()}
        commands["events.log"] = (self.third, "hactl events --limit 10000 -o wide")
        for file, (machine, command) in commands.items():
            try:
                text = machine.run(command) if machine.is_on() else "It is off.\n"
            except Failed as error:
                text = f"{error}\n"
            (self.logs / file).write_text(text)
