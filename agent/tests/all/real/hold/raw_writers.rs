//! A program that writes to a volume without a mount claims nothing, and is found by its open files.

use super::rig::{Rig, mount, unchecked, with_units};
use vocabulary::{Mount, Service, ServiceMount};

#[test]
fn it_is_a_stray_and_holds_up_a_handover_of_which_the_holder_has_no_record() {
    let Some(rig) = Rig::new(1) else { return };
    let link = ServiceMount { mount: Mount::link_to(&"v0".parse().unwrap()), ..mount(0, "/srv/db") };
    let service = Service { mounts: vec![link], ..unchecked(with_units(&[])) };

    let disk = &rig.node.disks[0];
    let holding =
        |redirection| format!("[Service]\nExecStart=sh -c 'exec sleep infinity 3{redirection}{disk}'\n");
    rig.install(&[("writer.service", &holding("<>")), ("reader.service", &holding("<"))]);
    rig.node.run("systemctl start writer reader");
    let [writer, reader] = ["writer", "reader"].map(|unit| rig.property(unit, "MainPID"));
    rig.node.wait_until(&format!("test -e /proc/{writer}/fd/3; test -e /proc/{reader}/fd/3"));
    rig.start_holder();

    let finding = format!("{disk} is open for writing in process {writer}");
    let lacks = rig.lacks(&service);
    assert!(lacks.contains(&finding), "{lacks}");
    assert!(rig.leader.watch(vec![service.clone()]).strays.contains_key(&service.instance));

    rig.order_release(&service);
    assert_eq!(rig.leader.wait_for(|it| it.holding.is_some() || it.released.is_some()).released, None);
    rig.state(&finding);

    rig.node.run("systemctl stop writer");
    rig.expect_released();
}
