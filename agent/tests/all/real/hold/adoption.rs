//! A mistake in the description of a running service must not stop it.

use super::rig::{DB_PID, Rig, db, hold, mount};
use vocabulary::Service;

#[test]
fn a_wrong_mount_path_is_refused_with_nothing_stopped_and_can_be_corrected() {
    let Some(rig) = Rig::new(1) else { return };
    let (node, disk) = (&rig.node, &rig.node.disks[0]);
    rig.configure("[hold]\nunits = ['db.service', 'db-check.service']\npaths = ['/srv']\n");
    node.run(&format!("mount {disk} /srv/db; ip address add 192.0.2.50/24 dev eth0; systemctl start db"));
    let pid = node.run(DB_PID);
    rig.start_holder();

    rig.leader.order(hold(1, &Service { mounts: vec![mount(0, "/srv/wrong")], ..db() }));
    let refusal = rig.state("is mounted at /srv/db").state.to_string();
    assert_eq!(node.run(DB_PID), pid);
    assert!(refusal.contains("correct the mount's `path`"), "{refusal}");

    rig.leader.order(hold(1, &db()));
    rig.state("running");
    assert_eq!(node.run(DB_PID), pid);
    rig.hand_over(&db());
}
