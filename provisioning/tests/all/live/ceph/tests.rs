//! A cluster takes a quarter of a minute to start, so each test tries several things.

use super::*;
use crate::done;
use provisioning::{ChangeStage, DesiredState, Provider, ProviderError};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;
use test_support::wait::until_every;
use vocabulary::{Confirmation, Permit, Refusal};

#[track_caller]
fn assert_shows(value: &impl std::fmt::Debug, parts: &[&str]) {
    let shown = format!("{value:?}");
    assert!(parts.iter().all(|part| shown.contains(part)), "{shown} lacks one of {parts:?}");
}

fn too_old(ours: u64, newest: u64) -> Outcome {
    Outcome::Refused(Refusal::TokenTooOld { ours: LogIndex(ours), newest: LogIndex(newest) })
}

fn desired(action: &Action, node: &str) -> DesiredState {
    DesiredState::new(action, Some(node)).unwrap()
}

async fn stage(site: &Site, action: &Action, node: &str) -> ChangeStage {
    site.provider().look(&desired(action, node), Instant::now() + PATIENCE).await.unwrap().stage
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let look = async || condition().then_some(()).ok_or(what);
    until_every(Duration::from_millis(200), PATIENCE, look).await.unwrap();
}

/// The number of placement groups that have an object of the barrier, according to the monitor.
fn groups_written(site: &Site, pool: &str) -> String {
    site.sh(&format!(
        r"rados -p {pool} ls | sed -n 's/^ha-barrier/osd map {pool} &/p' | ceph | grep -o '([0-9]*\.[0-9a-f]*)' | sort -u | wc -l"
    ))
}

#[tokio::test]
#[ignore = "make test-ceph"]
async fn a_fence_stops_a_writer_until_the_node_is_released() {
    let site = Site::start("PGS=12 MANAGER=1");
    site.sh("rbd create vols/b --size 8M");
    let (mut writer, node) = (site.writing(N1, "a"), format!("{N1},2001:db8::11"));

    // Both volumes at once, the newer token first.
    let (b, a) = tokio::join!(site.run(revoke("b"), &node, 11), site.run(revoke("a"), &node, 10));
    let proven_at = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos();
    assert_eq!(
        done(a),
        format!("{N1}, 2001:db8::11 blocklisted; write barrier passed in 12 placement groups")
    );
    done(b);
    let last_write: u128 = name(writer.line().strip_prefix("refused ").unwrap());
    assert!((1..proven_at).contains(&last_write), "a write was accepted after the proof");
    assert_eq!(site.writer(N1, "a").line(), "refused 0", "a new client at the same address");
    assert!(site.is_listed("[2001:db8::11]"));
    assert_eq!(groups_written(&site, "vols"), "12");

    done(site.run(attach("a"), N2, 12).await);
    let mut spare = site.writing(N2, "a");
    assert_eq!(site.run(revoke("a"), &node, 10).await, too_old(10, 12));
    assert_eq!(site.run(unblock(), &node, 9).await, too_old(9, 11));
    assert_eq!(site.writer(N1, "b").line(), "refused 0");

    done(site.run(unblock(), &node, 13).await);
    assert_eq!(site.run(revoke("b"), &node, 11).await, too_old(11, 13));
    assert!(!site.is_listed(N1) && !site.is_listed("[2001:db8::11]"));
    drop(site.writing(N1, "b"));
    drop(spare.child.stdin.take());
    assert_eq!(spare.line(), "closed");

    // Somebody else's entry is no proof, although an older barrier is recorded.
    site.sh(&format!("ceph osd blocklist add {N1} 315360000"));
    assert_eq!(stage(&site, &revoke("b"), N1).await, ChangeStage::NotYet);
    // Ceph does not prolong an entry, and its default is an hour.
    site.sh(&format!("ceph osd blocklist add {N2}; ceph osd pool set vols pg_num 21"));
    until("the groups are not split", || site.sh("ceph osd pool ls detail").contains(" pg_num 21 ")).await;
    assert!(done(site.run(revoke("a"), N2, 14).await).contains("21 placement groups"));
    assert_eq!(groups_written(&site, "vols"), "21");
    let until: jiff::Timestamp = name(&site.sh(&format!("ceph osd blocklist ls | sed -n 's|^{N2}:0/0 ||p'")));
    assert!(until.duration_since(jiff::Timestamp::now()).as_hours() > 9 * 365 * 24, "{until}");
}

