"""A service does not suffer from another's fault (R11).

Its server does not lose power on another service's grounds while it still serves. And the client of a service at which no fault and no order
is aimed gets no error, unless its own server has had a defect, is drained, or must be left because it may lose its power.

The second half has no twin in the simulator, whose client keeps no connection.
"""

from ..draw import name_of
from .history import Evidence
from .observation import Defect, Observation
from .service import RECOVERY_TIME

# These give the cluster no reason to touch a service.
HARMLESS = {Defect.BMC_DOWN, Defect.MEMBER_DOWN}


def loses_server(now: Observation) -> bool:
    """The client's last commit is not enough: the service may have left cleanly since."""
    return now.server is not None and now.machines[now.server].is_cut_while_holding


def check_errors(evidence: Evidence, may_lose_power: set[int]) -> str | None:
    """`may_lose_power`: the machines for whose power-off some service has grounds."""
    now = evidence.now
    if now.orders.is_target:
        return None

    # The cluster may wait this long before it acts on a defect.
    with_defect = {machine for machine, defect, _ in evidence.history.since(now.at - RECOVERY_TIME) if defect not in HARMLESS}
    excused = with_defect | now.orders.drained | may_lose_power
    for it in now.interruptions:
        if it.server not in excused:
            return f"the client gets an error, although nothing is wrong with it or with {name_of(it.server)}: {it.error}"
    return None
