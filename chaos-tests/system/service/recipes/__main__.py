"""Downloads the packages that the given recipes install. `run` does this first, because the rig has no network."""

import sys

from . import debian
from .table import chosen

for recipe in chosen(sys.argv[1:]):
    debian.download(recipe)
