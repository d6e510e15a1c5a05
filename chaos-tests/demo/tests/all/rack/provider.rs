//! The product's `rack` provider against the rack itself: the two ends of one interface.

use super::*;
use demo::rack::fault::DeviceFaultMode;
use demo::rack::{JournalEvent, Rack, RackSpec};
use policies::{
    Action, Confirmation, Effect, Epoch, LogIndex, Outcome, Permit, PlanId, Refusal, SnapshotName,
    UnknownReason,
};
use provisioning::storage::protocol::VolumeChange;
use provisioning::{Backend, ClusterContext, carry_out};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

struct AlwaysPermit;

impl Permit for AlwaysPermit {
    fn check(&self) -> Result<(), Refusal> {
        Ok(())
    }

    fn token(&self) -> policies::LogIndex {
        policies::LogIndex(7)
    }
}

fn revoke(number: usize) -> Action {
    Action::Revoke { node: node(number), provider: "rack".parse().unwrap(), volume: volume(1) }
}

fn attach(number: usize) -> Action {
    Action::Attach { node: node(number), provider: "rack".parse().unwrap(), volume: volume(1), index: 0 }
}

fn snapshot() -> Action {
    let (provider, name) = ("rack".parse().unwrap(), SnapshotName::Failover(PlanId(1)));
    Action::Snapshot { node: node(2), provider, volume: volume(1), name, keep: 2 }
}

fn close(number: usize) -> Action {
    let port = format!("sw-a/{number}");
    Action::ClosePort { node: node(number), provider: "rack".parse().unwrap(), port }
}

fn open(number: usize) -> Action {
    let (port, mac) = (format!("sw-a/{number}"), Some("02:00:00:0a:00:01".to_owned()));
    Action::OpenPort {
        node: node(number),
        provider: "rack".parse().unwrap(),
        port,
        vlan: 100,
        tagged: BTreeSet::new(),
        mac,
    }
}

fn boot(number: usize, epoch: u64) -> Action {
    Action::SetBoot {
        node: node(number),
        provider: "rack".parse().unwrap(),
        instance: "web-1".parse().unwrap(),
        image: "golden-1".to_owned(),
        epoch: Epoch(epoch),
    }
}

async fn run(rack: &Rack, action: Action, token: u64, time: Duration) -> Outcome {
    let documents = rack.description().inventory().unwrap();
    let policies::ProviderKind::Rack { token: secret, .. } = &documents.providers[0].kind else { panic!() };
    let backend = Backend::new(
        &documents.providers[0].kind,
        &|_| Ok(secret.0.as_bytes().to_vec().into()),
        ClusterContext::placeholder(),
    )
    .unwrap();
    let initiator = rack.description().machine(action.node()).unwrap().initiator.clone();
    let effect = Effect { token: LogIndex(token), plan: Some(PlanId(1)), action };
    carry_out(&backend, &effect, Some(&initiator), &AlwaysPermit, Instant::now() + time).await
}

async fn done(rack: &Rack, action: Action, token: u64) {
    let outcome = run(rack, action.clone(), token, PATIENCE).await;
    assert!(matches!(outcome, Outcome::Done(Confirmation::ReadBack(_))), "{action}: {outcome:?}");
}

