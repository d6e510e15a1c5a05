//! **While a majority of the members works, the cluster is armed, and some sound node could serve, the client is served within the
//! limit for the worst defect that is present.** The limit counts from the newest defect. The waits that the manual promises follow from
//! the state of the machines. After `PROTECTED`, no spare's state excuses anything.
//!
//! All times are in ms.

use super::history::Episode;
use super::{Defect, Evidence, MachineState, RETURN_TIME};
use crate::sim::sites::draw::MEMBERS;
use policies::Policy;
use std::collections::BTreeSet;

/// What any outage may take: an election, the holders' polls and retries, the stop and the start.
const BASE_TIME: u64 = 20_000;
/// The members abstain, or fencing is suspended, if more nodes than this have failed.
const FAILED_MAX: usize = 2;
/// What a node gets to recover from a fault of the network or the storage that others had too.
const RECOVERY_TIME: u64 = 120_000;
/// What it takes at most until a node with a dead port is told to ask a witness.
const WITNESS_TIME: u64 = 5_000;
/// What a fence by the watchdog takes with the default times.
const WATCHDOG_TIME: u64 = 36_000;
/// What the clean moves of a node's other services take.
const NEIGHBOURS_TIME: u64 = 5_000;
/// A holder starts a unit that an operator has stopped after this.
const STOPPED_UNIT_TIME: u64 = 60_000;

#[derive(Debug, Default)]
pub(super) struct ServiceRule {
    /// Since when the client has been waiting for something that the cluster could do.
    due_since: Option<u64>,
    last_due: u64,
    /// At some time in the present outage, the cluster could do nothing.
    was_powerless: bool,
    /// When BMCs got commands.
    commands: Vec<u64>,
}

impl ServiceRule {
    pub(super) fn last_due(&self) -> u64 {
        self.last_due
    }

    pub(super) fn check(&mut self, evidence: Evidence<'_>) -> Result<(), String> {
        let Evidence { now, history, .. } = evidence;
        if now.machines.iter().any(|it| it.command.is_some()) {
            self.commands.push(now.at);
        }
        if now.answer.is_some() || !is_due(evidence) {
            self.due_since = None;
            self.was_powerless = now.answer.is_none();
            return Ok(());
        }
        self.last_due = now.at;

        // What the cluster itself does to a machine is no new defect.
        let is_new =
            |machine: usize, defect| defect != Defect::Booting && !now.machines[machine].standing.is_fenced;
        let defects = history.of_outage().filter(|(machine, defect, _)| is_new(*machine, *defect));
        let due_since = *self.due_since.get_or_insert(now.at);
        let began = defects.map(|(.., episode)| episode.began).fold(due_since, u64::max);
        self.due_since = Some(began);

        let limit = self.limit(evidence, began);
        if now.at - began > limit {
            let promise = if evidence.is_promised { "after PROTECTED, " } else { "" };
            return Err(format!("{promise}the client is not served within {} s", limit / 1000));
        }
        Ok(())
    }

    fn limit(&self, evidence: Evidence<'_>, began: u64) -> u64 {
        let Evidence { now, history, policy, site, has_neighbours, .. } = evidence;
        let worst = history.of_outage().map(|(_, defect, _)| time_to_notice(policy, defect)).max();
        let mut limit = BASE_TIME + site.bmc_ms + worst.unwrap_or(0);

        let machines_with = |since: u64, defects: &[Defect]| {
            let matching = history.since(since).filter(|(_, defect, _)| defects.contains(defect));
            BTreeSet::from_iter(matching.map(|(machine, ..)| machine)).len()
        };
        let outage_began = history.outage_began.unwrap_or(began);
        if machines_with(outage_began, &[Defect::Booting]) > 0 {
            limit += site.boot_ms;
        }

        // A machine that is not down loses its power only after the other services have left.
        if has_neighbours && !now.machines[now.home].is_silent() {
            limit += NEIGHBOURS_TIME;
        }

        // A simulated BMC forgets a power-off if the watchdog resets the machine first.
        let has_hung =
            |number| history.of_outage().any(|(it, defect, _)| it == number && defect == Defect::Hung);
        let was_reset =
            history.of_outage().any(|(number, defect, _)| defect == Defect::Booting && has_hung(number));
        if site.has_watchdogs && (was_reset || machines_with(outage_began, &[Defect::BmcDown]) > 0) {
            limit += WATCHDOG_TIME;
        }

        let lately = outage_began.saturating_sub(RETURN_TIME);
        let lacked_quorum = history.quorum_age(now.at) < now.at - lately;
        let without_heartbeats = [&Defect::OF_SILENCE[..], &[Defect::AgentDown]].concat();
        if lacked_quorum || machines_with(lately, &without_heartbeats) > 1 {
            limit += RETURN_TIME;
        }
        // Each return starts that time anew, unless the machine was lost more than that time after the node.
        let is_absence = |defect| defect == Defect::MemberDown || Defect::OF_SILENCE.contains(&defect);
        let comes_and_goes = |(_, defect, it): (_, Defect, Episode)| is_absence(defect) && it.onsets > 1;
        if history.since(lately).any(comes_and_goes) {
            limit += RETURN_TIME;
        }
        // A fault that has begun while no holder could report it, or no leader and no spare could test it, may have been shared too.
        let was_untested =
            lacked_quorum || self.was_powerless || machines_with(outage_began, &[Defect::HolderDown]) > 0;
        let with_fault = machines_with(outage_began.saturating_sub(RECOVERY_TIME), &Defect::OF_DEPENDENCIES);
        if with_fault > 1 || (with_fault == 1 && was_untested) {
            limit += RECOVERY_TIME;
        }

        // A power command waits until an earlier one can no longer take effect.
        let effect_max = policy.fencing.power_effect_max.0;
        if self.commands.iter().any(|at| *at <= began && began < at + effect_max) {
            limit += effect_max;
        }
        limit
    }
}

