//! The fencing limits in a replay. Counts failed nodes for the hold (the suspension of fencing when too many nodes fail), and withholds or
//! begins fences. Uses the production gates.

use super::{FENCE_DURATION, RETRY, Simulation, Timer};
use crate::detect::flight::{NodeProfile, NodeRole};
use crate::model::{Cause, RETURN_TIME, Verdict, Waiting};
use crate::policy::Policy;
use crate::query::replay::{BlockedFence, ReplayFence};
use crate::rules::gates::pass_limits;
use crate::rules::leader_state::BRAKE_WINDOW;
use crate::rules::limits::{Limits, hold_above};
use std::collections::BTreeSet;
use vocabulary::*;

impl Simulation<'_> {
    /// Updates whether the node counts as failed for a suspension of fencing.
    pub(super) fn recount(&mut self, node: u32) {
        let leader = self.members.iter().position(|replay_member| replay_member.is_recording);
        let Some(replay_node) = self.nodes.get(node as usize) else { return };
        let failed = matches!(replay_node.record.verdict, Verdict::Failed(_));
        let silent = leader
            .and_then(|leader| replay_node.observers.get(leader))
            .is_some_and(|observer| observer.is_silent(false));
        let counts = match self.profile(node).map(|profile| &profile.role) {
            _ if self.now < replay_node.recent_until => true,
            Some(NodeRole::Protected(_) | NodeRole::Spare) => replay_node.expected && (failed || silent),
            Some(NodeRole::Fenced | NodeRole::Inactive) | None => false,
        };
        self.count(node, counts);
    }

    pub(super) fn uncount(&mut self, node: u32) {
        self.count(node, false);
    }

    pub(super) fn count(&mut self, node: u32, counts: bool) {
        let timeline = self.timeline;
        let Some(replay_node) = self.nodes.get_mut(node as usize) else { return };
        if std::mem::replace(&mut replay_node.failing, counts) == counts {
            return;
        }
        let profile = replay_node.profile.and_then(|number| timeline.profiles.get(number as usize));
        if !counts {
            // Evaluate the suspension before the count of failed nodes drops.
            self.hold();
        }
        self.failing = if counts { self.failing + 1 } else { self.failing.saturating_sub(1) };
        for (kind, name) in profile.iter().flat_map(|profile| &profile.domains) {
            let failing = self.domains.entry((kind, name)).or_default();
            *failing = if counts { *failing + 1 } else { failing.saturating_sub(1) };
        }
        self.domains.retain(|_, failing| *failing > 0);
    }

    /// Sets `held` to the current time if a fence is pending, but fencing is suspended because too many nodes have failed.
    pub(super) fn hold(&mut self) {
        if let Some(brakes) =
            self.pending.first().and_then(|node| self.policy(*node)).map(|policy| &policy.brakes)
            && hold_above(self.failing, &self.domains, brakes, || None).is_err()
        {
            self.held = Some(self.now);
        }
    }

    pub(super) fn fail(&mut self, node: u32) {
        let protected = |profile: &NodeProfile| matches!(profile.role, NodeRole::Protected(_));
        if !self.profile(node).is_some_and(protected) {
            return;
        }
        self.pending.insert(node);
        self.pending_since = self.now;
        self.attempt(node);
    }

    /// Retries all pending fences. If one node is blocked, so are all others with the same policy.
    pub(super) fn retry(&mut self) {
        let mut blocked: BTreeSet<&PolicyId> = BTreeSet::new();
        for node in self.pending.clone() {
            let Some(name) = self.policy_name(node).filter(|name| !blocked.contains(name)) else { continue };
            if !self.attempt(node) {
                blocked.insert(name);
            }
        }
    }

    /// Begins the fence of a failed node if the fencing limits allow it. Uses the same gates in the same sequence as production.
    pub(super) fn attempt(&mut self, node: u32) -> bool {
        let Some(policy) = self.policy(node) else { return false };
        match self.may_begin(policy) {
            Ok(()) => {
                self.fence(node);
                true
            }
            Err(reason) => {
                if matches!(reason, Waiting::Hold { .. }) {
                    self.held = Some(self.now);
                }
                self.brake(node, &reason);
                if !std::mem::replace(&mut self.retries, true) {
                    let young = self.now.since(self.pending_since) < Millis(60_000);
                    let pause = if young { RETRY.0 } else { RETRY.1 };
                    self.schedule(self.now + pause, Timer::Retry);
                }
                false
            }
        }
    }

    pub(super) fn may_begin(&mut self, policy: &Policy) -> Result<(), Waiting> {
        while self.begun.front().is_some_and(|begun| self.now.since(*begun) >= BRAKE_WINDOW) {
            self.begun.pop_front();
        }
        let limits = Limits {
            failed_nodes: hold_above(self.failing, &self.domains, &policy.brakes, || None),
            settles: self.held.is_some_and(|held| self.now.since(held) < RETURN_TIME),
            in_flight: self.in_flight,
            begun: u32::try_from(self.begun.len()).unwrap_or(u32::MAX),
        };
        pass_limits(&limits, &policy.brakes)
    }

    pub(super) fn brake(&mut self, node: u32, reason: &Waiting) {
        let (now, since) = (self.now, self.since);
        let Some(replay_node) = self.nodes.get_mut(node as usize) else { return };
        if replay_node.braked.is_some() || now < since {
            return;
        }
        let list = &mut self.result.actions.braked;
        replay_node.braked = Some(list.len());
        self.result.braked.push((node, replay_node.incident));
        let name = replay_node.record.node.name.clone();
        list.push(BlockedFence { node: name, at: Wall(now.0), why: reason.to_string(), fenced_later: false });
    }

    pub(super) fn fence(&mut self, node: u32) {
        let (now, since) = (self.now, self.since);
        self.pending.remove(&node);
        self.in_flight += 1;
        self.begun.push_back(now);
        self.schedule(now + FENCE_DURATION, Timer::Fenced);
        self.schedule(now + BRAKE_WINDOW, Timer::Forget(node));
        let Some(replay_node) = self.nodes.get_mut(node as usize) else { return };
        (replay_node.fenced, replay_node.recent_until) = (true, now + BRAKE_WINDOW);
        if let Some(braked) = replay_node.braked.and_then(|at| self.result.actions.braked.get_mut(at)) {
            braked.fenced_later = true;
        }
        if now >= since {
            let cause = match &replay_node.record.verdict {
                Verdict::Failed(cause) => cause.clone(),
                Verdict::Unknown | Verdict::Healthy | Verdict::Degraded => Cause::Silent,
            };
            replay_node.fence = Some(self.result.actions.fences.len());
            self.result.keys.push((node, replay_node.incident));
            self.result.actions.fences.push(ReplayFence {
                node: replay_node.record.node.name.clone(),
                at: Wall(now.0),
                trouble_since: Wall(replay_node.incident_since.0),
                assumed: cause == Cause::Silent
                    && replay_node.observers.iter().any(|observer| observer.assumed),
                cause,
                really: replay_node.cut,
                back_after: None,
            });
        }
        self.update_expected(node);
        self.recount(node);
    }
}
