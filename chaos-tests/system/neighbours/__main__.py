"""Sets the site up, and plays the faults. `run` starts this in new namespaces, whose end also ends the machines."""

import sys
from contextlib import closing
from pathlib import Path

from proofs.machine import WORK
from rig import wait
from rig.checks import Failed, require
from rig.start import empty_folder, prepare_namespaces
from service.site import REPOSITORY
from watchdog.site import DrbdPair, LunPair

from .faults import FAULTS
from .site import Site, set_up

PAIRS: dict[str, type[LunPair | DrbdPair]] = {"lun": LunPair, "drbd": DrbdPair}


def main(programs: str, storage: str, *names: str) -> None:
    prepare_namespaces("neighbours", WORK)
    require(set(names) <= set(FAULTS), f"the faults are: {' '.join(FAULTS)}")

    wait.USUAL.seconds = 900
    logs = empty_folder(REPOSITORY / "target/neighbours" / storage)

    pair = PAIRS[storage](Path(programs), logs)
    try:
        set_up(pair)
        with closing(Site(pair)) as site:
            site.check()
            for name in names or FAULTS:
                FAULTS[name](site)
                site.check()
                print(f"ok: {name}; {len(site.database.commits)} rows and {len(site.files.commits)} lines written, none lost")
    except Failed:
        print(pair.hactl("status", check=False), pair.hactl("events --limit 40", check=False), sep="\n")
        raise
    finally:
        pair.save_logs()


main(*sys.argv[1:])
