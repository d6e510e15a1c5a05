//! The contract of all providers, as one table, against a device that lies.
//!
//! What this is: what must come out when the device obeys, hangs, lies, refuses, has seen a newer token, or when the
//! lease ends; each row for each kind of change.
//! Why it exists: a new provider adds a device here and inherits every row.

mod advance_checks;
mod ceph;
mod clouds;
mod exec;
mod given_up;
mod sites;
mod switch;

use crate::device::cloud_variant::{CloudVariant, LIO};
use crate::device::{Device, DeviceKind, Script, cloud};
use crate::{AlwaysPermit, backend_with_secret, is_done};
use provisioning::{Backend, ChangeStage, ClusterContext, DesiredState, Provider, carry_out, check};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use vocabulary::{
    Action, BackupId, Boot, Check, CloudAccess, CloudInterface, CloudNode, CloudTrust, CloudUser,
    Confirmation, Deployment, Effect, Epoch, Finding, LogIndex, NodeId, Outcome, Permit, PlanId, ProviderId,
    ProviderKind, Refusal, Sealed, SnapshotName, SwitchPort, UnknownReason, Volume, VolumeId,
};

const CLOUD: DeviceKind = DeviceKind::Cloud(CloudVariant::Flamingo);
const INITIATOR: &str = "iqn.n1";

/// Long enough for a loaded machine, and shorter than any limit of our clients on one answer (15 s): what is waited for in vain ends
/// by its deadline.
const PATIENCE: Duration = Duration::from_secs(14);
/// What is left of a time that has nearly run out: enough for a last look.
const LAST_LOOK: Duration = Duration::from_millis(500);

/// A lease that ends after it was asked this often.
struct Lease(AtomicUsize);

impl Permit for Lease {
    fn check(&self) -> Result<(), Refusal> {
        let left = self.0.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
        left.map(|_| ()).map_err(|_| Refusal::LeaseEnded)
    }

    fn token(&self) -> vocabulary::LogIndex {
        vocabulary::LogIndex(7)
    }
}

/// Each kind of change that each provider can make.
fn cases() -> Vec<(DeviceKind, Action)> {
    let by =
        |face, can: fn(&Action) -> bool| actions().into_iter().filter(can).map(move |action| (face, action));
    let switches = |action: &Action| matches!(action, Action::ClosePort { .. } | Action::OpenPort { .. });
    let stores = |action: &Action| {
        matches!(action, Action::Revoke { .. } | Action::Snapshot { .. } | Action::Attach { .. })
    };
    let all = by(DeviceKind::Rack, |_| true)
        .chain(by(DeviceKind::Ovsdb, switches))
        .chain(by(DeviceKind::Netconf, switches))
        .chain(by(DeviceKind::Exec, |_| true));
    let all = all.chain(by(DeviceKind::Iscsi, stores)).chain(ceph::cases());
    let cloud = |variant| cloud_actions().into_iter().map(move |action| (DeviceKind::Cloud(variant), action));
    all.chain(CloudVariant::ALL.into_iter().flat_map(cloud)).collect()
}

/// Done, and claimed as proof exactly where the device gives one.
fn succeeded(device: &Device, action: &Action, outcome: &Outcome) -> bool {
    match is_unprovable(device.face(), action) {
        true => matches!(outcome, Outcome::Done(Confirmation::Asked(_))),
        false => is_done(outcome),
    }
}

fn is_unprovable(face: DeviceKind, action: &Action) -> bool {
    matches!((face, action), (DeviceKind::Cloud(variant), Action::Revoke { .. } | Action::ClosePort { .. }) if !variant.isolates())
}

/// A change in progress, on its own device.
struct ContractRun {
    device: Arc<Device>,
    action: Action,
    outcome: JoinHandle<Outcome>,
}

/// The cases in groups that run at the same time. All at once would use up [`PATIENCE`] on a loaded machine.
fn batches() -> Vec<Vec<(DeviceKind, Action)>> {
    cases().chunks(20).map(<[_]>::to_vec).collect()
}

/// Begins each of these changes.
async fn begin(batch: &[(DeviceKind, Action)], script: Script) -> Vec<ContractRun> {
    let mut rows = vec![];
    for (face, action) in batch.iter().cloned() {
        let device = Arc::new(Device::start(face, script).await);
        let (at, requested) = (Arc::clone(&device), action.clone());
        let outcome = tokio::spawn(async move { run(&at, &requested, 7, &AlwaysPermit, PATIENCE).await });
        rows.push(ContractRun { device, action, outcome });
    }
    rows
}