fn time_to_notice(policy: &Policy, defect: Defect) -> u64 {
    match defect {
        Defect::BmcDown
        | Defect::MemberDown
        | Defect::BusyMount
        | Defect::FailingStop
        | Defect::FailedStop => 0,
        Defect::Off | Defect::Booting | Defect::Hung | Defect::CutOff => policy.detection.suspect_after.0,
        Defect::NoCarrier | Defect::StorageErrors => policy.fault_limits().error.0,
        // A spare may first have to miss the service.
        Defect::DeadPort => policy.fault_limits().error.0 + WITNESS_TIME,
        Defect::StorageHangs => policy.fault_limits().silence.0,
        Defect::AgentDown
        | Defect::HolderDown
        | Defect::SystemdStalled
        | Defect::ServiceBroken
        | Defect::OtherId => policy.detection.gray_after.0,
        Defect::ServiceStopped => STOPPED_UNIT_TIME,
    }
}

fn is_due(evidence: Evidence<'_>) -> bool {
    let now = evidence.now;
    if evidence.is_promised {
        return true;
    }

    let home = &now.machines[now.home];
    let is_wanted = now.orders.is_armed && !now.orders.is_shut_down && !home.standing.is_in_maintenance;
    let has_stray = now.machines.iter().any(|it| !it.operator_mounts.is_disjoint(&now.orders.parts));
    let can_start = !has_stray && !now.orders.has_blank_volume && !now.orders.has_claimed_address;

    now.has_quorum && is_wanted && can_start && (can_serve(home) || can_fail_over(evidence))
}

fn can_serve(home: &MachineState) -> bool {
    const HARMLESS: [Defect; 4] =
        [Defect::BmcDown, Defect::MemberDown, Defect::AgentDown, Defect::ServiceStopped];
    !home.standing.is_fenced && home.defects.iter().all(|it| HARMLESS.contains(it))
}

fn can_fail_over(Evidence { now, site, .. }: Evidence<'_>) -> bool {
    let nodes = &now.machines[..site.nodes()];
    let home = &nodes[now.home];

    let has_failed = |it: &&MachineState| {
        let is_unheard = it.is_silent() || it.has(Defect::AgentDown);
        it.standing.is_fenced || (is_unheard && !it.standing.is_cold)
    };
    let is_suspended = nodes.iter().filter(has_failed).count() > FAILED_MAX;

    let is_unprovable = |it: &MachineState| it.standing.is_fenced && it.has(Defect::BmcDown);
    let lacks_proof = !site.has_watchdogs && (home.has(Defect::BmcDown) || nodes.iter().any(is_unprovable));

    let votes =
        |(number, it): &(usize, &MachineState)| *number != now.home && it.runs_member && !it.is_silent();
    let keeps_quorum = now.machines.iter().enumerate().filter(votes).count() > MEMBERS / 2;

    // Only a running spare can show that a link or a volume fails for the active node alone.
    let needs_warm_spare = !home.is_silent() && home.has_any(&Defect::OF_DEPENDENCIES);
    let candidates = &nodes[..site.candidates()];
    let mut spares = candidates.iter().enumerate().filter(|(number, _)| *number != now.home);
    let has_spare = spares.any(|(_, spare)| is_sound_spare(spare, needs_warm_spare));

    // Without a router, two machines must reach each other to show that a dead port is the third one's.
    let others =
        candidates.iter().enumerate().filter(|(number, it)| *number != now.home && it.defects.is_empty());
    let lacks_witness =
        !home.is_silent() && home.has(Defect::DeadPort) && !site.has_router() && others.count() < 2;

    has_spare && !lacks_witness && keeps_quorum && !is_suspended && !lacks_proof
}

fn is_sound_spare(spare: &MachineState, must_be_warm: bool) -> bool {
    let standing = spare.standing;
    let is_free = !standing.is_fenced && !standing.is_cordoned && !standing.is_in_maintenance;

    let may_be_off = standing.is_cold && !must_be_warm;
    let is_harmless = |defect: &Defect| may_be_off && matches!(defect, Defect::Off | Defect::Booting);
    is_free && spare.defects.iter().all(is_harmless)
}
