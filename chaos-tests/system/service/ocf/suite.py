"""Plays the chosen agents and scenes."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from rig.checks import require

from ..cluster import TEST
from ..site import Site
from ..trial import trial
from . import alone, held
from .agents import AGENTS


def play(usr: Path, work: Path, logs: Path, names: list[str]) -> None:
    """`names` are agents, scenes, `alone` or `held`. Without any, it plays all."""
    known = ["alone", "held", *(agent.resource.name for agent in AGENTS), *(scene.__name__ for scene in [*alone.SCENES, *held.SCENES])]
    require(set(names) <= set(known), f"choose from: {' '.join(known)}")

    def is_chosen(group: str, name: str) -> bool:
        return not names or group in names or name in names

    agents = [agent for agent in AGENTS if is_chosen("alone", agent.resource.name)]
    alone_scenes = [scene for scene in alone.SCENES if is_chosen("alone", scene.__name__)]
    if agents or alone_scenes:
        with Site(1, usr, work, logs / "ocf-alone") as site:
            server = site.servers["n1"]
            alone.prepare(server)
            for agent in agents:
                with reported(f"the agent {agent.resource.name}"):
                    alone.try_agent(server, agent)
            for alone_scene in alone_scenes:
                with reported(alone_scene.__name__):
                    alone_scene(server)

    held_scenes = [scene for scene in held.SCENES if is_chosen("held", scene.__name__)]
    if held_scenes:
        with Site(3, usr, work, logs / "ocf-held") as site, trial(site, ["n1", "n2"], TEST, held.OcfCluster) as running:
            for held_scene in held_scenes:
                with reported(held_scene.__name__):
                    held_scene(running)
                    running.check()
                    running.cluster.wait_until_protected()


@contextmanager
def reported(name: str) -> Iterator[None]:
    began = time.monotonic()
    print(f"{name.replace('_', ' ')} ... ", end="")
    yield
    print(f"ok, {time.monotonic() - began:.0f} s")
