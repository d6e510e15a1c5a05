"""The known limits of the product: outages that last too long, or are not reported. Each is recognised by the state of the machines.

A second writer, a lost write and a needless power-off are never among them.
"""

from .history import Episode, Evidence
from .observation import OF_DEPENDENCIES, OF_SILENCE, Defect

# A port that forwards nothing for longer than this is not just coming up.
PORT_DELAY_MAX = 6_000
# A holder that has found no leader tries again within this time.
REPORT_DELAY_MAX = 10_000
# A leader gives orders to a new boot once it has not heard the old one for this long.
HOLDER_SILENT_AFTER = 5_000
# A new leader calls a holder silent within this time.
HOLDER_MISSED_AFTER = 15_000


def limit_of_product(rule: str, evidence: Evidence) -> str | None:
    now, history = evidence.now, evidence.history
    home = now.machines[now.home]

    def on_home(*defects: Defect) -> list[Episode]:
        return [it for machine, defect, it in history.of_outage() if machine == now.home and defect in defects]

    has_dead_port = any(it.present_for > PORT_DELAY_MAX for it in on_home(Defect.DEAD_PORT))
    has_asking_spare = any(it is not home and not it.defects for it in now.machines[: evidence.site.candidates])
    has_no_witness = not evidence.site.has_router and not has_asking_spare
    is_started_while_silent = history.has_shutdown and on_home(*OF_SILENCE)
    with_fault = [number for number, it in enumerate(now.machines) if it.has_any(OF_DEPENDENCIES)]
    is_shared_with_spare = now.home in with_fault and len(with_fault) > 1
    may_lack_report = history.quorum_age(now.at) < REPORT_DELAY_MAX and not on_home(Defect.BOOTING)

    outage_age = 0 if history.outage_began is None else now.at - history.outage_began
    of_members = [(defect, it) for machine, defect, it in history.of_outage() if evidence.site.machines[machine].member]
    has_flapping_member = any(defect in (Defect.MEMBER_DOWN, Defect.HUNG) and it.onsets > 1 for defect, it in of_members)
    has_flapping_quorum = has_flapping_member and history.quorum_age(now.at) < outage_age
    has_flapping_network = any(it.onsets > 1 for it in on_home(Defect.CUT_OFF))
    keeps_electing = any(defect == Defect.CUT_OFF and it.onsets > 1 and now.at - it.last_seen < HOLDER_SILENT_AFTER for defect, it in of_members)
    had_new_quorum = history.quorum_age(now.at) < outage_age + HOLDER_MISSED_AFTER
    had_unnoticed_holder = had_new_quorum and on_home(Defect.HOLDER_DOWN)

    limits = [
        (has_dead_port and has_no_witness, "known: without a router and a sound spare, nobody notices a dead port"),
        (rule == "service" and on_home(Defect.SYSTEMD_STALLED), "known: nothing is moved while systemd stalls"),
        (evidence.is_promised and on_home(Defect.BMC_DOWN), "known: a server that dies with its BMC waits for a person"),
        (
            evidence.is_promised and now.home in history.cold and home.has_any({Defect.CUT_OFF, Defect.OTHER_ID, *OF_DEPENDENCIES}),
            "known: nobody tests a spare while it is off",
        ),
        (home.has(Defect.HOLDER_DOWN) and not home.is_silent(), "known: nobody watches a service whose holder is down"),
        (rule == "service" and is_started_while_silent, "known: a start waits for a silent node until its deadline"),
        (rule == "service" and is_shared_with_spare, "known: a fault that one spare shares moves nothing to another"),
        (
            evidence.is_promised and (has_flapping_quorum or has_flapping_network),
            "known: a member or a network that flaps counts as sound between its faults",
        ),
        (
            rule == "service" and keeps_electing and on_home(Defect.BOOTING),
            "known: a rebooted node gets no orders while a flapping member causes an election every few seconds",
        ),
        (
            (rule == "status" and may_lack_report) or (evidence.is_promised and had_unnoticed_holder),
            "known: just after the quorum returns, the status rests on old reports",
        ),
    ]
    return next((text for applies, text in limits if applies), None)
