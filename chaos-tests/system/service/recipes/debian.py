"""Stands in for `apt-get install`: dpkg installs Debian's packages on a server, with their scripts. The host gets none of them."""

import re
import shutil
from pathlib import Path

from rig.commands import shell

from ..server import Server
from ..site import REPOSITORY
from .recipe import Recipe

INSTALL = re.compile(r"apt-get install -y (.*)")
ON_SERVER = "/var/cache/recipe"
HOST_FILES = "adduser.conf debconf.conf debian_version ld.so.conf ld.so.conf.d"


def cache(recipe: Recipe) -> Path:
    return REPOSITORY / "target/test-recipes" / recipe.name


def download(recipe: Recipe) -> None:
    """The packages that the page names, and those of their dependencies that the host lacks."""
    named = [found[1] for line in recipe.lines() if (found := INSTALL.fullmatch(line.command))]
    packages = " ".join([*named, *recipe.dependencies])

    shutil.rmtree(cache(recipe), ignore_errors=True)
    (cache(recipe) / "partial").mkdir(parents=True)
    shell(f"""apt-get install --quiet=2 --yes --download-only --reinstall --no-install-recommends \
        --option Dir::Cache::archives={cache(recipe)} --option Debug::NoLocking=true {packages}""")


def prepare(server: Server, recipe: Recipe) -> None:
    """Gives the server the downloaded files, and the host's package database, which describes its /usr."""
    shell(f"""cd {server.root}
        mkdir -p var/lib var/cache/debconf etc/default etc/init.d .{ON_SERVER}
        cp -a /var/lib/dpkg var/lib
        cp -r {cache(recipe)}/. .{ON_SERVER}
        for file in {HOST_FILES}; do cp -a /etc/$file etc; done
        # On a real server, a package starts its service.
        rm -f usr/sbin/policy-rc.d""")

    # The host may have a user that the page creates.
    for line in recipe.lines():
        if line.command.startswith("adduser "):
            server.run(f"sed -i '/^{line.command.split()[-1]}:/d' /etc/passwd /etc/group")


def substitute(command: str) -> str:
    # apt has downloaded all dependencies. dpkg unpacks them in the order of their names, so a `Pre-Depends` may come too late.
    options = "--force-confmiss --force-depends --no-triggers"
    install = f"DEBIAN_FRONTEND=noninteractive dpkg --install {options} {ON_SERVER}/*.deb > /dev/null; ldconfig"
    return install if INSTALL.fullmatch(command) else command
