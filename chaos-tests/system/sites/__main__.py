"""Plays the trials. `run` starts this in new namespaces, whose end also ends the machines, the members and tgt."""

import sys
from pathlib import Path

from proofs.machine import WORK
from rig import wait
from rig.checks import Failed
from rig.start import empty_folder, prepare_namespaces

from . import claims, daily, lvm, mariadb, nfs, old_lvm, pacemaker, share, thin, zfs
from .server import CACHE
from .site import Site


def play(site: Site, trials: list[str], failovers: int) -> None:
    if "mariadb" in trials:
        mariadb.play(site, failovers)
    if "lvm" in trials:
        lvm.play(site)
    if "thin" in trials:
        thin.play(site)
    if "old-lvm" in trials:
        old_lvm.play(site)
    if "daily" in trials:
        daily.play(site)
    if "claims" in trials:
        claims.play(site)
    if "share" in trials:
        share.play(site, failovers)
    if "zfs" in trials:
        zfs.play(site)

    # These come last: the client keeps its mount, and Pacemaker takes the nodes over.
    if "nfs" in trials or "pacemaker" in trials:
        nfs.set_up(site)
    if "nfs" in trials:
        nfs.fail_over(site, failovers)
    if "pacemaker" in trials:
        pacemaker.compare(site, failovers)


def main(programs: str, failovers: str, trials: str) -> None:
    prepare_namespaces("sites", WORK)
    wait.USUAL.seconds = 600
    logs = empty_folder(CACHE / "logs")

    site = Site(Path(programs), logs)
    try:
        site.set_up()
        play(site, trials.split(), int(failovers))
    except Failed:
        print(site.hactl("status", check=False), site.hactl("events --limit 30", check=False), sep="\n")
        raise
    finally:
        site.save_logs()


main(*sys.argv[1:])
