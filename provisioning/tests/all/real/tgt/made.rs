//! Volumes that a member asks for, and volumes that go back to a snapshot.

use super::*;
use provisioning::Provider;
use vocabulary::{BOOT_AREA, Bytes};

fn make(volume: &str) -> Action {
    let Action::Snapshot { node, provider, .. } = snapshot(0) else { unreachable!("it is one") };
    Action::MakeVolume { node, provider, volume: volume.parse().unwrap(), size: Bytes(1 << 20) }
}

fn restore(failover: u64) -> Action {
    let Action::Snapshot { node, provider, volume, name, .. } = snapshot(failover) else {
        unreachable!("it is one")
    };
    Action::Restore { node, provider, volume, name }
}

#[tokio::test]
async fn a_new_volume_is_its_holders_alone_and_outlives_the_daemon() {
    let directory = TempDir::new().unwrap();
    let mut host = Host::start_with(&format!(
        "[new_volumes]\ndirectory = {:?}\ntarget_prefix = 'iqn.2026-01.new'\nportal = '127.0.0.1:3260'",
        directory.path()
    ));
    let file = directory.path().join("copy.img");
    assert_eq!(done(host.carry(&make("copy"), N1, 1).await), "copy");
    let login = host.backend().login(&"copy".parse().unwrap(), N1, Instant::now() + PATIENCE).await.unwrap();
    let vocabulary::StorageLogin::Iscsi(login) = login else { panic!("{login:?}") };
    assert_eq!(login.address, "iscsi://127.0.0.1:3260/iqn.2026-01.new:copy/1");
    assert_eq!(fs::metadata(&file).unwrap().len(), (1 << 20) + BOOT_AREA.0);
    fs::OpenOptions::new().write(true).open(&file).unwrap().write_all(b"data").unwrap();

    host.start_tgtd();
    host.start_daemon();
    done(host.carry(&make("copy"), N1, 2).await);
    assert_eq!(host.rights(), (vec![N1.to_owned()], vec!["n1".to_owned()]));
    let mut start = [0; 4];
    fs::File::open(&file).unwrap().read_exact(&mut start).unwrap();
    assert_eq!(&start, b"data");
    let taken = host.carry(&make("copy"), N2, 3).await;
    assert!(matches!(taken, Outcome::Refused(Refusal::HeldByOther(_))), "{taken:?}");
    let configured = host.carry(&make("v1"), N2, 4).await;
    assert!(matches!(configured, Outcome::Refused(_)), "{configured:?}");
}

#[tokio::test]
async fn a_service_gets_the_address_of_a_configured_volume_which_never_counts_as_created() {
    let host = Host::start_with("portal = '127.0.0.1:3261'");
    let login = host.backend().login(&"v1".parse().unwrap(), N1, Instant::now() + PATIENCE).await.unwrap();
    let vocabulary::StorageLogin::Iscsi(login) = login else { panic!("{login:?}") };
    assert_eq!(login.address, format!("iscsi://127.0.0.1:3261/{TARGET}/1"));
    done(host.carry(&attach(), N1, 1).await);
    let made = host.carry(&make("v1"), N1, 2).await;
    assert!(matches!(made, Outcome::Refused(_)), "{made:?}");
}

#[tokio::test]
async fn only_a_volume_that_nobody_has_is_restored() {
    let host = Host::start_with_snapshots_and("snapshot_restores = true");
    let first = || fs::read(host.path("v1.img")).unwrap()[0];
    done(host.carry(&snapshot(3), N2, 1).await);
    done(host.carry(&attach(), N1, 2).await);
    fs::write(host.path("v1.img"), [7; 1 << 20]).unwrap();
    let held = host.carry(&restore(3), N2, 3).await;
    assert!(matches!(held, Outcome::Refused(Refusal::HeldByOther(_))), "{held:?}");
    done(host.carry(&revoke(), N1, 5).await);
    for refused in [host.carry(&restore(3), N2, 4).await, host.carry(&restore(9), N2, 6).await] {
        assert!(matches!(refused, Outcome::Refused(_)), "{refused:?}");
    }
    assert_eq!(first(), 7);
    done(host.carry(&restore(3), N2, 7).await);
    assert_eq!((first(), host.snapshots()), (0, vec!["ha-f3".to_owned()]));
}
