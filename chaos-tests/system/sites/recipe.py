"""Plays the commands of a page in docs/recipes as they are written. `hactl` runs on the host, where the members are."""

import re

from guide import page
from service.site import REPOSITORY

from .site import Site


def play(site: Site, name: str) -> None:
    for line in page.lines((REPOSITORY / f"docs/recipes/{name}.md").read_text()):
        print(f"{line.prompt}# {line.command}")
        if line.command.startswith("hactl "):
            _run_hactl(site, line.command.removeprefix("hactl "))
        elif line.prompt == "both":
            site.on_both(line.command)
        elif line.prompt == "client":
            site.client_machine.wait_for_boot()
            site.client_machine.run(line.command)
        else:
            site.cluster.nodes[line.prompt].run(line.command)

    # The trials cut the power sooner than the nodes would write their own files out.
    site.on_both("sync")


def _run_hactl(site: Site, arguments: str) -> None:
    wanted = re.search(r"# repeat until it shows: (.*)", arguments)
    if wanted:
        site.wait_for_text(arguments, wanted[1])
    else:
        site.hactl(arguments)
