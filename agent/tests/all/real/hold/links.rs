//! A volume that has a link in place of a mount.

use super::rig::{Rig, mount, unchecked, with_units};
use crate::real::isolation::sh;
use vocabulary::{HolderStatus, Mount, PartCondition, Service, ServiceMount, ServicePart};

fn linked() -> ServiceMount {
    ServiceMount { mount: Mount::link_to(&"v0".parse().unwrap()), ..mount(0, "/srv/db") }
}

#[test]
fn a_link_to_another_name_of_the_device_is_the_volumes() {
    let link = linked().mount.path;
    let Some(rig) = Rig::holding(&Service { mounts: vec![linked()], ..unchecked(with_units(&[])) }) else {
        return;
    };

    rig.node.run("systemctl stop ha-agent-hold");
    rig.node.run(&format!("mknod /dev/alias b $(stat --dereference --format '%Hr %Lr' {link})"));
    rig.node.run(&format!("ln --symbolic --force --no-dereference /dev/alias {link}"));
    let count = rig.leader.report_count();
    rig.start_holder();

    // From here on, the reports are the new holder's.
    rig.leader.statuses_since(count);
    assert_eq!(rig.state("running").parts, []);
}

#[test]
fn a_link_has_failed_while_its_device_cannot_be_read() {
    let link = linked();
    let part = ServicePart::Mount { path: link.mount.path.clone() };
    let Some(rig) = Rig::holding(&Service { mounts: vec![link], ..unchecked(with_units(&[])) }) else {
        return;
    };

    let condition = |status: &HolderStatus| {
        let mut not_up = status.holding.iter().flat_map(|it| &it.parts);
        not_up.find(|it| it.part == part).map_or(PartCondition::Up, |it| it.condition)
    };
    let resize = |size| {
        let disk = &rig.node.disks[0];
        sh(&format!("truncate -s {size} $(losetup -nO BACK-FILE {disk}); losetup -c {disk}"));
    };

    resize("0");
    rig.leader.wait_for(|it| condition(it) == PartCondition::Failed);
    resize("16M");
    rig.leader.wait_for(|it| condition(it) == PartCondition::Up);
}