/// Once this is so, [`PATIENCE`] is nearly over: the clock is moved, for nobody has to wait for what never comes.
async fn time_runs_out(once: impl Fn() -> bool) {
    let end = Instant::now() + PATIENCE - LAST_LOOK;
    while !once() {
        assert!(Instant::now() < end, "the devices were not asked");
        tokio::task::yield_now().await;
    }
    tokio::time::pause();
    tokio::time::advance(end - Instant::now()).await;
    tokio::time::resume();
}

/// What comes of a change that is looked for in vain.
async fn in_vain(device: &Device, action: &Action) -> Outcome {
    let wait = time_runs_out(|| device.looks_since() > 1);
    tokio::join!(run(device, action, 7, &AlwaysPermit, PATIENCE), wait).0
}

/// The name by which the device knows the node.
fn known_as(face: DeviceKind, action: &Action) -> &'static str {
    match face {
        DeviceKind::Ceph if matches!(action, Action::Block { .. }) => crate::device::ceph::UNLISTED,
        DeviceKind::Ceph => crate::device::ceph::NODE,
        DeviceKind::Rack | DeviceKind::Ovsdb | DeviceKind::Exec | DeviceKind::Iscsi => INITIATOR,
        DeviceKind::Cloud(_) if matches!(action, Action::Revoke { .. }) => cloud::ACTIVE,
        DeviceKind::Cloud(_) if matches!(action, Action::Clean { .. }) => cloud::FENCED,
        DeviceKind::Cloud(_) => cloud::NODE,
        DeviceKind::Netconf => INITIATOR,
    }
}

fn cloud_kind(url: &str) -> ProviderKind {
    let user = CloudUser::ApplicationCredential { id: "credential".to_owned() };
    let (keystone, interface) = (format!("{url}/v3"), CloudInterface::Public);
    let cloud = CloudAccess { keystone, ca: None, region: None, interface, user };
    let instance_info = [("boot_iso".to_owned(), "http://images/{instance}.iso".to_owned())].into();
    let deployments = [("golden".to_owned(), Deployment { instance_info, user_data: None })].into();
    let trust = CloudTrust { volume_backends: [LIO.to_owned()].into(), port_unbinding: true };
    ProviderKind::Openstack { cloud, secret: Sealed("sealed:".to_owned()), deployments, trust }
}

fn cloud_actions() -> Vec<Action> {
    let (port, vif) = (cloud::NIC.to_owned(), cloud::LOOSE.to_owned());
    let (node, provider): (NodeId, ProviderId) = ("n1".parse().unwrap(), "cloud".parse().unwrap());
    let open = Action::AttachVif { node: node.clone(), provider: provider.clone(), port, vif };
    let mut actions = one_of_each("cloud", [cloud::HELD, cloud::FREE], cloud::NIC, open);
    actions.push(Action::Clean { node: node.clone(), provider: provider.clone() });
    actions.push(Action::Claim { node, provider });
    actions
}

fn exec_kind() -> ProviderKind {
    let settings = [("place".to_owned(), "hall 3".to_owned())].into();
    let secret = Some(Sealed("sealed:".to_owned()));
    ProviderKind::Exec { program: "device".parse().unwrap(), settings, secret }
}

fn iscsi_kind(url: &str, ca: Option<&str>) -> ProviderKind {
    let (ca, token) = (ca.map(str::to_owned), Sealed("sealed:".to_owned()));
    ProviderKind::Iscsi { url: url.to_owned(), ca, token }
}

fn actions() -> Vec<Action> {
    let open = Action::OpenPort {
        node: "n1".parse().unwrap(),
        provider: "rack".parse().unwrap(),
        port: "sw1/4".to_owned(),
        vlan: 100,
        tagged: [200, 300].into(),
        mac: Some("02:00:00:00:00:01".to_owned()),
    };
    one_of_each("rack", ["v1", "v2"], "sw1/3", open)
}

