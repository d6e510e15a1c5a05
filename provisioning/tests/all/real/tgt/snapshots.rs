//! Snapshots and backups, which `ha-storage` makes with the site's `snapshot_program`.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_made_of_a_volume_that_nobody_has_and_old_ones_of_ours_go() {
    let host = Host::start_with_snapshots();
    fs::write(host.path("v1.img@nightly"), "must be unique").unwrap();
    let (mut old, mut new, mut token) = ("n1", "n2", 10);
    done(host.carry(&attach(), N1, 1).await);
    for failover in [3, 9, 12] {
        let mut writer = host.writer(old);
        assert_eq!(writer.line(), "1");
        let held = host.carry(&snapshot(failover), N2, token).await;
        assert_eq!(held, Outcome::Refused(Refusal::HeldByOther(name_of(old))));
        done(host.carry(&revoke(), &name_of(old), token).await);
        let reading = done(host.carry(&snapshot(failover), N2, token + 1).await);
        assert!(reading.ends_with(&format!("ha-f{failover}, token i{}", token + 1)), "{reading}");
        let kept = fs::read(host.path(&format!("v1.img@ha-f{failover}"))).unwrap();
        assert!(kept == fs::read(host.path("v1.img")).unwrap(), "all that was written is in it");
        done(host.carry(&attach(), &name_of(new), token + 2).await);
        drop(writer);
        (old, new, token) = (new, old, token + 10);
    }
    assert_eq!(host.snapshots(), ["ha-f12", "ha-f9", "nightly"]);
    // A leader that was replaced comes late, and would keep a volume that is in use.
    let late = host.carry(&snapshot(4), N2, 20).await;
    assert_eq!(late, Outcome::Refused(Refusal::TokenTooOld { ours: LogIndex(20), newest: LogIndex(32) }));
    assert_eq!(host.snapshots(), ["ha-f12", "ha-f9", "nightly"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_fails_or_hangs_leaves_nothing_and_holds_nothing_up() {
    let host = Host::start_with_snapshots();
    host.snapshots_first("[ $1 != create ] || { echo 'no space in the pool' >&2; exit 1; }");
    let Outcome::Refused(Refusal::DeviceRefused(why)) = host.carry(&snapshot(3), N2, 2).await else {
        panic!()
    };
    assert!(why.contains("no space in the pool"), "{why}");
    // It has made something before it failed.
    host.snapshots_first("[ $1 != create ] || { echo torn >\"$3@$4\"; exit 1; }");
    let torn = host.carry(&snapshot(3), N2, 3).await;
    assert!(matches!(torn, Outcome::Refused(Refusal::DeviceRefused(_))), "{torn:?}");
    // It says that it has, and has not.
    host.snapshots_first("[ $1 != create ] || exit 0");
    let lied = host.carry(&snapshot(3), N2, 4).await;
    assert!(
        matches!(&lied, Outcome::Refused(Refusal::DeviceRefused(why)) if why.contains("does not list the snapshot"))
    );
    assert_eq!(host.snapshots(), [""; 0]);
    host.snapshots_first("[ $1 != create ] || { echo $$ >\"${0%/*}/pid\"; sleep 3600; }");
    let slow = host.carry_for(&snapshot(3), N2, 5, Duration::from_secs(2)).await;
    assert!(
        matches!(slow, Outcome::Unknown(UnknownReason::NoAnswer { .. } | UnknownReason::NotSeen { .. })),
        "{slow:?}"
    );
    done(host.carry(&attach(), N2, 6).await);
    assert_eq!(host.login_node("n2"), Ok(()));
    let pid = fs::read_to_string(host.programs.as_ref().unwrap().path().join("pid")).unwrap();
    wait_for("the program ends once nobody waits for it", || {
        !Path::new(&format!("/proc/{}", pid.trim())).exists()
    });
    assert_eq!(host.snapshots(), [""; 0]);
}

/// The program is slower than the policy lets the spare wait: what it makes is no still volume's.
#[tokio::test(flavor = "multi_thread")]
async fn what_was_made_while_the_volume_was_given_on_is_deleted_again() {
    let host = Host::start_with_snapshots();
    let programs = host.programs.as_ref().unwrap().path().to_owned();
    host.snapshots_first(
        "[ $1 != create ] || { mkfifo \"${0%/*}/go\"; : >\"${0%/*}/began\"; read -r _ <\"${0%/*}/go\" || :; }",
    );
    let keep = async { host.carry(&snapshot(3), N2, 5).await };
    let give = async {
        while !programs.join("began").exists() {
            tokio::task::yield_now().await;
        }
        done(host.carry(&attach(), N2, 6).await);
        fs::write(programs.join("go"), "\n").unwrap();
    };
    let (kept, ()) = tokio::join!(keep, give);
    assert_eq!(kept, Outcome::Refused(Refusal::TokenTooOld { ours: LogIndex(5), newest: LogIndex(6) }));
    assert_eq!(host.snapshots(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_in_use_is_backed_up_only_where_the_program_can() {
    let asked = Check::Backup(Volume { provider: "stor".parse().unwrap(), volume: "v1".parse().unwrap() });
    let ask = async |host: &Host| check(&host.backend(), &asked, Instant::now() + PATIENCE).await;
    let host = Host::start_with_snapshots();
    let finding = ask(&host).await;
    assert!(matches!(&finding, Finding::Absent(why) if why.contains("snapshot_in_use")), "{finding:?}");
    done(host.carry(&attach(), N1, 1).await);
    let Outcome::Refused(Refusal::DeviceRefused(why)) = host.carry(&backup(5), N1, 5).await else { panic!() };
    assert!(why.contains(N1) && why.contains("snapshot_in_use"), "{why}");
    drop(host);

    let host = Host::start_with_snapshots_and("snapshot_in_use = true");
    assert_eq!(ask(&host).await, Finding::Fine);
    done(host.carry(&snapshot(3), N2, 1).await);
    done(host.carry(&attach(), N1, 2).await);
    for number in [5, 6, 7] {
        done(host.carry(&backup(number), N1, number).await);
    }
    assert_eq!(host.snapshots(), ["ha-b6", "ha-b7", "ha-f3"], "the kinds do not push each other out");
    assert!(matches!(host.carry(&snapshot(8), N2, 8).await, Outcome::Refused(Refusal::HeldByOther(_))));

    // A failover begins while the program is at it: nothing of it waits, nor does the snapshot that it wants itself.
    let programs = host.programs.as_ref().unwrap().path().to_owned();
    host.snapshots_first(
        "case $1$4 in createha-b*) mkfifo \"${0%/*}/go\"; : >\"${0%/*}/began\"; read -r _ <\"${0%/*}/go\" || :;; esac",
    );
    let keep = async { host.carry(&backup(9), N1, 9).await };
    let fail_over = async {
        while !programs.join("began").exists() {
            tokio::task::yield_now().await;
        }
        done(host.carry(&revoke(), N1, 10).await);
        done(host.carry(&snapshot(10), N2, 11).await);
        done(host.carry(&attach(), N2, 12).await);
        fs::write(programs.join("go"), "\n").unwrap();
    };
    let (kept, ()) = tokio::join!(keep, fail_over);
    done(kept);
    assert_eq!(host.snapshots(), ["ha-b7", "ha-b9", "ha-f10", "ha-f3"]);
    // One that comes late does nothing.
    let late = host.carry(&backup(8), N1, 8).await;
    assert_eq!(late, Outcome::Refused(Refusal::TokenTooOld { ours: LogIndex(8), newest: LogIndex(12) }));
}

#[tokio::test(flavor = "multi_thread")]
async fn whether_snapshots_can_be_made_is_said_beforehand() {
    let host = Host::start();
    let asked = Check::Snapshot(Volume { provider: "stor".parse().unwrap(), volume: "v1".parse().unwrap() });
    let ask = async |host: &Host| check(&host.backend(), &asked, Instant::now() + PATIENCE).await;
    let finding = ask(&host).await;
    assert!(matches!(&finding, Finding::Absent(why) if why.contains("no `snapshot_program`")), "{finding:?}");
    let refused = host.carry(&snapshot(3), N2, 5).await;
    let Outcome::Refused(Refusal::NotConfigured(why)) = refused else { panic!("{refused:?}") };
    assert!(why.contains("no `snapshot_program`"), "{why}");
    drop(host);
    let host = Host::start_with_snapshots();
    assert_eq!(ask(&host).await, Finding::Fine);
    let checked = || {
        let output = host.ha_storage().arg("check").output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    fs::write(host.path("v1.img@ha-f7"), "").unwrap();
    assert!(checked().ends_with("works and lists 1 snapshots made by ha-storage\n"), "{}", checked());
    host.snapshots_first("echo 'no such pool' >&2; exit 1");
    assert!(checked().contains("no such pool"), "{}", checked());
    let finding = ask(&host).await;
    assert!(matches!(&finding, Finding::Inconclusive(why) if why.contains("no such pool")), "{finding:?}");
}

#[test]
fn the_snapshot_program_of_the_documentation_is_the_one_that_is_tested() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/devices/iscsi.md");
    let (_, body) = SNAPSHOT_PROGRAM.split_once("manners\"\n").unwrap();
    assert!(fs::read_to_string(page).unwrap().contains(body));
}
