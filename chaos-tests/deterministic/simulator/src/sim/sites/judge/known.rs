//! The known limits of the product: outages that last too long, or are not reported. Each is recognised by the state of the machines.
//! A second writer, a lost write and a needless power-off are never among them.

use super::history::Episode;
use super::{Defect, Evidence, MachineState};

pub const KNOWN_PREFIX: &str = "known: ";

/// A port that came up within this time, in ms, explains nothing once it forwards.
const PORT_DELAY_MAX: u64 = 6_000;
/// A holder that has found no leader tries again within this time, in ms.
const REPORT_DELAY_MAX: u64 = 10_000;
/// A leader gives orders to a new boot once it has not heard the old one for this long, in ms.
const HOLDER_SILENT_AFTER: u64 = 5_000;
/// A new leader calls a holder silent within this time, in ms.
const HOLDER_MISSED_AFTER: u64 = 15_000;

pub(super) fn limit_of_product(rule: &str, evidence: Evidence<'_>) -> Option<&'static str> {
    let Evidence { now, history, is_promised, site, .. } = evidence;
    let home = &now.machines[now.home];
    let on_home = |defects: &[Defect], is_such: fn(Episode) -> bool| {
        let mut episodes = history.of_outage();
        episodes.any(|(machine, defect, it)| machine == now.home && defects.contains(&defect) && is_such(it))
    };
    let home_had = |defects: &[Defect]| on_home(defects, |_| true);

    let has_dead_port =
        home.has(Defect::DeadPort) || on_home(&[Defect::DeadPort], |it| it.present_for > PORT_DELAY_MAX);
    let is_asking = |(number, it): (usize, &MachineState)| number != now.home && it.defects.is_empty();
    let has_no_witness =
        !site.has_router() && !now.machines[..site.candidates()].iter().enumerate().any(is_asking);
    let is_started_while_silent = history.has_shutdown && home_had(&Defect::OF_SILENCE);
    let has_fault = |it: &MachineState| it.has_any(&Defect::OF_DEPENDENCIES);
    let is_shared_with_spare = has_fault(home) && now.machines.iter().filter(|it| has_fault(it)).count() > 1;
    let may_lack_report = history.quorum_age(now.at) < REPORT_DELAY_MAX && !home_had(&[Defect::Booting]);

    let outage_age = now.at - history.outage_began.unwrap_or(now.at);
    let stops_member = |machine: usize, defect| {
        site.machines[machine].member.is_some() && matches!(defect, Defect::MemberDown | Defect::Hung)
    };
    let has_flapping_member =
        history.of_outage().any(|(machine, defect, it)| stops_member(machine, defect) && it.onsets > 1);
    let has_flapping_quorum = has_flapping_member && history.quorum_age(now.at) < outage_age;
    let has_flapping_network = on_home(&[Defect::CutOff], |it| it.onsets > 1);
    let causes_elections = |(machine, defect, it): (usize, Defect, Episode)| {
        let is_member_cut_off = site.machines[machine].member.is_some() && defect == Defect::CutOff;
        is_member_cut_off && it.onsets > 1 && now.at - it.last_seen < HOLDER_SILENT_AFTER
    };
    let keeps_electing = history.of_outage().any(causes_elections);
    let had_new_quorum = history.quorum_age(now.at) < outage_age + HOLDER_MISSED_AFTER;
    let had_unnoticed_holder = had_new_quorum && home_had(&[Defect::HolderDown]);

    let limits = [
        (
            has_dead_port && has_no_witness,
            "known: without a router and a sound spare, nobody notices a dead port",
        ),
        (
            rule == "service" && home_had(&[Defect::SystemdStalled]),
            "known: nothing is moved while systemd stalls",
        ),
        (
            is_promised && home_had(&[Defect::BmcDown]) && !site.has_watchdogs,
            "known: without a watchdog, a server that dies with its BMC waits for a person",
        ),
        (
            is_promised
                && history.cold.contains(&now.home)
                && (has_fault(home) || home.has_any(&[Defect::CutOff, Defect::OtherId])),
            "known: nobody tests a spare while it is off",
        ),
        (
            home.has(Defect::HolderDown) && !home.is_silent(),
            "known: nobody watches a service whose holder is down",
        ),
        (
            rule == "service" && is_started_while_silent,
            "known: a start waits for a silent node until its deadline",
        ),
        (
            rule == "service" && is_shared_with_spare,
            "known: a fault that one spare shares moves nothing to another",
        ),
        (
            is_promised && (has_flapping_quorum || has_flapping_network),
            "known: a member or a network that flaps counts as sound between its faults",
        ),
        (
            rule == "service" && keeps_electing && home_had(&[Defect::Booting]),
            "known: a rebooted node gets no orders while a flapping member causes an election every few seconds",
        ),
        (
            (rule == "status" && may_lack_report) || (is_promised && had_unnoticed_holder),
            "known: just after the quorum returns, the status rests on old reports",
        ),
    ];
    limits.into_iter().find(|(applies, _)| *applies).map(|(_, text)| text)
}