/// One of each kind of change, none of which is there yet at the device: n1 has the first volume and is behind the port. The
/// last is a backup of the volume that n1 has.
fn one_of_each(provider: &str, [held, free]: [&str; 2], port: &str, open: Action) -> Vec<Action> {
    let (node, provider): (NodeId, ProviderId) = ("n1".parse().unwrap(), provider.parse().unwrap());
    let (held, free): (VolumeId, VolumeId) = (held.parse().unwrap(), free.parse().unwrap());
    vec![
        Action::Revoke { node: node.clone(), provider: provider.clone(), volume: held.clone() },
        Action::ClosePort { node: node.clone(), provider: provider.clone(), port: port.to_owned() },
        Action::Attach { node: node.clone(), provider: provider.clone(), volume: free.clone(), index: 0 },
        open,
        Action::Snapshot {
            node: node.clone(),
            provider: provider.clone(),
            volume: free,
            name: SnapshotName::Failover(PlanId(7)),
            keep: 2,
        },
        Action::SetBoot {
            node: node.clone(),
            provider: provider.clone(),
            instance: "web".parse().unwrap(),
            image: "golden".to_owned(),
            epoch: Epoch(2),
        },
        Action::Snapshot { node, provider, volume: held, name: SnapshotName::Backup(BackupId(7)), keep: 2 },
    ]
}

fn effect(action: &Action, token: u64) -> Effect {
    Effect { token: LogIndex(token), plan: Some(PlanId(1)), action: action.clone() }
}

fn backend(device: &Device) -> Backend {
    let kind = match device.face() {
        DeviceKind::Rack => ProviderKind::Rack { url: device.url(), token: Sealed("sealed:".to_owned()) },
        DeviceKind::Ovsdb => ProviderKind::Ovsdb { url: device.url(), park_vlan: 4000, tls: None },
        DeviceKind::Netconf => crate::device::netconf::kind(device),
        DeviceKind::Exec => exec_kind(),
        DeviceKind::Iscsi => iscsi_kind(&device.url(), None),
        DeviceKind::Cloud(_) => cloud_kind(&device.url()),
        DeviceKind::Ceph => ceph::kind(&serde_json::json!({})),
    };
    backend_with_secret(&kind, b"token", ClusterContext { cluster: "c1", programs: &device.programs() })
        .unwrap()
}

async fn run(device: &Device, action: &Action, token: u64, permit: &dyn Permit, time: Duration) -> Outcome {
    let (effect, known_as) = (effect(action, token), known_as(device.face(), action));
    carry_out(&backend(device), &effect, Some(known_as), permit, Instant::now() + time).await
}

#[tokio::test]
async fn acting_twice_is_acting_once() {
    for (face, action) in cases() {
        let device = Device::start(face, Script::Obey).await;
        let outcome = run(&device, &action, 7, &AlwaysPermit, PATIENCE).await;
        assert!(succeeded(&device, &action, &outcome), "{face:?}, {action}: {outcome:?}");
        let outcome = run(&device, &action, 7, &AlwaysPermit, PATIENCE).await;
        assert!(succeeded(&device, &action, &outcome), "{face:?}, {action}: {outcome:?}");
        assert_eq!(device.changes(), 1, "{action}: the second time it was seen to be there");
    }
}

#[tokio::test]
async fn looking_changes_nothing() {
    for (face, action) in cases() {
        let device = Device::start(face, Script::Obey).await;
        let desired = DesiredState::new(&action, Some(known_as(face, &action))).unwrap();
        let state = backend(&device).look(&desired, Instant::now() + PATIENCE).await.unwrap();
        assert!(state.stage != ChangeStage::Reached, "{action}");
        assert_eq!(device.changes(), 0, "{action}");
    }
}

#[tokio::test]
async fn an_older_token_is_refused() {
    // A cloud's services take no tokens: what they compare is revisions, and who has a volume.
    for (face, action) in cases().into_iter().filter(|(face, _)| !matches!(face, DeviceKind::Cloud(_))) {
        let device = Device::start(face, Script::SeenToken(LogIndex(9))).await;
        let old = Refusal::TokenTooOld { ours: LogIndex(8), newest: LogIndex(9) };
        assert_eq!(
            run(&device, &action, 8, &AlwaysPermit, PATIENCE).await,
            Outcome::Refused(old),
            "{action}"
        );
        assert!(
            is_done(&run(&device, &action, 9, &AlwaysPermit, PATIENCE).await),
            "{action}: the same token passes"
        );
    }
}

#[tokio::test]
async fn a_device_that_hangs_after_the_request_leaves_the_outcome_unknown() {
    for batch in batches() {
        let rows = begin(&batch, Script::HangOnChange).await;
        time_runs_out(|| rows.iter().all(|row| row.device.changes() == 1)).await;
        for ContractRun { device, action, outcome } in rows {
            let outcome = outcome.await.unwrap();
            assert!(
                matches!(outcome, Outcome::Unknown(UnknownReason::NoAnswer { .. })),
                "{action}: {outcome:?}"
            );
            assert_eq!(device.changes(), 1, "{action}: it was asked");
        }
    }
}

