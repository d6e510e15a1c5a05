//! Rows of the contract for R5: a change that was given up never arrives later. `boot` and `shared` send no change, and fence
//! agents are tested in `fencing`.

use super::*;
use test_support::outage::{OutagePermit, rows};
use test_support::wait::process_ends;

fn check_lost(face: DeviceKind) {
    let (_, action) = cases().into_iter().find(|(of, _)| *of == face).unwrap();
    rows(async |member| {
        let device = Device::start(face, Script::Obey).await;
        let (backend, outage) = (backend(&device), OutagePermit::default());
        let desired = DesiredState::new(&action, Some(known_as(face, &action))).unwrap();
        outage.lose(member, backend.act(&desired, LogIndex(7), &outage, Instant::now() + PATIENCE)).await;
        // The device has dealt with whatever arrived before this.
        backend.look(&desired, Instant::now() + PATIENCE).await.unwrap();
        assert_eq!(device.changes(), 0, "{member:?}");
        assert!(is_done(&run(&device, &action, 7, &AlwaysPermit, PATIENCE).await), "{member:?}");
        assert_eq!(device.changes(), 1, "{member:?}");
    });
}

#[test]
fn at_the_rack() {
    check_lost(DeviceKind::Rack);
}

#[test]
fn at_a_storage_host() {
    check_lost(DeviceKind::Iscsi);
}

#[test]
fn at_a_switch() {
    check_lost(DeviceKind::Ovsdb);
}

#[test]
fn at_a_switch_behind_ssh() {
    check_lost(DeviceKind::Netconf);
}

#[test]
fn at_a_cloud() {
    check_lost(CLOUD);
}

/// Holds until the program has started its child. Then it ends, or it blocks this thread as if the member were frozen.
struct UntilStarted<'a> {
    device: &'a Device,
    freezes: bool,
}

impl Permit for UntilStarted<'_> {
    fn check(&self) -> Result<(), Refusal> {
        match (self.device.child(), self.freezes) {
            (Some(_), false) => return Err(Refusal::LeaseEnded),
            (Some(child), true) => await_end(child),
            (None, _) => {}
        }
        Ok(())
    }

    fn token(&self) -> LogIndex {
        LogIndex(7)
    }
}

fn await_end(pid: u32) {
    assert!(process_ends(pid, PATIENCE), "the program's child still runs, and could send");
}

#[tokio::test]
async fn a_program_and_its_children_die_when_the_lease_ends_or_the_member_freezes() {
    for (freezes, why) in [(false, "lease expired"), (true, "this member stalled")] {
        let device = Device::start(DeviceKind::Exec, Script::HangOnChange).await;
        let (desired, permit) = (
            DesiredState::new(&actions()[0], Some(INITIATOR)).unwrap(),
            UntilStarted { device: &device, freezes },
        );
        let error = backend(&device)
            .act(&desired, LogIndex(7), &permit, Instant::now() + PATIENCE)
            .await
            .unwrap_err();
        assert!(matches!(error, provisioning::ProviderError::NoAnswer { .. }), "{error}");
        assert!(vocabulary::causes(&error).contains(why), "{error:?}");
        await_end(device.child().unwrap());
    }
}
