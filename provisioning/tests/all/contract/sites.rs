//! Rows of the contract for stand-alone sites: readings that look right while the old node still writes.

use super::*;
use provisioning::{Initiators, check_against};
use vocabulary::Confirmation;

fn isolations() -> impl Iterator<Item = (DeviceKind, Action)> {
    let isolates = |action: &Action| matches!(action, Action::Revoke { .. } | Action::ClosePort { .. });
    cases()
        .into_iter()
        .filter(move |(face, action)| !matches!(face, DeviceKind::Cloud(_)) && isolates(action))
}

#[tokio::test]
async fn what_a_device_cannot_prove_is_reported_beforehand_and_recorded_as_asked() {
    for (face, action) in isolations() {
        let [port, volume, ..] = checks();
        let object = match (face, &action) {
            // The emulated switch is the wire itself.
            (DeviceKind::Rack, Action::ClosePort { .. }) => continue,
            // Only another client leaves Ceph without a proof, and that is a fault: see `ceph.rs`.
            (DeviceKind::Ceph, _) => continue,
            (_, Action::ClosePort { .. }) => port,
            _ => volume,
        };
        let device = Device::start(face, Script::CannotProve).await;
        let finding = found(&device, &object, PATIENCE).await;
        let Finding::Unprovable(why) = finding else { panic!("{face:?} {object}: {finding:?}") };
        for asked in [1, 2] {
            let outcome = run(&device, &action, 7, &AlwaysPermit, PATIENCE).await;
            assert!(
                matches!(&outcome, Outcome::Done(Confirmation::Asked(it)) if it.ends_with(&why)),
                "{outcome:?}"
            );
            assert_eq!(device.changes(), asked, "{face:?} {action}");
        }
        assert!(face != DeviceKind::Exec || why.ends_with("(secret)"), "{why}");
    }
}

#[tokio::test]
async fn a_volume_held_under_another_name_is_reported_beforehand_and_never_reads_revoked() {
    for face in [DeviceKind::Rack, DeviceKind::Iscsi] {
        let device = Device::start(face, Script::Obey).await;
        let (backend, end) = (backend(&device), Instant::now() + PATIENCE);
        for (name, is_right) in [(INITIATOR, true), ("iqn.node1", false)] {
            let node = |node: &str, name: &str| (node.parse().unwrap(), name.to_owned());
            let described =
                Initiators { active: Some(node("n1", name)), spares: [node("s1", "iqn.s1")].into() };
            let finding = check_against(&backend, &volume_check(), &described.into(), end).await;
            assert!(
                matches!((&finding, is_right), (Finding::Fine, true) | (Finding::Faulty(_), false)),
                "{finding:?}"
            );
        }
        let outcome =
            carry_out(&backend, &effect(&actions()[0], 7), Some("iqn.node1"), &AlwaysPermit, end).await;
        assert!(matches!(outcome, Outcome::Refused(Refusal::HeldByOther(_))), "{outcome:?}");
        assert_eq!(device.changes(), 0);
    }
}

#[tokio::test]
async fn a_session_under_a_second_name_outlives_the_revoke_and_is_named() {
    for face in [DeviceKind::Rack, DeviceKind::Iscsi] {
        let outcome = in_vain(&Device::start(face, Script::SecondName).await, &actions()[0]).await;
        let Outcome::Unknown(UnknownReason::NotSeen { last, .. }) = &outcome else { panic!("{outcome:?}") };
        assert!(last.contains("iqn.firmware"), "{last}");
    }
}

#[tokio::test]
async fn an_isolation_with_nothing_to_do_leaves_its_token() {
    for (face, action) in isolations() {
        let device = Device::start(face, Script::Obey).await;
        for token in [7, 9, 9] {
            assert!(is_done(&run(&device, &action, token, &AlwaysPermit, PATIENCE).await), "{action}");
        }
        // This program does not tell `newest`; the manual's does, and is tested for it.
        assert_eq!(device.changes(), if face == DeviceKind::Exec { 1 } else { 2 }, "{face:?} {action}");
    }
}

#[tokio::test]
async fn a_lease_that_ends_between_parking_and_blocking_leaves_the_outcome_unknown() {
    let (device, lease) = (Device::start(DeviceKind::Ovsdb, Script::Obey).await, Lease(AtomicUsize::new(2)));
    let close = actions().remove(1);
    let wait = time_runs_out(|| device.looks_since() > 1);
    let (outcome, ()) = tokio::join!(run(&device, &close, 7, &lease, PATIENCE), wait);
    assert!(matches!(outcome, Outcome::Unknown(_)), "{outcome:?}");
}

#[tokio::test]
async fn a_program_is_found_in_a_relative_directory() {
    let device = Device::start(DeviceKind::Exec, Script::Obey).await;
    // By way of `src`, so that the same path leads nowhere from `/`.
    let up = "../".repeat(std::env::current_dir().unwrap().components().count());
    let programs = std::path::PathBuf::from(format!("src/{up}{}", device.programs().display()));
    let backend = backend_with_secret(
        &exec_kind(),
        b"",
        ClusterContext { programs: &programs, ..ClusterContext::placeholder() },
    )
    .unwrap();
    assert_eq!(check(&backend, &volume_check(), Instant::now() + PATIENCE).await, Finding::Fine);
}
