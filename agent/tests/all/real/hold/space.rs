//! A full volume is a warning, and nothing more.

use super::rig::{DB_PID, Rig, db};

#[track_caller]
fn expect_warning_while_full(fill: &str, warning: &str) {
    let Some(rig) = Rig::holding(&db()) else { return };
    let (pid, count) = (rig.node.run(DB_PID), rig.leader.report_count());

    rig.node.run(&format!("mkdir /srv/db/filler; cd /srv/db/filler; ! {fill}"));
    rig.warnings_with(warning);

    rig.node.run("rm -r /srv/db/filler");
    rig.leader.wait_for(|it| it.holding.as_ref().is_some_and(|it| it.warnings.is_empty()));
    assert_eq!(rig.states_since(count), ["running"]);
    assert_eq!(rig.node.run(DB_PID), pid);
}

#[test]
fn a_volume_without_free_blocks_is_a_warning_until_files_are_deleted() {
    expect_warning_while_full("cp /dev/zero large", "volume v0 is full; see `df -h /srv/db`");
}

#[test]
fn a_volume_without_free_inodes_is_a_warning_until_files_are_deleted() {
    expect_warning_while_full(
        "touch $(seq 5000)",
        "volume v0 is full, with no inodes left; see `df -i /srv/db`",
    );
}
