"""Reads the procedures of the page, and runs their commands on the servers that the prompts name."""

import re
from collections.abc import Callable
from dataclasses import dataclass

from rig.checks import require
from rig.wait import until

from ..client import SERVICE_ADDRESS
from ..cluster import Cluster
from ..disk import WWID
from ..server import Server
from ..site import MOUNT_POINT, REPOSITORY
from .cluster import NODES

TAKE_OVER = "Take a running service over"
RETURN = "Return it to Pacemaker"
# The page's examples, and what they are on this site.
NAMES = {
    "node-1": "n1",
    "node-2": "n2",
    "/srv/orders": MOUNT_POINT,
    "10.0.0.50": SERVICE_ADDRESS,
    "6001405f1c2a9e07b3d44c8a9d5e6f70": WWID,
}


@dataclass
class Step:
    servers: list[str]
    command: str
    # The comment's words after `repeat until it`; empty for a command that runs once.
    repeat_until: str


def section(title: str) -> str:
    text = (REPOSITORY / "docs/from-pacemaker.md").read_text().split(f"\n## {title}\n")[1].split("\n## ")[0]
    for example, name in NAMES.items():
        text = text.replace(example, name)
    return text


def blocks(title: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", section(title), re.M | re.S)


def steps(title: str) -> list[Step]:
    _, *parts = re.split(r"^([a-z0-9]+)# ", "".join(blocks(title, "console")), flags=re.M)

    found = []
    for prompt, text in zip(parts[::2], parts[1::2], strict=True):
        command, _, repeat_until = text.partition("# repeat until it ")
        found.append(Step(NODES if prompt == "both" else [prompt], command.strip(), repeat_until.strip()))
    return found


def play(cluster: Cluster, title: str, before: dict[str, Callable[[], object]]) -> None:
    """An entry of `before` is called before the one command that begins with its key."""
    procedure = steps(title)
    for beginning in before:
        count = sum(it.command.startswith(beginning) for it in procedure)
        require(count == 1, f"{count} commands of the page begin with `{beginning}`")

    for document in blocks(title, "toml"):
        cluster.nodes["n1"].write("/root/orders.toml", document)

    for step in procedure:
        for beginning, interruption in before.items():
            if step.command.startswith(beginning):
                interruption()
        for name in step.servers:
            run(cluster, cluster.nodes[name], step)


def run(cluster: Cluster, server: Server, step: Step) -> str:
    script = f"cd /root; {step.command}"
    if "ha-agent join ..." in script:
        [printed] = re.findall("ha-agent join .*", cluster.hactl(f"node join-code {server.name}"))
        # A container has no SMBIOS UUID.
        script = script.replace("ha-agent join ...", f"{printed} --uuid none")

    if not step.repeat_until:
        return server.run(script)
    if step.repeat_until == "succeeds":
        return until(f"`{step.command}` succeeds", lambda: server.run(script) or "done")

    expected = step.repeat_until.removeprefix("shows: ")

    def shows_it() -> str:
        output = server.run(script, check=False)
        require(f" {expected} " in f" {' '.join(output.split())} ", output)
        return output

    return until(f"`{step.command}` shows `{expected}`", shows_it, every=0.5)