#[tokio::test]
#[ignore = "make test-ceph"]
async fn a_lost_entry_is_found_and_put_back_while_the_spare_writes() {
    let site = Site::start("");
    site.sh("ceph osd pool create data 4
        ceph auth caps client.ha mon 'profile rbd, allow command \"osd blocklist\"' osd 'profile rbd pool=vols, profile rbd pool=data'
        rbd create vols/split --size 8M --data-pool data
        rbd create vols/b --size 8M");
    done(site.run(revoke("a"), N1, 1).await);
    done(site.run(revoke("split"), N1, 2).await);
    done(site.run(attach("a"), N2, 3).await);
    let mut spare = site.writing(N2, "a");
    assert_eq!(site.check_entry(N1).await, Finding::Fine);

    // The revoked image is gone by now, and so are the barrier's objects in its pool.
    site.sh("rbd rm --no-progress vols/split; rados -p data ls | grep ^ha-barrier | xargs rados -p data rm");
    site.sh("ceph osd blocklist clear");
    assert_eq!(site.check_entry(N1).await, Finding::Absent(format!("{N1} is not blocklisted")));
    let mut writer = site.writing(N1, "b");

    assert_eq!(done(site.run(block(), N1, 4).await), format!("{N1} blocklisted"));
    let put_back_at = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos();
    let last_write: u128 = name(writer.line().strip_prefix("refused ").unwrap());
    assert!((1..put_back_at).contains(&last_write), "a write was accepted after the entry was back");
    assert_eq!(groups_written(&site, "data"), "4");
    assert_eq!(site.check_entry(N1).await, Finding::Fine);
    assert_eq!(stage(&site, &attach("a"), N2).await, ChangeStage::Reached);

    // An administrator's short entry stays as it is, and is replaced once it has expired.
    let entry = || site.sh(&format!("ceph osd blocklist ls | grep ^{N1}:0/0"));
    site.sh(&format!("ceph osd blocklist rm {N1}; ceph osd blocklist add {N1} 20"));
    let short = entry();
    done(site.run(block(), N1, 5).await);
    assert_eq!(entry(), short);
    until("the entry does not expire", || !site.is_listed(N1)).await;
    assert_shows(&site.check_entry(N1).await, &["Absent"]);
    done(site.run(block(), N1, 6).await);
    assert_eq!(site.writer(N1, "b").line(), "refused 0");

    // Neither change can undo a newer one (R8).
    assert_eq!(site.run(unblock(), N1, 5).await, too_old(5, 6));
    done(site.run(unblock(), N1, 7).await);
    assert_eq!(site.run(block(), N1, 6).await, too_old(6, 7));
    assert!(!site.is_listed(N1));
    assert_shows(&site.run(block(), MEMBER, 8).await, &["Refused", "would block itself"]);

    drop(spare.child.stdin.take());
    assert_eq!(spare.line(), "closed");
}

struct Lease(AtomicBool);

impl Permit for Lease {
    fn check(&self) -> Result<(), Refusal> {
        if self.0.load(Ordering::SeqCst) { Ok(()) } else { Err(Refusal::LeaseEnded) }
    }

    fn token(&self) -> LogIndex {
        LogIndex(1)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-ceph"]
async fn the_barrier_waits_for_a_frozen_osd_of_the_data_pool_and_leaves_nothing_to_send() {
    let site = Site::start("OSDS=2");
    site.sh("ceph <<< 'osd crush add-bucket other root
            osd crush set osd.1 1 root=other
            osd crush rule create-replicated other other osd
            osd pool create data 4 4 replicated other'
        rbd create vols/split --size 8M --data-pool data");
    assert_shows(&site.check("split", N1, N2).await, &["Faulty", "client.ha may not write to pool data"]);
    site.sh("ceph auth caps client.ha mon 'profile rbd, allow command \"osd blocklist\"' \
                 osd 'profile rbd pool=vols, profile rbd pool=data'
             rados -p data ls; rados -p vols ls; kill -STOP $(< run/osd.1.pid)");

    let (provider, revoked) = (site.provider(), desired(&revoke("split"), N1));
    let lease = std::sync::Arc::new(Lease(AtomicBool::new(true)));
    let permit = lease.clone();
    let act = tokio::spawn(async move {
        provider.act(&revoked, LogIndex(1), &*permit, Instant::now() + PATIENCE).await
    });
    let objects = || site.sh("rados -p vols ls").matches("ha-barrier").count();
    until("the barrier has not begun", || objects() == 8).await;
    assert!(site.is_listed(N1));
    assert_eq!(stage(&site, &revoke("split"), N1).await, ChangeStage::NotYet);
    assert!(!act.is_finished());

    // The lease ends while the member is cut off. A socket that is left would go on retransmitting.
    let sockets = |state: &str| site.sh(&format!("{} ss -Htn state {state}", site.on(MEMBER)));
    assert_ne!(sockets("established"), "");
    site.sh(&format!("ip link set {MEMBER} nomaster"));
    lease.0.store(false, Ordering::SeqCst);
    assert!(matches!(act.await.unwrap(), Err(ProviderError::NoAnswer { .. })));
    until("ha-ceph still runs", || sockets("established").is_empty()).await;
    assert_eq!(sockets("fin-wait-1"), "");

    site.sh(&format!("ip link set {MEMBER} master br0; kill -CONT $(< run/osd.1.pid)"));
    assert!(done(site.run(revoke("split"), N1, 2).await).contains("12 placement groups"));
    assert_eq!(groups_written(&site, "data"), "4");
}

#[tokio::test]
#[ignore = "make test-ceph"]
async fn other_pools_do_not_matter_unless_one_is_a_cache_tier_of_ours() {
    let site = Site::start("");
    site.sh("ceph <<< 'osd pool create other 1
            osd pool create cache 1
            osd tier add other cache'");
    assert_eq!(site.check("a", N1, N2).await, Finding::Fine);
    assert!(done(site.run(revoke("a"), "10.99.0.99", 1).await).contains(" 8 placement groups"));

    site.sh("ceph osd tier remove other cache; ceph osd tier add vols cache");
    assert_shows(&site.check("a", N1, N2).await, &["Faulty", "pool vols has a cache tier"]);
}

#[tokio::test]
#[ignore = "make test-ceph"]
async fn snapshots_are_kept_and_restored_only_while_nobody_writes() {
    let site = Site::start("");
    let content = |image: &str| site.sh(&format!("rbd export --no-progress vols/{image} - | md5sum"));
    let snapshots = || site.sh("rbd snap ls vols/a | awk 'NR > 1 { print $2 }' | xargs");
    site.sh("rbd snap create vols/a@mine");
    done(site.run(attach("a"), N1, 1).await);
    let mut writer = site.writing(N1, "a");
    for number in 2..=4 {
        done(site.run(snapshot("a", &format!("ha-b{number}")), N1, number).await);
    }
    for action in [snapshot("a", "ha-f1"), restore("a", "ha-b3"), attach("a")] {
        assert_shows(&site.run(action, N2, 5).await, &["Refused(HeldByOther", N1]);
    }

    // A planned move: no fence.
    drop(writer.child.stdin.take());
    assert_eq!(writer.line(), "closed", "it wrote through the backups");
    done(site.run(snapshot("a", "ha-f1"), N2, 6).await);
    assert_eq!(snapshots(), "mine ha-b3 ha-b4 ha-f1");
    done(site.run(attach("a"), N2, 7).await);

    // A restore in place: the fenced node gets its volume back.
    let mut writer = site.writing(N2, "a");
    done(site.run(revoke("a"), N2, 8).await);
    assert!(writer.line().starts_with("refused"));
    assert_shows(&site.run(restore("a", "ha-b2"), N2, 9).await, &["Refused", "no snapshot ha-b2"]);
    assert_ne!(content("a"), content("a@ha-b3"));
    for _ in 0..2 {
        assert_eq!(done(site.run(restore("a", "ha-b3"), N2, 9).await), "as in ha-b3");
    }
    assert_eq!(content("a"), content("a@ha-b3"));
    done(site.run(attach("a"), N2, 10).await);
    drop(site.writing(N2, "a"));
    let written = content("a");
    assert_ne!(written, content("a@ha-b3"));
    assert_eq!(site.run(restore("a", "ha-b3"), N2, 9).await, too_old(9, 10));
    assert_eq!(content("a"), written);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-ceph"]
async fn a_backup_that_was_killed_does_not_hold_up_the_failover() {
    let site = Site::start("");
    let mut writer = site.writing(N1, "a");
    // The backup waits for the lock of a node that hangs. The writer is the only child of `timeout`.
    let writer_id = site.sh(&format!("cat /proc/{0}/task/{0}/children", writer.child.id()));
    site.sh(&format!("kill -STOP {writer_id}"));
    let (provider, backup) = (site.provider(), desired(&snapshot("a", "ha-b1"), N1));
    let act = tokio::spawn(async move {
        provider.act(&backup, LogIndex(1), &AlwaysPermit, Instant::now() + PATIENCE).await
    });
    let watches = || site.sh("rbd status vols/a").contains(&format!("={MEMBER}:"));
    until("the backup has not opened the image", watches).await;
    act.abort();
    assert!(act.await.unwrap_err().is_cancelled());

    done(site.run(revoke("a"), N1, 2).await);
    assert!(watches(), "the proof was made beside our own watcher");
    done(site.run(attach("a"), N2, 3).await);
    assert!(site.sh("ceph osd blocklist ls").contains(&format!("{MEMBER}:0/")) && !site.is_listed(MEMBER));
    drop(site.writing(N2, "a"));
    site.sh(&format!("kill -CONT {writer_id}"));
    assert!(writer.line().starts_with("refused"));
}

#[tokio::test]
#[ignore = "make test-ceph"]
async fn the_pages_accounts_suffice_and_a_check_finds_each_mistake() {
    let site = Site::start("");
    let page = include_str!("../../../../../docs/devices/ceph.md");
    let commands =
        page.lines().filter_map(|it| it.strip_prefix("$ ")).filter(|it| it.starts_with("ceph auth"));
    let commands = Vec::from_iter(commands);
    // Ceph prints the key of an account that exists only if its rights are the same. So all tests run with the page's rights.
    assert_eq!(
        Vec::from_iter(commands.iter().map(|it| site.sh(it))),
        [site.sh("cat ha.key"), site.sh("cat ha-node.key")]
    );

    let mut writer = site.writing(N1, "a");
    let state = || site.sh("ceph osd blocklist ls; rados -p vols ls | grep -v ^rbd_data | sort");
    let before = state();
    assert_eq!(site.check("a", N1, N2).await, Finding::Fine);
    assert_eq!(
        check_with(&site.provider_with("10.99.0.1:6789", ["ha", "ha-node"]), "a", N1, N2).await,
        Finding::Fine
    );
    assert_eq!(state(), before);

    assert_shows(&site.check("none", N1, N2).await, &["Absent", "no image vols/none"]);
    assert_shows(&site.check("a", N1, MEMBER).await, &["Faulty", "would block it too"]);
    assert_shows(&site.run(revoke("a"), MEMBER, 1).await, &["Refused", "would block itself"]);
    site.sh("rbd create vols/journal --size 8M --image-feature exclusive-lock,journaling");
    assert_shows(&site.check("journal", N1, N2).await, &["Faulty", "journaling"]);
    for (keys, user) in [(["ha-node"; 2], "client.ha;"), (["ha"; 2], "client.ha-node;")] {
        assert_shows(
            &check_with(&site.provider_with("10.99.0.1", keys), "a", N1, N2).await,
            &["Faulty", "rejects", user],
        );
    }

    // A wrong address: the node writes on, and the fence is no proof.
    assert_shows(&site.check("a", "10.99.0.99", N2).await, &["Faulty", "10.99.0.11 uses the image"]);
    let outcome = site.run(revoke("a"), "10.99.0.99", 2).await;
    assert!(matches!(&outcome, Outcome::Done(Confirmation::Asked(it)) if it.contains(N1)), "{outcome:?}");
    assert_shows(&site.check("a", "10.99.0.99", N2).await, &["Faulty", "10.99.0.99 of n1 is blocklisted"]);
    // The lock still shows it when the watch has gone.
    drop(writer.child.stdin.take());
    assert_eq!(writer.line(), "closed");
    let killed = site.writing(N1, "a");
    site.sh(&format!("kill -KILL $(cat /proc/{0}/task/{0}/children)", killed.child.id()));
    until("the watch does not expire", || site.sh("rbd status vols/a").contains("none")).await;
    assert_eq!(stage(&site, &revoke("a"), "10.99.0.99").await, ChangeStage::Unprovable);

    site.sh("ceph osd blocklist range add 10.99.0.12/31");
    assert_shows(&site.run(attach("a"), N2, 3).await, &["Refused", "range rm 10.99.0.12/31"]);
    site.sh("ceph osd blocklist range rm 10.99.0.12/31; ceph auth caps client.ha-node mon 'profile rbd' osd 'profile rbd-read-only'");
    assert_shows(&site.check("a", N1, N2).await, &["Faulty", "client.ha-node may not write"]);
    site.sh("ceph auth caps client.ha mon 'profile rbd' osd 'profile rbd pool=vols'");
    assert_shows(&site.check("a", N1, N2).await, &["Faulty", "client.ha may not run `osd blocklist add`"]);
    site.sh(&format!("ceph osd blocklist add {MEMBER}"));
    assert_shows(
        &site.check("a", N1, N2).await,
        &["Faulty", "this member's address 10.99.0.2 is blocklisted"],
    );
}
