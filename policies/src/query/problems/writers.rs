//! Problems that could give a volume or an address two users: strays, one disk under two names, a copied server, and a lost blocklist
//! entry.

use super::{Advice, Impact, Problem, ProblemCode, ProblemContext, ProblemSubject, Remedy, Severity};
use crate::model::{Intent, Waiting};
use crate::planner::blocklist::blocked_nodes;
use crate::state::holders::claims::{Claimant, WantedClaim};
use crate::state::holders::strays::stray_parts;
use crate::state::{InstanceRecord, NodeRecord};
use vocabulary::{InstanceId, Strays};

impl ProblemContext<'_> {
    pub(super) fn writers_on(&self, record: &NodeRecord, reasons: &[Waiting], all: &mut Vec<Problem>) {
        all.extend(record.strays().filter_map(|(name, strays)| self.strays(record, name, strays)));
        all.extend(self.second_holder(record));
        all.extend(reasons.iter().filter_map(|it| self.lost_entry(record, it)));
    }

    fn strays(&self, found_on: &NodeRecord, name: &InstanceId, strays: &Strays) -> Option<Problem> {
        let (node, record) = (&found_on.node.name, self.state.instances.get(name)?);
        if self.state.will_adopt(node, name) || !found_on.is_trusted_with(record) {
            return None;
        }

        let mut text = format!("{node} does not hold it, but uses its {}", stray_parts(strays));
        if !strays.findings.is_empty() {
            text = format!("{text}: {}", strays.findings.join("; "));
        }
        let next = if found_on.awaits_holder_confirmed_off() && !found_on.has_heard_holder() {
            Advice::when(format!("once you have seen that {node} is off"), Remedy::ConfirmOff(node.clone()))
        } else {
            Advice::manual(format!("end that use on {node}; until then, {name} starts on no other node"))
        };
        let subject = ProblemSubject::Instance(name.clone());
        Some(Problem {
            node: Some(node.clone()),
            impact: Some(Impact::Unprotected),
            reason: found_on.strays_of(name),
            ..Problem::new(ProblemCode::Strays, Severity::Critical, subject, text).next(next)
        })
    }

    pub(super) fn refused_claim(&self, record: &InstanceRecord, wanted: &WantedClaim) -> Option<Problem> {
        let name = &record.instance.name;
        let (other, next) = match self.state.other_claimant(wanted)? {
            Claimant::Instance { instance, volume } => (
                format!("volume {} of {instance}", volume.volume),
                format!("correct the volume's `url`, or remove the volume from {name}"),
            ),
            Claimant::Leftover { node, volume } => (
                format!("volume {}, which {node} has not freed", volume.volume),
                format!(
                    "wait for the holder of {node} to free it; only if {node} is dead, run `hactl fence {node}`"
                ),
            ),
        };

        let text = format!(
            "volume {} of {name} is the same disk (WWID {}) as {other}",
            wanted.volume.volume, wanted.wwid
        );
        let subject = ProblemSubject::Instance(name.clone());
        Some(Problem {
            node: Some(record.node.clone()),
            impact: Some(Impact::Unprotected),
            ..Problem::new(ProblemCode::VolumeClaimed, Severity::Critical, subject, text)
                .next(Advice::manual(next))
        })
    }

    fn lost_entry(&self, record: &NodeRecord, reason: &Waiting) -> Option<Problem> {
        let Waiting::NotBlocklisted { node, provider } = reason else { return None };
        let mut text = format!("{reason:#}");
        let last_ended = record.blocks(provider).find(|it| it.end.is_some());
        text.extend(
            last_ended.and_then(Intent::trouble).map(|why| format!("; putting it back has failed: {why}")),
        );

        let next = format!(
            "hactl provider check {provider}; or cut the power of {node}, then hactl confirm-off {node}"
        );
        let left = blocked_nodes(self.state).find(|(_, it)| it.node.name == *node);
        let subject = ProblemSubject::Node(node.clone());
        Some(Problem {
            instance: left.map(|(instance, _)| instance.clone()),
            reason: Some(reason.clone()),
            ..Problem::new(ProblemCode::NotBlocklisted, Severity::Critical, subject, text)
                .next(Advice::manual(next))
        })
    }

    fn second_holder(&self, record: &NodeRecord) -> Option<Problem> {
        let name = record.has_second_holder().then_some(&record.node.name)?;
        let is_blocking = record.has_silent_holder() && self.state.may_hold_parts(record);
        let (severity, text, next) = if is_blocking {
            let text = "its holder is silent and may still have volumes; another machine reports as it, and gets no orders";
            let condition = "if the server was replaced, once you have seen that the old one is off";
            (Severity::Critical, text, Advice::when(condition, Remedy::ConfirmOff(name.clone())))
        } else {
            let next = format!(
                "stop ha-agent and ha-agent-hold on the copy, then give the real node a new key: hactl node join-code {name}"
            );
            (Severity::Warning, "the holders of two machines report as it", Advice::manual(next))
        };
        Some(
            Problem::new(ProblemCode::SecondHolder, severity, ProblemSubject::Node(name.clone()), text)
                .next(next),
        )
    }
}