#[tokio::test]
async fn a_change_whose_answer_was_lost_is_found_by_looking() {
    for (face, action) in cases() {
        let device = Device::start(face, Script::ObeyAndDropTheConnection).await;
        let mut outcome = run(&device, &action, 7, &AlwaysPermit, PATIENCE).await;
        if is_unprovable(face, &action) {
            // A reading that proves nothing cannot stand in for the answer: it takes the planner's next try.
            assert!(
                matches!(outcome, Outcome::Unknown(UnknownReason::NoAnswer { .. })),
                "{action}: {outcome:?}"
            );
            outcome = run(&device, &action, 7, &AlwaysPermit, PATIENCE).await;
        }
        assert!(succeeded(&device, &action, &outcome), "{face:?}, {action}: {outcome:?}");
        assert_eq!(device.changes(), 1, "{action}: nothing sends it again by itself");
    }
}

#[tokio::test]
async fn a_device_that_hangs_from_the_beginning_was_asked_to_change_nothing() {
    for batch in batches() {
        let rows = begin(&batch, Script::HangOnLook).await;
        time_runs_out(|| rows.iter().all(|row| row.device.looks() > 0)).await;
        for ContractRun { device, action, outcome } in rows {
            let outcome = outcome.await.unwrap();
            assert!(matches!(outcome, Outcome::Refused(Refusal::Unreachable(_))), "{action}: {outcome:?}");
            assert_eq!(device.changes(), 0, "{action}");
        }
    }
}

