"""Types the commands of a page. One that ends in `# repeat until it shows: TEXT` is repeated; any other must succeed at once.

The rig differs from docs/two-servers.md and docs/own-disks.md in these ways:

* Debian's packages are on the disk beforehand, and ours have only the programs, the units and the installation hook.
* The service's address is 192.0.2.50, on the same link.
* A machine has no SMBIOS UUID, so `ha-agent join` gets `--uuid none`.
* There is no terminal, so the BMC's password comes from a pipe, and `evacuate` gets its confirmation from `--yes`.
"""

import re
from concurrent.futures import ThreadPoolExecutor

from guide import page
from rig.bmc import PASSWORD
from rig.checks import require
from service.client import SERVICE_ADDRESS

from .pair import Machine, Pair

REPEAT = "# repeat until it shows: "


class Reader:
    def __init__(self, pair: Pair, **roles: Machine) -> None:
        """`roles` are further prompts."""
        self._pair, self._transcript = pair, ""
        self._prompts = {name: [it] for name, it in (pair.machines | roles).items()} | {"both": pair.nodes, "node-N": pair.nodes}

    def follow(self, lines: list[page.Line]) -> None:
        for line in lines:
            machines = self._prompts[line.prompt]
            commands = [self._for_rig(line, it) for it in machines]
            print(f"{line.prompt}# {line.command}")

            # The servers install side by side. Commands that reach the cluster come one by one, as a reader's would.
            with ThreadPoolExecutor(1 if line.command.startswith("ha") else len(machines)) as pool:
                output = "".join(pool.map(self._enter, machines, commands))
            self._transcript += output
            print("" if line.command.startswith("apt-get") else output, end="")

    def _for_rig(self, line: page.Line, machine: Machine) -> str:
        command = re.sub(r"(?<![A-Za-z])N\b", str(machine.number), line.command) if line.prompt == "node-N" else line.command
        command = command.replace("10.0.0.50", SERVICE_ADDRESS).replace("evacuate orders", "evacuate orders --yes orders")

        if "node add" in command:
            return f"echo {PASSWORD} | {command}"
        if "ha-agent join ..." in command:
            printed = re.findall(rf"^\s*(ha-agent join {machine.name} .*)", self._transcript, re.MULTILINE)
            require(printed, f"no join command was printed for {machine.name}")
            return command.replace("ha-agent join ...", f"{printed[-1]} --uuid none")
        return command

    def _enter(self, machine: Machine, command: str) -> str:
        hactl, _, wanted = command.partition(REPEAT)
        if wanted:
            return self._pair.wait_for_text(hactl.removeprefix("hactl ").strip(), wanted)
        return machine.run(f"cd; export DEBIAN_FRONTEND=noninteractive\n{command}")
