"""The recipes that run in containers."""

from pathlib import Path

from rig.checks import require

from .load_balancer import LoadBalancer
from .ocf_agent import OcfAgent
from .player import play
from .podman import Podman
from .recipe import Recipe
from .redis import Redis

RECIPES: list[Recipe] = [
    LoadBalancer(),
    OcfAgent(),
    Podman(),
    Redis(),
]


def chosen(names: list[str]) -> list[Recipe]:
    """All, if there are no names."""
    known = [recipe.name for recipe in RECIPES]
    require(set(names) <= set(known), f"the recipes are: {' '.join(known)}")
    return [recipe for recipe in RECIPES if not names or recipe.name in names]


def play_recipes(names: list[str], usr: Path, work: Path, logs: Path) -> None:
    for recipe in chosen(names):
        print(f"== docs/recipes/{recipe.name}.md")
        summary = play(recipe, usr, work, logs / f"recipe-{recipe.name}")
        print(f"ok: {recipe.name}, {summary}")