#[tokio::test]
async fn an_acknowledgement_is_no_proof() {
    for batch in batches() {
        let rows = begin(&batch, Script::Lie).await;
        // One look must have ended, and a look at a cloud is up to four requests.
        time_runs_out(|| rows.iter().all(|row| row.device.looks_since() > 4)).await;
        for ContractRun { action, outcome, .. } in rows {
            let outcome = outcome.await.unwrap();
            assert!(
                matches!(outcome, Outcome::Unknown(UnknownReason::NotSeen { .. })),
                "{action}: {outcome:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_change_that_takes_its_time_is_waited_for() {
    for batch in batches() {
        for ContractRun { device, action, outcome } in begin(&batch, Script::ObeyAfterLooks(5)).await {
            let outcome = outcome.await.unwrap();
            assert!(succeeded(&device, &action, &outcome), "{action}: {outcome:?}");
        }
    }
}

#[tokio::test]
async fn a_refusal_is_a_refusal_and_an_internal_error_is_unknown() {
    for batch in batches() {
        for ContractRun { action, outcome, .. } in begin(&batch, Script::Answer(403)).await {
            let outcome = outcome.await.unwrap();
            let is_no = |why: &Refusal| matches!(why, Refusal::DeviceRefused(_) | Refusal::NotAdmitted(_));
            assert!(matches!(&outcome, Outcome::Refused(why) if is_no(why)), "{action}: {outcome:?}");
        }
        let rows = begin(&batch, Script::Answer(500)).await;
        time_runs_out(|| rows.iter().all(|row| row.device.looks_since() > 1)).await;
        for ContractRun { action, outcome, .. } in rows {
            let outcome = outcome.await.unwrap();
            assert!(
                matches!(outcome, Outcome::Unknown(UnknownReason::NoAnswer { .. })),
                "{action}: {outcome:?}"
            );
        }
    }
}

#[tokio::test]
async fn the_lease_is_asked_at_the_start_and_right_before_sending() {
    for (face, action) in cases() {
        for asked in [0, 1] {
            let device = Device::start(face, Script::Obey).await;
            let lease = Lease(AtomicUsize::new(asked));
            let outcome = run(&device, &action, 7, &lease, PATIENCE).await;
            assert_eq!(outcome, Outcome::Refused(Refusal::LeaseEnded), "{action}");
            assert_eq!(device.changes(), 0, "{action}");
            assert_eq!(device.looks() == 0, asked == 0, "{action}: at the start not even a look");
        }
    }
}

#[tokio::test]
async fn nobody_at_the_address_means_that_nothing_happened() {
    // A cloud that is not there has no mood.
    for (face, action) in
        cases().into_iter().filter(|(face, _)| *face == CLOUD || !matches!(face, DeviceKind::Cloud(_)))
    {
        let device = Device::gone(face);
        let outcome = run(&device, &action, 7, &AlwaysPermit, PATIENCE).await;
        assert!(
            matches!(outcome, Outcome::Refused(Refusal::Unreachable(_) | Refusal::NotConfigured(_))),
            "{action}: {outcome:?}"
        );
    }
}

#[tokio::test]
async fn garbage_for_an_answer_proves_nothing() {
    for (face, action) in cases() {
        let device = Device::start(face, Script::Garbage).await;
        let outcome = run(&device, &action, 7, &AlwaysPermit, PATIENCE).await;
        assert!(matches!(outcome, Outcome::Refused(Refusal::Unreachable(_))), "{action}: {outcome:?}");
        assert_eq!(device.changes(), 0, "{action}: what cannot be read is not changed");
    }
}

#[tokio::test]
async fn a_volume_that_another_holds_is_neither_kept_nor_attached() {
    for face in [DeviceKind::Rack, DeviceKind::Iscsi] {
        let device = Device::start(face, Script::HeldByOther).await;
        for action in [actions().remove(2), actions().remove(4)] {
            let held = Refusal::HeldByOther("iqn.n9".to_owned());
            assert_eq!(
                run(&device, &action, 7, &AlwaysPermit, PATIENCE).await,
                Outcome::Refused(held),
                "{action}"
            );
        }
    }
}

#[tokio::test]
async fn a_backup_is_made_of_a_volume_that_somebody_has() {
    for face in [DeviceKind::Iscsi, CLOUD] {
        let device = Device::start(face, Script::HeldByOther).await;
        let backup = if face == CLOUD { cloud_actions() } else { actions() }.remove(6);
        // The storage host says itself whether it can.
        let outcome = run(&device, &backup, 7, &AlwaysPermit, PATIENCE).await;
        assert_eq!(is_done(&outcome), face == CLOUD, "{outcome:?}");
    }
    let recording = Device::start(DeviceKind::Exec, Script::Obey).await;
    let outcome = run(&recording, &actions().remove(6), 7, &AlwaysPermit, PATIENCE).await;
    assert!(is_done(&outcome), "{outcome:?}");
    let desired = r#""wish":{"want":"backup","volume":"v1","name":"ha-b7","keep":2}"#;
    assert!(
        recording.requests().contains(desired),
        "not the wish that a program knows that copies: {}",
        recording.requests()
    );
}

#[tokio::test]
async fn a_live_session_without_a_right_is_not_revoked() {
    for face in [DeviceKind::Rack, DeviceKind::Iscsi] {
        let device = Device::start(face, Script::KeepSessions).await;
        let outcome = in_vain(&device, &actions()[0]).await;
        assert!(matches!(outcome, Outcome::Unknown(UnknownReason::NotSeen { .. })), "{outcome:?}");
    }
}

/// One object of each kind.
fn checks() -> [Check; 5] {
    let provider = || "rack".parse::<ProviderId>().unwrap();
    [
        Check::Port(SwitchPort { provider: provider(), port: "sw1/3".to_owned() }),
        Check::Volume(Volume { provider: provider(), volume: "v1".parse().unwrap() }),
        Check::Boot(Boot { provider: provider(), image: "golden".to_owned() }),
        Check::Snapshot(Volume { provider: provider(), volume: "v1".parse().unwrap() }),
        Check::Backup(Volume { provider: provider(), volume: "v1".parse().unwrap() }),
    ]
}

async fn found(device: &Device, asked: &Check, time: Duration) -> Finding {
    check(&backend(device), asked, Instant::now() + time).await
}

#[test]
fn unusable_configuration_is_refused_and_the_token_is_never_shown() {
    let kind = |url: &str| ProviderKind::Rack { url: url.to_owned(), token: Sealed(String::new()) };
    for url in ["", "127.0.0.1:1", "https://127.0.0.1:1", "ftp://x", "unix:/x"] {
        assert!(backend_with_secret(&kind(url), b"token", ClusterContext::placeholder()).is_err(), "{url}");
    }
    let backend =
        backend_with_secret(&kind("http://127.0.0.1:1"), b"sesame", ClusterContext::placeholder()).unwrap();
    assert!(!format!("{backend:?}").contains("sesame"));
    let error =
        backend_with_secret(&kind("http://127.0.0.1:1"), &[0xff, 0xfe], ClusterContext::placeholder())
            .unwrap_err();
    assert!(error.to_string().contains("must be valid UTF-8"));
}

fn volume_check() -> Check {
    let [_, volume, _, _, _] = checks();
    volume
}