#[tokio::test]
async fn a_takeover_step_by_step_and_every_late_step_refused() {
    let (rack, _dir) = start(&spec(2, 1)).await;
    let held = run(&rack, attach(2), 5, PATIENCE).await;
    assert!(matches!(held, Outcome::Refused(Refusal::HeldByOther(_))), "{held:?}");
    let held = run(&rack, snapshot(), 5, PATIENCE).await;
    assert!(matches!(held, Outcome::Refused(Refusal::HeldByOther(_))), "{held:?}");
    let steps = [revoke(1), close(1), snapshot(), attach(2), open(2), boot(2, 2)];
    for (token, step) in (10..).zip(&steps) {
        done(&rack, step.clone(), token).await;
        done(&rack, step.clone(), token).await;
    }
    let status = rack.status();
    assert_eq!(status.volumes[&volume(1)].holders, ["iqn.2026-01.rack:node-2"]);
    assert!(status.volumes[&volume(1)].sessions.is_empty());
    assert_eq!(status.machines[&node(2)].boots.as_ref().unwrap().epoch, Epoch(2));
    assert_eq!(status.machines[&node(1)].boots, None);

    let old = |newest| Outcome::Refused(Refusal::TokenTooOld { ours: LogIndex(9), newest: LogIndex(newest) });
    assert_eq!(run(&rack, revoke(2), 9, PATIENCE).await, old(13));
    assert_eq!(run(&rack, attach(1), 9, PATIENCE).await, old(13));
    assert_eq!(run(&rack, open(1), 9, PATIENCE).await, old(11));
    assert_eq!(run(&rack, close(2), 9, PATIENCE).await, old(14));
    assert_eq!(run(&rack, boot(2, 1), 9, PATIENCE).await, old(15));

    let reaches = |open| JournalEvent::Reach {
        volume: volume(1),
        initiator: initiator(if open { 2 } else { 1 }),
        open,
    };
    let carried_out = rack.journal().changes.into_iter().map(|noted| noted.change);
    let carried_out: Vec<(u64, JournalEvent)> =
        carried_out.filter_map(|change| Some((token(&change)?, change))).collect();
    let tokens: Vec<u64> = carried_out.iter().map(|(token, _)| *token).collect();
    assert_eq!(tokens, [10, 11, 12, 13, 14, 15], "what was refused, or was so already, is not in it");
    let changes: Vec<JournalEvent> = rack.journal().changes.into_iter().map(|noted| noted.change).collect();
    for reach in [reaches(false), reaches(true)] {
        assert_eq!(changes.iter().filter(|change| **change == reach).count(), 1, "{reach:?}");
    }
    rack.stop().await;
}

fn initiator(number: usize) -> String {
    format!("iqn.2026-01.rack:node-{number}")
}

fn token(change: &JournalEvent) -> Option<u64> {
    let token = match change {
        JournalEvent::Volume { change: VolumeChange::Attach { token, .. }, .. }
        | JournalEvent::Volume { change: VolumeChange::Revoke { token, .. }, .. } => token,
        JournalEvent::Snapshot { change, .. } => &change.token,
        JournalEvent::Port { change, .. } => &change.token,
        JournalEvent::Boot { change, .. } => &change.token,
        JournalEvent::Power { .. }
        | JournalEvent::Commanded { .. }
        | JournalEvent::Asked { .. }
        | JournalEvent::ReportedPower { .. }
        | JournalEvent::Reach { .. } => {
            return None;
        }
    };
    (token.0 > 0).then_some(token.0)
}

#[tokio::test]
async fn hanging_lying_and_refusing_devices_are_detected() {
    let (rack, _dir) = start(&RackSpec { exclusive_volumes: false, ..spec(2, 1) }).await;
    let short = Duration::from_millis(300);
    for step in [revoke(1), close(1), snapshot(), attach(2), open(2), boot(2, 2)] {
        rack.set_device_fault_mode(DeviceFaultMode::Hang);
        let outcome = run(&rack, step.clone(), 10, short).await;
        assert!(matches!(outcome, Outcome::Unknown(UnknownReason::NoAnswer { .. })), "{step}: {outcome:?}");
        rack.set_device_fault_mode(DeviceFaultMode::Lie);
        let outcome = run(&rack, step.clone(), 10, short).await;
        assert!(matches!(outcome, Outcome::Unknown(UnknownReason::NotSeen { .. })), "{step}: {outcome:?}");
        rack.set_device_fault_mode(DeviceFaultMode::Refuse);
        let outcome = run(&rack, step.clone(), 10, PATIENCE).await;
        assert!(matches!(outcome, Outcome::Refused(Refusal::DeviceRefused(_))), "{step}: {outcome:?}");
    }
    // The workload of node 1 is logged in: without its sessions dropped, nothing is revoked.
    eventually("a session", async || !rack.status().volumes[&volume(1)].sessions.is_empty()).await;
    rack.set_device_fault_mode(DeviceFaultMode::KeepSessions);
    let outcome = run(&rack, revoke(1), 10, short).await;
    assert!(matches!(outcome, Outcome::Unknown(UnknownReason::NotSeen { .. })), "{outcome:?}");
    let cut = JournalEvent::Reach { volume: volume(1), initiator: initiator(1), open: false };
    let is_cut = || rack.journal().changes.iter().any(|noted| noted.change == cut);
    assert!(!is_cut(), "it has no right, but it has its session");
    rack.set_device_fault_mode(DeviceFaultMode::Ok);
    done(&rack, revoke(1), 10).await;
    assert!(is_cut());
    rack.stop().await;
}
